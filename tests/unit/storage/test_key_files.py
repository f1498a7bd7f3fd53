"""The parts of a key index, compared with plain sets."""

import random
from array import array
from functools import cache

import pytest

from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.disk.loader import Loader
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.keys.key_file import KeyDirectory, KeyFile, Owner, file_name, write_in_steps
from quorumlog.storage.keys.merging import merged
from quorumlog.storage.keys.part import UNREADABLE, Origin, find_in
from quorumlog.storage.keys.pending import Pending
from quorumlog.storage.keys.spans import OFFSET_BITS, OFFSET_MASK, Spans, positions_of

ORIGIN, OWNER = Origin(1, 2, 1), Owner(bytes(16), 0, 1)
HASHES = (0, 1, 256, 7 << 24, UNREADABLE - 1, UNREADABLE)  # the bytes of some occur across two others
PARTITIONS = (0, 1, 999)
FAR = 1 << 40


@pytest.fixture
def directory(tmp_path):
    return KeyDirectory(OsFiles(), tmp_path, Loader())


@cache
def hash_at(position):
    """Return the hash of the record at a position, or None if it has no key."""
    return random.Random(position).choice((*HASHES, 1, 1, 1, None))


def pending_of(spans):
    pending = Pending(ORIGIN)
    for span in spans:
        positions = array("Q", [each for each in span if hash_at(each) is not None])
        pending.add(span, array("I", map(hash_at, positions)), positions, ORIGIN)
    return pending


def written(directory, number, entries, spans):
    name = file_name(1, number, 1)
    list(
        write_in_steps(
            directory.files.open(directory.path / name, create=True), entries, spans, ORIGIN, OWNER
        )
    )
    return KeyFile(directory, name)


def some_span(rng, size):
    start = rng.choice((0, FAR)) + rng.randrange(1_500)
    return positions_of(rng.choice(PARTITIONS), range(start, start + rng.randrange(1, size)))


def check(part, expected, rng):
    for hashed in (*HASHES, 2):
        own = sorted(each for each in expected if hash_at(each) == hashed)
        for limit, reverse in ((1, False), (1, True), (600, False), (600, True)):
            wanted = {
                each: positions_of(each, range(rng.randrange(900), FAR + rng.randrange(2_000)))
                for each in PARTITIONS
            }
            found = dict(find_in(part, hashed, wanted, limit, reverse=reverse))
            for number, span in wanted.items():
                within = [each for each in own if each in span]
                assert list(found.get(number, ())) == (within[-limit:] if reverse else within[:limit])


def test_spans_behave_like_a_set():
    rng = random.Random(1)
    for _ in range(200):
        spans, plain = Spans(), set()
        for _ in range(6):
            spans.add(added := range(start := rng.randrange(30), start + rng.randrange(6)))
            plain.update(added)
            asked = range(start := rng.randrange(30), start + rng.randrange(9))
            missing, gap = [each for each in asked if each not in plain], spans.first_gap(asked)
            assert list(gap) == missing[: len(gap)]
            assert gap.stop not in missing if gap else not missing
            assert spans.overlaps(asked) == bool(plain.intersection(asked))
        assert [each for span in spans for each in span] == sorted(plain)
        assert (spans.size, len(set(spans.bounds))) == (len(plain), len(spans.bounds))


@pytest.mark.parametrize("seed", range(3))
def test_every_kind_of_part_finds_exactly_its_entries(directory, seed):
    rng, files, everything = random.Random(seed), [], set()
    for number in range(3):
        pending = pending_of(Spans(some_span(rng, 700) for _ in range(4)))
        covered = {each for span in pending.spans for each in span}
        files.append(written(directory, number, [pending.sorted_entries()], pending.spans))
        check(pending, covered, rng)
        check(files[-1], covered, rng)
        assert files[-1].has_unreadable
        everything |= covered
    starts, redacted = [rng.randrange(1_200) for _ in range(1_000)], rng.sample(sorted(everything), 50)
    spans, entries = merged(files, starts, redacted)
    retained = {each for each in everything if each & OFFSET_MASK >= starts[each >> OFFSET_BITS]}
    file = written(directory, 3, entries, spans)
    check(file, retained - {*redacted}, rng)
    assert {each for span in file.spans for each in span} == retained
    assert file.count == sum(hash_at(each) is not None for each in retained - {*redacted})


def test_no_changed_or_missing_byte_goes_unnoticed(directory):
    pending = pending_of([range(700)])
    path = directory.path / written(directory, 0, [pending.sorted_entries()], pending.spans).name
    whole = path.read_bytes()
    places = [*range(0, len(whole) - 150, 997), *range(len(whole) - 150, len(whole))]
    flipped = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in places]
    for data in (*flipped, b"", whole[:-1], whole[8:], bytes(len(whole))):
        path.write_bytes(data)
        with pytest.raises(Corrupt):  # noqa: PT012 - opening it verifies only its end
            file = KeyFile(directory, path.name)
            for hashed in HASHES:
                file.between(hashed, range(700), 700)


def test_a_span_that_two_scans_have_added_has_each_position_once(directory):
    spans = range(1_500), range(1_000, 2_500)
    pending = pending_of(spans)
    for part in pending, written(directory, 1, [pending.sorted_entries()], pending.spans):
        check(part, range(2_500), random.Random(1))
