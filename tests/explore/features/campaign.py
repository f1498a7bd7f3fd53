"""Runs the models of features on consecutive seeds."""

from tests.explore.client.campaign import explore_models

MINUTES = 10
NAMES = ("jobs", "keys")


def explore(options):
    return explore_models(__package__, NAMES, options)
