"""Programs that only these tests need."""

from __future__ import annotations

import pytest

from tests.support.programs import found


@pytest.fixture
def helm() -> str:
    """The path of Helm."""
    return found("helm")


@pytest.fixture
def kubectl() -> str:
    """The path of kubectl, which has kustomize built in."""
    return found("kubectl")
