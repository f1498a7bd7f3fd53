"""A table's file gathers and sorts the records of a load, with the same result as applying them in order."""

import random
import shutil
from contextlib import closing

import pytest

from quorumlog.client.base.records import Record
from quorumlog.client.table import file_store
from quorumlog.client.table.file_store import FileStore
from quorumlog.client.table.store import MemoryStore


def history(rng, count):
    """Return records whose keys are in several partitions, which arrive out of step."""
    offsets, times_ms, records = [0] * 3, [0] * 3, []
    for number in range(count):
        partition = rng.randrange(3)
        offsets[partition] += 1
        times_ms[partition] += rng.randrange(3)
        key, value = (
            rng.choice((None, b"", *(b"%d" % each for each in range(30)))),
            rng.choice((None, b"%d" % number, b"")),
        )
        records.append(
            Record("t", partition, offsets[partition] - 1, number, times_ms[partition], key, value, ())
        )
    return records


def load(store, records, *, is_last):
    return list(store.load(records, is_last=is_last))


@pytest.mark.parametrize("gathered_bytes", [1, 20_000, 1 << 30])
@pytest.mark.parametrize("commit_s", [0, 1_000])
def test_a_file_resumes_after_a_crash_at_any_step_of_its_load(
    tmp_path, monkeypatch, gathered_bytes, commit_s
):
    monkeypatch.setattr(file_store, "_GATHERED_BYTES_MAX", gathered_bytes)
    monkeypatch.setattr(file_store, "_COMMIT_S", commit_s)
    monkeypatch.setattr(file_store, "STEP_RECORDS", 70)
    records, expected, crashes = history(random.Random(gathered_bytes), 400), MemoryStore(), []
    expected.open("t")
    expected.apply(records)
    marks = {partition: mark._replace(timestamp_ms=None) for partition, mark in expected.open("t").items()}
    with closing(FileStore(tmp_path / "table")) as store:
        store.open("t")
        for first in range(0, 400, 80):
            for _ in store.load(records[first : first + 80], is_last=first == 320):
                crashes.append(tmp_path / f"crash-{len(crashes)}")
                for suffix in "", "-wal":
                    shutil.copy(tmp_path / f"table{suffix}", f"{crashes[-1]}{suffix}")
    resumed = set()
    for path in (*crashes, tmp_path / "table"):
        with closing(FileStore(path)) as store:
            known = {partition: mark.offset for partition, mark in store.open("t").items()}
            resumed.add(sum(known.values()))
            load(
                store, [each for each in records if each.offset >= known.get(each.partition, 0)], is_last=True
            )
            assert (dict(store.items()), store.open("t")) == (dict(expected.items()), marks)
    assert (len(resumed) > 2) == (commit_s == 0 and gathered_bytes < 1 << 30)


def test_a_tombstone_is_kept_while_an_older_value_is_still_gathered():
    with closing(FileStore(":memory:")) as store:
        store.open("t")
        store.apply([Record("t", 1, 0, 0, 20, b"k", None, ())])
        load(
            store,
            [Record("t", 0, 0, 0, 10, b"k", b"old", ()), Record("t", 0, 1, 0, 30, None, b"", ())],
            is_last=False,
        )
        store.purge(20)
        load(store, [], is_last=True)
        assert store.get(b"k") is None
