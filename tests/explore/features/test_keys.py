"""The model of keys, with the gate's seeds, and with the faults that it must find."""

import random
from collections import Counter

import pytest

from tests.explore.features import keys
from tests.explore.features.key_ledger import OlderValue, Overtaken
from tests.support.seeds import seed_for

pytestmark = pytest.mark.slow
_BY_PARTITION = "the order of a key's records in two partitions is only approximated"


@pytest.mark.parametrize("event", keys.EVENTS)
def test_a_keys_newest_record_is_its_last_write(event):
    keys.MODEL.run_until([event, "conditional", "failed condition"], first=event)


def test_every_kind_of_writer_succeeds_and_a_write_times_out():
    keys.MODEL.run_until([*keys.WRITERS, "timeout"])


def search(writers, event):
    for number in range(30):
        keys.play(random.Random(seed_for(f"keys {number}")), Counter(), writers, [event], disagree=True)


@pytest.mark.xfail(raises=Overtaken, strict=True, reason=_BY_PARTITION)
def test_a_conditional_append_directly_follows_its_record_in_any_partition():
    search(("plain", "conditional", "conditional"), "trim")


@pytest.mark.xfail(raises=OlderValue, strict=True, reason=_BY_PARTITION)
@pytest.mark.parametrize("event", ["compaction", "retention by count", "copy", "restored topic"])
def test_no_older_value_returns_from_another_partition(event):
    search(("plain", "tombstones"), event)
