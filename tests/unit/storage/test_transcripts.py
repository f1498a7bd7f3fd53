"""Recovery transcripts: what a log does on its disk, and what it finds there after a crash, as text."""

from __future__ import annotations

import random
from collections.abc import Callable
from pathlib import Path

import pytest

from quorumlog.storage.disk.procedure import Procedure
from quorumlog.storage.errors import Corrupt, StorageError
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import Log, LogOptions
from tests.support.simulated_disk import PowerCut, SimulatedDisk, Step
from tests.support.storage.model import GROUP, Model, contents, header_of, open_log, snapshot_of
from tests.support.transcript import check_transcript, described, short

DIRECTORY = Path(__file__).parent / "transcripts"
OPTIONS = LogOptions(segment_bytes=16 * 1024, segment_entries=100, reserve_bytes=0)
ENTRY_BYTES = 4048  # with its frame header: one page of the disk


class Always(random.Random):
    """Decides the same each time: after a power loss names that were not synced are there, or are not."""

    def __init__(self, value: float) -> None:
        super().__init__()
        self._value = value

    def random(self) -> float:
        return self._value


class Story:
    """A log on a simulated disk, and the transcript of what happens to it."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.disk = SimulatedDisk()
        self.model = Model(self.disk, OPTIONS)
        self.disk.on_step = self._note
        self.is_opening = False  # until the first step of a start that a reader wants to see
        self._cut_before: Callable[[Step], bool] = lambda step: False

    @property
    def log(self) -> Log:
        return self.model.log

    def say(self, line: str) -> None:
        self.lines.append(line)

    def _note(self, step: Step) -> None:
        if self._cut_before(step):
            raise PowerCut
        if self.is_opening and step.operation == "sync_directory":
            return  # every start begins with these
        self.is_opening = False
        line = described(step)
        if line is not None and f"    {line}" != self.lines[-1]:  # a watermark has two slots
            self.lines.append(f"    {line}")

    def begin(self, situation: str) -> None:
        """Forget how the log came to be as it is, and say what it holds."""
        self.lines = [situation]

    def append(self, count: int, *, term: int = 1, rolls: bool = False) -> None:
        """Append entries, of a page each."""
        first, last = self.log.last_index + 1, self.log.last_index + count
        entries = f"entry {first}" if count == 1 else f"entries {first} and {last}"
        self.say(f"append {entries}" + (", the first of a new segment" if rolls else ""))
        self.model.append(*[ENTRY_BYTES] * count, term=term, rolls=rolls or first == 1)

    def sync(self) -> None:
        self.say("sync")
        self.model.sync()

    def seal(self) -> None:
        self.say("seal the finished segment: all of it is committed and applied")
        self.model.seal()

    def cut_before(self, operation: str, name: str, during: Callable[[], object]) -> None:
        """Do something, and cut the power before it comes to that operation on a file of that name."""
        self._cut_before = lambda step: (step.operation, short(step.path.name)) == (operation, name)
        with pytest.raises(PowerCut):
            during()
        self._cut_before = lambda step: False

    def write_back(self, base: int, position: int) -> None:
        """Let the kernel write one page to the disk, without having been asked to."""
        inode = self.disk.names[GROUP / "log" / f"{base:020}.log"]
        inode.grow_stored()
        inode.store(position, position + 4096)

    def lose_power(self, left: str, *, keeps_names: bool = True) -> None:
        """Lose all that was not synced, but for names if they are kept."""
        self.say(f"THE POWER GOES: {left}")
        self.disk = self.disk.after_power_loss(Always(0.0 if keeps_names else 0.9))

    def open(self) -> Log | None:
        """Open the log again, and write down the findings; None: it does not open."""
        self.say("open")
        self.is_opening = True
        try:
            log = open_log(self.disk, OPTIONS)
        except StorageError as error:
            self.say(f"refused: {short(str(error))}")
            return None
        found = log.recovery
        first, last = log.first_index, log.last_index
        self.say(f"found: entries {first} to {last}" if last >= first else f"found: no entries after {last}")
        for line in found.notes:
            self.say(f"    {short(line)}")
        if found.cut_bytes:
            self.say(f"    {found.cut_bytes} torn bytes behind them: cut")
        if found.is_clean:
            self.say("    closed cleanly: no entry was scanned")
        self.model.log = log
        return log

    def check(self, test: Callable[..., object]) -> None:
        check_transcript(test, self.lines, DIRECTORY)


@pytest.fixture
def story() -> Story:
    return Story()


def test_torn_tail(story: Story) -> None:
    """The power goes before a sync. What was torn is cut; what was synced is there.

    Entries 3 and 4 were not acknowledged. The kernel had written entry 4 to the disk on its own, but
    not entry 3, so the log ends with entry 2. The watermark in the file's header says up to where it was
    synced: a bad entry below it is never taken for a torn one.
    """
    story.append(2)
    story.sync()
    story.append(2)
    story.write_back(1, 4096 + 3 * 4096)
    story.lose_power("entry 4 is on the disk, entry 3 is not")
    log = story.open()
    assert log is not None
    assert (log.last_index, log.recovery.cut_bytes > 0) == (2, True)
    story.check(test_torn_tail)


def test_roll(story: Story) -> None:
    """A new segment begins. Each step is durable before the next, so only the last segment can be torn.

    The old segment is complete on the disk before the new one gets its name. The power goes before the first
    sync of the new one: entry 3 is lost, and was not acknowledged.
    """
    story.append(2)
    story.append(1, rolls=True)
    story.lose_power("the new segment has its name, its entry is not on the disk")
    log = story.open()
    assert log is not None
    assert log.last_index == 2
    story.check(test_roll)


def test_seal(story: Story) -> None:
    """A finished segment gets its view, and the next one its state. A crash between the two costs only time.

    The view says where each offset is, the state is what the entries add up to. Both can be made again from
    the log. The view becomes durable first: a start begins with the newest state, and makes no views for
    entries before it.
    """
    story.append(2)
    story.append(1, rolls=True)
    story.sync()
    story.begin("the log has entries 1 and 2 in segment 1, entry 3 in segment 3, all synced")
    story.cut_before("rename", "3.state", story.seal)
    story.lose_power("the view is there, the state has no name yet")
    log = story.open()
    assert log is not None
    assert (log.load_snapshot(), log.has_offset_index(1)) == ((1, None), True)
    story.say("    no state: apply all entries again, then seal the segment again")
    story.check(test_seal)


def test_truncate(story: Story) -> None:
    """A new leader replaces entries 2 to 4. The power goes halfway, and no entry looks damaged afterwards.

    The watermark goes down first, then the entries go. In the other order a crash could leave a log that ends
    below its watermark, which is how damage looks.
    """
    story.append(4)
    story.sync()
    story.sync()
    story.begin("the log has entries 1 to 4 in segment 1, all synced")

    def truncate() -> None:
        story.say("truncate: remove entries 2 to 4, none of them is committed")
        story.model.truncate(2)

    story.cut_before("truncate", "1.log", truncate)
    story.lose_power("the watermark is lower, the entries are still there")
    log = story.open()
    assert log is not None
    assert log.last_index == 4
    truncate()
    story.check(test_truncate)


def test_install(story: Story) -> None:
    """A follower that was away for too long gets a state for its log. It has the old log or the new one.

    One rename decides, the one that puts the new manifest in place. A crash before it leaves the old log as
    it was. After a crash behind it, as here, the next start finishes the work.
    """
    story.append(2)
    story.sync()
    story.begin("the log has entries 1 and 2")

    def install() -> None:
        story.say("install the state as of entry 99, and an empty segment that follows it")
        story.model.install(100, 9)

    story.cut_before("unlink", "1.log", install)
    story.lose_power("the new manifest is in place, the old files are still there")
    log = story.open()
    assert log is not None
    assert log.load_snapshot() == (100, snapshot_of(100))
    assert (log.first_index, log.last_term) == (100, header_of(100, 9).previous_term)
    story.check(test_install)


def two_segments(story: Story) -> None:
    """Make a log whose first segment is sealed."""
    story.append(2)
    story.append(2, rolls=True)
    story.sync()
    story.seal()
    story.begin("the log has entries 1 and 2 in segment 1, which is sealed, and entries 3 and 4 in segment 3")


def test_spoiled_sealed_file(story: Story) -> None:
    """The disk spoils a byte of a sealed segment. The log notices it when it reads, and fences the file.

    Every entry has a checksum. Nothing of the file is served until a good copy comes from another node.
    Nothing is cut, and the log takes entries as before.
    """
    two_segments(story)
    story.say("THE DISK FLIPS A BIT in entry 2")
    story.disk.flip(GROUP / "log" / f"{1:020}.log", 4096 + 4096 + 100, 3)
    for index in (1, 2, 1, 3):
        try:
            story.log.read(index)
            story.say(f"read entry {index}: good")
        except Corrupt as corruption:
            story.say(f"read entry {index}: {short(str(corruption))}")
    story.append(1)
    story.check(test_spoiled_sealed_file)


def test_repair(story: Story) -> None:
    """A copy from another node replaces a damaged file. The power goes before the copy is in place.

    The copy is complete, checked and synced before one rename puts it in place. Until then the damaged file
    keeps its name. A start removes an unfinished copy, and the repair begins again.
    """
    two_segments(story)
    path, file = GROUP / "log" / f"{1:020}.log", SealedFile(1, "log")
    inode = story.disk.names[path]
    good = bytes(inode.cached[: inode.size])
    story.disk.flip(path, 4096 + 100, 3)
    story.say("THE DISK FLIPS A BIT in entry 1")

    def repair() -> None:
        story.say("repair segment 1: write a copy, check it from end to end, sync it, put it in place")
        copy = story.log.begin_copy(file)
        copy.write(good)
        check = story.log.begin_check(file, copy.content)
        while not check.is_done:
            check.step(1 << 20)
        copy.sync()
        assert check.log is not None
        Procedure(story.log.installing_copy(copy, check.log.neighbours)).finish()

    story.cut_before("rename", "1.log", repair)
    story.lose_power("the copy is complete, but not in place")
    assert story.open() is not None
    repair()
    assert len(contents(story.log)) == 4
    story.say("read entries 1 to 4: good")
    story.check(test_repair)


def test_spare_reuse(story: Story) -> None:
    """The next segment's files are made ahead of time, so a new segment never fails for want of space.

    A thread allocates their space while there is some. When the segment begins, only its header is written. A
    start removes a spare that a crash left, since it holds nothing.
    """
    story.append(2)
    story.sync()
    story.begin("the log has entries 1 and 2")
    story.say("prepare the next segment")
    story.log.prepare_next()
    story.append(1, rolls=True)
    story.sync()
    story.say("prepare the next segment")
    story.log.prepare_next()
    story.lose_power("the spare is there")
    assert story.open() is not None
    story.check(test_spare_reuse)


def test_lost_directory_entry(story: Story) -> None:
    """The file of the last segment is gone, with acknowledged entries. The log does not open without it.

    Before an entry in a new segment counts as durable, the segment before says on the disk that another one
    follows. So a log that has lost its end is not taken for a shorter log.
    """
    story.append(2)
    story.append(1, rolls=True)
    story.begin("the log has entries 1 and 2 in segment 1; entry 3 has begun segment 3")
    story.sync()
    story.say("THE FILE SYSTEM LOSES 3.log")
    story.disk = story.disk.copy()
    story.disk.lose([path for path in story.disk.names if path.name.startswith(f"{3:020}")])
    assert story.open() is None
    story.check(test_lost_directory_entry)


def test_clean_stop(story: Story) -> None:
    """A log that was closed says so on its disk, and opens without a scan.

    The mark is written last, when all that it speaks of is durable. As soon as entries are appended the file
    is longer than the mark says, and the next start scans it.
    """
    story.append(2)
    story.say("close")
    story.log.close()
    log = story.open()
    assert log is not None
    assert log.recovery.is_clean
    story.check(test_clean_stop)
