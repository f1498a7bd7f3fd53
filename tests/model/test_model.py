"""Samples of the model's runs. `make model` draws new ones."""

import pytest

from tests.model.runs import Runs


@pytest.mark.parametrize("count", [8, pytest.param(50, marks=pytest.mark.integration)])
def test_only_what_may_go_is_missing_and_what_must_go_is_gone(count):
    runs = Runs()
    runs.run(count, from_seed=count, shrinks=False)
    assert runs.passed >= count
