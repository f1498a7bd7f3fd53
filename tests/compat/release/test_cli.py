"""Every command, flag and argument of the last release is still accepted."""

from __future__ import annotations

import argparse
import json

import click
import pytest

from tests.compat.previous.build import CHECKOUT, released_build
from tests.compat.release.surfaces import cli


@pytest.mark.slow
def test_the_cli_of_the_last_release_is_intact() -> None:
    old, new = (json.loads(build.python(cli.__file__)) for build in (released_build(), CHECKOUT))
    assert {"quorumlog topic create --partitions", "quorumlog serve --config"} <= set(old)
    assert cli.breaks(old, new) == []


def with_argparse() -> cli.Surface:
    parser = argparse.ArgumentParser(add_help=False)
    pay = parser.add_subparsers().add_parser("pay", add_help=False)
    pay.add_argument("items", nargs="*")
    pay.add_argument("-b", "--by", choices=["card", "cash"], default="card")
    return dict(cli.walk(parser, "till"))


def with_click(*parameters: click.Parameter, name: str = "pay") -> cli.Surface:
    pay = click.Command(name, params=list(parameters), add_help_option=False)
    return dict(cli.walk(click.Group(commands=[pay], add_help_option=False), "till"))


def by(*names: str, choices: str = "card cash", default: str = "card") -> click.Option:
    return click.Option(names or ["-b", "--by"], type=click.Choice(choices.split()), default=default)


ITEMS = click.Argument(["items"], nargs=-1)


@pytest.mark.parametrize("old", [with_argparse(), with_click(ITEMS, by())], ids=["argparse", "click"])
@pytest.mark.parametrize(
    ("new", "found"),
    [
        (with_click(ITEMS, by(choices="card cash cheque"), click.Option(["--tip"])), None),
        (with_click(ITEMS, by(), name="charge"), "till pay: is gone"),
        (with_click(ITEMS, by("--by")), "till pay -b: is gone"),
        (with_click(by()), "till pay argument 1: is gone"),
        (
            with_click(click.Argument(["item"], required=False), by()),
            "till pay argument 1: no longer repeats",
        ),
        (with_click(ITEMS, by(choices="card")), "till pay -b: no longer accepts cash"),
        (with_click(ITEMS, by(default="cash")), "till pay -b: the default was card, is cash"),
        (
            with_click(ITEMS, click.Option(["-b", "--by"], is_flag=True)),
            "till pay -b: no longer takes a value",
        ),
        (with_click(ITEMS, by(), click.Option(["--pin"], required=True)), "till pay --pin: is now required"),
    ],
)
def test_a_break_is_found_and_an_addition_is_none(
    old: cli.Surface, new: cli.Surface, found: str | None
) -> None:
    assert next(iter(cli.breaks(old, new)), None) == found
