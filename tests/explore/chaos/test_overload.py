"""The check of an overload finds each broken promise."""

import pytest

from tests.explore.chaos.overload import violations


@pytest.mark.parametrize(
    ("stored", "found"),
    [
        (["acked", "unknown"], {}),
        ([], {"lost": ["acked"]}),
        (["unknown", "acked"], {"lost": ["acked"]}),
        (["acked", "refused"], {"refused but stored": ["refused"]}),
        (["acked", "unknown", "unknown"], {"duplicated": ["unknown"]}),
    ],
)
def test_the_stored_records_must_match_the_responses(stored, found):
    assert violations({"acked": 0}, {"refused"}, stored) == found
