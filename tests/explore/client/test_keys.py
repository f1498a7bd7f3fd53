"""The model of keys, with the gate's seeds, and with faults that it must find."""

import random
from collections import Counter

import pytest

from quorumlog.node.keys.topic_index import TopicIndex
from quorumlog.storage.keys import key_file
from tests.explore.client import keys

pytestmark = pytest.mark.slow


def test_every_read_by_key_agrees_with_a_scan():
    keys.MODEL.run_gate()


def search(*steps, kinds=keys.KINDS):
    for seed in range(40):
        keys.play(random.Random(seed), Counter(), kinds=kinds, steps=("write", *steps))


def test_it_finds_an_index_that_trusts_a_corrupt_block(monkeypatch):
    monkeypatch.setattr(key_file._Mapped, "_verified", lambda _, _number, data: memoryview(data).cast("Q"))
    with pytest.raises(AssertionError, match=r"record \d+ is|the newest is"):
        search("break_files")


def test_it_finds_an_index_that_misses_an_undone_compaction(monkeypatch):
    monkeypatch.setattr(
        TopicIndex, "_undone_at", property(lambda index: index.topic.undone_at, _ignore), False
    )
    with pytest.raises(AssertionError, match="undone"):
        search("undo", kinds=[keys.COMPACTED])


def _ignore(*_arguments):
    pass
