"""Fails a test that leaves a numeric constant of the product changed.

Otherwise some later test of the same worker fails, and which one depends on how the work was shared.
"""

import sys
from functools import lru_cache

import pytest


@lru_cache(1)
def _constants(_module_count):
    return [
        (vars(module), name)
        for module_name, module in list(sys.modules.items())
        if module_name.startswith("quorumlog.") and module is not None
        for name, value in vars(module).items()
        if name.isupper() and isinstance(value, int | float)
    ]


@pytest.fixture(autouse=True)
def _constants_are_restored():
    constants = _constants(len(sys.modules))
    before = [names.get(name) for names, name in constants]
    yield
    changed = [
        f"{names['__name__']}.{name}"
        for (names, name), value in zip(constants, before, strict=True)
        if names.get(name) != value
    ]
    assert not changed, "use monkeypatch, which restores them"
