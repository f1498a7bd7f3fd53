"""A released feature level is frozen: it neither gains nor loses a feature."""

from __future__ import annotations

import json

import pytest

from quorumlog.proto.features import Feature
from tests.compat.previous.build import released_build

pytestmark = pytest.mark.slow

LEVELS = """
import json
from quorumlog.proto.features import Feature
print(json.dumps({each.name: each.level for each in Feature}))
"""


def test_the_released_levels_keep_their_features() -> None:
    release = released_build()
    frozen = {each.name: each.level for each in Feature if each.is_in(release.level)}
    assert frozen == json.loads(release.python("-c", LEVELS))
