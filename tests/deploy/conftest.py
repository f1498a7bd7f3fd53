"""Programs that only these tests need."""

from __future__ import annotations

import shutil

import pytest


def found(program: str) -> str:
    """Return the path of a program; skip the test if it is missing."""
    path = shutil.which(program)
    if path is None:
        pytest.skip(f"there is no {program}")
    return str(path)


@pytest.fixture
def helm() -> str:
    """The path of Helm."""
    return found("helm")


@pytest.fixture
def kubectl() -> str:
    """The path of kubectl, which has kustomize built in."""
    return found("kubectl")
