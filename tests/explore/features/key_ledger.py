"""What a user of keys relies on.

- A key's newest record is its last acknowledged write. Deleting records never brings an older value back.
- A conditional append directly follows the record that it has named, and fails only if the key has changed.
"""

import math
import time
from dataclasses import dataclass
from itertools import pairwise

UNCONDITIONAL = object()


class OlderValue(AssertionError):
    """A read has returned a value that an acknowledged write had replaced."""


class Overtaken(AssertionError):
    """A record lies between a conditional append and the record that it has named."""


@dataclass(eq=False)
class Write:
    """A write is known by the header `id`, because a tombstone has no value."""

    number: int
    key: bytes
    is_tombstone: bool
    follows: object  # the Write that it has named; None: no record; or UNCONDITIONAL
    began_s: float
    ended_s: float = math.inf  # when it was acknowledged
    is_refused: bool = False
    deletable_s: float = math.inf  # from when on a limit or a compaction may have deleted it
    named_s: float = math.inf  # from when on the operator may have deleted it by its position or key
    erased_s: float = math.inf  # and when that was certain

    def __repr__(self):
        kind = "tombstone" if self.is_tombstone else "write"
        return f"<{kind} {self.number} of {self.key}, from {self.began_s:.3f} to {self.ended_s:.3f}>"


class Ledger:
    """All writes to a topic."""

    def __init__(self):
        self.writes = []
        self.erasing = {}  # the keys that are being redacted, and since when

    def begin(self, key, *, is_tombstone=False, follows=UNCONDITIONAL):
        self.writes.append(write := Write(len(self.writes), key, is_tombstone, follows, time.monotonic()))
        write.named_s = self.erasing.get(key, math.inf)
        return write

    def write_of(self, record):
        if record is None:
            return None
        write = self.writes[int(dict(record.headers)["id"])]
        assert not write.is_refused, f"{write} was refused, but is stored"
        assert (record.key, record.value is None) == (write.key, write.is_tombstone)
        return write

    def of_key(self, key):
        return [each for each in self.writes if each.key == key and not each.is_refused]

    def check_newest(self, key, record, began_s):
        """Check the result of a read that has just ended."""
        found, now_s = self.write_of(record), time.monotonic()
        assert found is None or found.erased_s > began_s, f"{found} was erased, but is read"
        done = [each for each in self.of_key(key) if each.ended_s < began_s and each.named_s > now_s]
        if found is not None:
            if newer := [each for each in done if each.began_s > found.ended_s]:
                raise OlderValue(f"a read has returned {found} after {newer[-1]}")
        elif kept := [each for each in done if each.deletable_s > now_s]:
            tombstones = [each for each in self.of_key(key) if each.is_tombstone and each.deletable_s < now_s]
            is_deleted = any(each.ended_s > kept[-1].began_s for each in tombstones)
            assert is_deleted, f"a read has found nothing after {kept[-1]}"
        return found

    def check_failure(self, write):
        """Check that the key may have changed, now that a condition has failed."""
        write.is_refused, named, now_s = True, write.follows, time.monotonic()
        if named is None or min(named.deletable_s, named.named_s) > now_s:
            others = [each for each in self.of_key(write.key) if each is not named]
            is_changed = any(named is None or each.ended_s > named.began_s for each in others)
            assert is_changed, f"the condition of {write} has failed, although {named} is the newest"

    def check_history(self, records):
        """Check all records of one key, as a read has returned them."""
        history = list(map(self.write_of, records))
        assert len(set(history)) == len(history), f"a write is stored twice: {history}"
        for before, write in pairwise([None, *history]):
            if before is not None and before.began_s > write.ended_s:
                raise OlderValue(f"{write} is read after {before}, which had replaced it")
            named = write.follows
            if named is not UNCONDITIONAL and before is not named and (named is None or named in history):
                raise Overtaken(f"{write} has named {named}, but follows {before}")

    def check_conditions(self):
        """Check that no two conditional appends have replaced the same record, and that none was erased."""
        successors = {}
        for each in self.writes:
            if isinstance(named := each.follows, Write) and each.ended_s < math.inf:
                assert named.erased_s > each.began_s, f"{each} follows {named}, which was erased"
                first = successors.setdefault(named, each)
                assert first is each or first.named_s < math.inf, f"{first} and {each} both follow {named}"
