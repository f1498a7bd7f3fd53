"""Programs that a contributor may not have."""

import shutil

import pytest


def found(program):
    """Return the path of a program; skip the test if it is missing."""
    path = shutil.which(program)
    if path is None:
        pytest.skip(f"there is no {program}")
    return path
