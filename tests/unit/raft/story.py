"""Story: a simulated cluster that writes down what its nodes say to each other and do on their disks.

Everything that varies is fixed: a message takes 1 ms, a disk takes no time, and n1 stands for election before
n2, n2 before n3. So a transcript changes only with what the nodes do.

Left out is what a reader need not see: what a node says again (heartbeats, above all), what the leader tells
about directories once a second, and steps on the disk that belong to no entry and no vote.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.proto.peer_pb2 import AppendEntries, AppendReply, PeerMessage, SegmentFile
from quorumlog.raft.base.errors import RaftError
from quorumlog.raft.base.proposal import Committed
from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.network import Conditions, message_in
from tests.explore.simulation.script import Cluster, Node
from tests.support.simulated_disk import Step
from tests.support.transcript import check_transcript, short

KEEP_EVERYTHING = RetentionLimits()

DIRECTORY = Path(__file__).parent / "transcripts"
ONE_SEGMENT = LogOptions(segment_bytes=128 << 10, segment_entries=200)  # a simulated disk allocates all of it
SMALL = LogOptions(segment_bytes=32 << 10, segment_entries=5, reserve_bytes=32 << 10)
PATIENCE_S = ((0.32, 0.34), (0.42, 0.44), (0.6, 0.62))  # shortest and longest election timeout of each node
HIDDEN = frozenset({"confirmations"})


@dataclass(slots=True)
class Line:
    """What some nodes do, or say to some others, at one moment."""

    nodes: list[str]
    receivers: list[str]
    text: str
    moment: float

    def __str__(self) -> str:
        who = ", ".join(sorted(self.nodes))
        if self.receivers:
            who += " -> " + ", ".join(sorted(self.receivers))
        return f"    {who:<16} {self.text}"

    def takes(self, other: Line) -> bool:
        """Add what happens to other nodes at the same moment, if it is the same. Return whether it is."""
        if self.text != other.text:
            return False
        if self.receivers == other.receivers:
            self.nodes += [node for node in other.nodes if node not in self.nodes]
            return True
        if self.nodes == other.nodes:
            self.receivers += [node for node in other.receivers if node not in self.receivers]
            return True
        return False


def joined(written: list[Line | str]) -> list[Line | str]:
    """Return the lines, with neighbours that say the same at the same moment as one."""
    lines: list[Line | str] = []
    for line in written:
        last = lines[-1] if lines else ""
        if (
            isinstance(line, Line)
            and isinstance(last, Line)
            and last.moment == line.moment
            and last.takes(line)
        ):
            continue
        lines.append(line)
    return lines


class Outcomes(list[Any]):
    """The outcomes of proposals, written to the transcript."""

    def __init__(self, tell: Callable[[Any], None]) -> None:
        super().__init__()
        self._tell = tell

    def append(self, outcome: Any) -> None:
        super().append(outcome)
        self._tell(outcome)


class Story(Cluster):
    """See the module."""

    def __init__(
        self, options: LogOptions = ONE_SEGMENT, retention: RetentionLimits = KEEP_EVERYTHING
    ) -> None:
        self.written: list[Line | str] = []
        self.is_silent = True  # while the stage is set
        self.shows_hellos = False
        self.shown = {"n1", "n2", "n3", "n4", "client"}  # the nodes in the transcript
        self._any_from = 0
        self._unsynced: set[tuple[str, str]] = set()  # nodes and files
        self._said: dict[tuple[str, str, str], str] = {}  # by sender, receiver and kind: its last message
        super().__init__(3, 1, Conditions((0.001, 0.001), (0.0, 0.0), (0.001, 0.001)), options)
        self.outcomes = Outcomes(self._answered)
        carry = self.network.watch

        def watch(sender: str, receiver: str, data: bytes) -> bytes | None:
            arrives = carry(sender, receiver, data)
            self._sent(sender, receiver, data, is_lost=arrives is None)
            return arrives

        self.network.watch = watch  # type: ignore[method-assign]
        self.network.intercept = lambda sender, _, message: sender != "n1" and message.HasField("pre_vote")
        self.on_ended = lambda node: self.observe(node)  # type: ignore[assignment, arg-type]
        self.retention = retention
        self.start()
        self.run(2.0)
        self.network.intercept = lambda sender, receiver, message: False

    def make_node(self, name: str) -> Node:
        node = super().make_node(name)
        shortest, longest = PATIENCE_S[min(int(name[1:]), len(PATIENCE_S)) - 1]
        node.settings = {"election_timeout_s_min": shortest, "election_timeout_s_max": longest}
        self.observe(node)
        return node

    def observe(self, node: Node) -> None:
        """Write down what happens on the node's disk, which is a new one after each end of its process."""
        node.disk.on_step = lambda step: self._stepped(node.name, step)

    # Telling

    def begin(self, situation: str) -> None:
        """Write from now on."""
        self.is_silent = False
        self.written.append(situation)

    def say(self, line: str) -> None:
        """Say what the test does."""
        self.written.append(line)

    def repeat(self) -> None:
        """Write the next message of each kind, also if it says nothing new."""
        self._said.clear()

    def commit(self, count: int, size: int = 100) -> None:
        """Append records at the leader, one after the other."""
        for _ in range(count):
            outcomes = self.propose(self.await_leader(), size)
            self.run_until(partial(bool, outcomes))

    def append(self, name: str = "n1", size: int = 100) -> list[Any]:
        """Have a client append a record at a node, and do not wait."""
        self.say(f"a client appends a record at {name}")
        return self.propose(self.nodes[name], size)

    def ask(self, name: str, work: Coroutine[Any, Any, Any]) -> Callable[[], bool]:
        """Ask a node for something; the answer is written down. Return whether it is there."""
        answers: list[object] = []

        async def call() -> None:
            try:
                answer = await work
            except RaftError as error:
                answer = type(error).__name__
            answers.append(answer)
            self.line([name], f"answer the caller: {answer}")

        self.nodes[name].loop.spawn(call())
        return lambda: bool(answers)

    def from_here_any(self) -> None:
        """From here on chance decides which node leads: `check_as` renames the leader."""
        self._any_from = len(self.written)

    def check_as(self, test: Callable[..., object], leader: str = "") -> None:
        """Compare the transcript with the stored one, and the acknowledged entries with the logs.

        `leader`: the name that the last leader has in the part of the transcript after `from_here_any`.
        """
        super().check()
        names = {}
        if leader:
            found = self.await_leader().name
            names = {found: leader, leader: found}
        for line in self.written[self._any_from :]:
            if isinstance(line, Line):
                line.text = re.sub(r"(?<=I am )n\d", lambda name: names.get(name[0], name[0]), line.text)
                line.nodes = [names.get(name, name) for name in line.nodes]
                line.receivers = [names.get(name, name) for name in line.receivers]
        check_transcript(test, [str(line) for line in joined(self.written)], DIRECTORY)

    def line(self, nodes: list[str], text: str, receivers: list[str] | None = None) -> None:
        """Write that something happens; in one line with what other nodes do at this moment."""
        if self.is_silent or not self.shown & {*nodes, *(receivers or nodes)}:
            return
        line = Line(nodes, receivers or [], text, self.events.now)
        for before in reversed(self.written):
            if not isinstance(before, Line) or before.moment < line.moment:
                break
            if before.takes(line):
                return
            if set(nodes) & {*before.nodes, *before.receivers}:
                break  # the order of what one node does stays
        self.written.append(line)

    # Looking

    def trace(self, line: str) -> None:
        super().trace(line)
        if match := re.fullmatch(r"(n\d): leader, term (\d+), .*", line):
            self.line([match[1]], f"LEADS in term {match[2]}")
        elif match := re.match(r"(n\d): (exits with \d+)", line):
            self.line([match[1]], match[2])

    def note(self, node: Node, frame: Frame) -> None:
        super().note(node, frame)
        last = self.written[-1] if self.written else ""
        if isinstance(last, Line) and last.nodes == [node.name]:
            match = re.fullmatch(r"apply entr(?:y|ies) (\d+)(?: to (\d+))?", last.text)
            if match is not None and int(match[2] or match[1]) == frame.index - 1:
                last.text = f"apply {entries(int(match[1]), frame.index - int(match[1]) + 1)}"
                return
        self.line([node.name], f"apply entry {frame.index}")

    def _answered(self, outcome: Any) -> None:
        if isinstance(outcome, Committed):
            self.line(["client"], f"gets the answer: committed as entry {outcome.index}")
        else:
            self.line(["client"], f"gets the answer: {type(outcome).__name__}")

    def _stepped(self, name: str, step: Step) -> None:
        text = on_disk(step)
        if text is None:
            return
        file = name, text.rpartition(" ")[2]
        if text.startswith("write"):
            self._unsynced.add(file)
        elif text.startswith("sync"):
            if file not in self._unsynced:
                return  # an idle log is synced once more, to note what the last sync made durable
            self._unsynced.discard(file)
        self.line([name], text)

    def _sent(self, sender: str, receiver: str, data: bytes, *, is_lost: bool) -> None:
        message, end = message_in(data)
        kind = message.WhichOneof("message") or ""
        if kind in HIDDEN or (kind == "hello" and not self.shows_hellos):
            return
        text = in_words(message, len(data) - end)
        if self._said.get((sender, receiver, kind)) != text:
            self._said[sender, receiver, kind] = text
            self.line([sender], text + (" (lost)" if is_lost else ""), [receiver])


def on_disk(step: Step) -> str | None:
    """Return what a step on the disk means for the log or the vote; None: nothing that matters here."""
    name = short(step.path.name)
    match step.operation, name.rpartition(".")[2]:
        case "write", "log" if step.position >= SEGMENT_HEADER_BYTES:
            return f"write to {name}"
        case "fdatasync", "log":
            return f"sync {name}"
        case "truncate", "log":
            return f"cut {name}"
        case "rename", "term":
            return "save term and vote, durably"
        case "rename", "log" | "state":
            return f"put {name} in place"
        case "unlink", "log":
            return f"remove {name}"
        case _:
            return None


def entries(first: int, count: int) -> str:
    return f"entry {first}" if count == 1 else f"entries {first} to {first + count - 1}"


def in_words(message: PeerMessage, attached: int) -> str:
    """Return a message in a line; `attached` is the size of its attachment."""
    kind = message.WhichOneof("message") or ""
    fields = getattr(message, kind)
    name = type(fields).__name__
    match kind:
        case "append_entries":
            said = _append_in_words(fields)
        case "append_reply":
            said = _reply_in_words(fields)
        case "pre_vote":
            said = f"for term {fields.next_term}, my log ends with entry {fields.last_log_index}"
        case "pre_vote_reply":
            said = "yes" if fields.granted else "no"
        case "request_vote":
            said = f"in term {message.term}, my log ends with entry {fields.last_log_index}"
        case "vote" | "stale_term":
            said = f"the term is {message.term}"
        case "timeout_now":
            said = "stand for election"
        case "read_index":
            said = "do you still lead?"
        case "read_index_reply":
            said = f"yes, read as of entry {fields.index}" if fields.index else "I cannot tell"
        case "install_snapshot" if attached:
            said = f"state as of entry {fields.base - 1}, {attached} of {fields.size} bytes"
        case "install_snapshot":
            said = f"how much do you have of the state as of entry {fields.base - 1}?"
        case "snapshot_reply":
            said = "installed" if fields.installed else f"{fields.position} bytes"
        case "fetch_segment":
            suffix = SegmentFile.Name(fields.file).removeprefix("SEGMENT_").lower()
            said = f"give me {fields.base}.{suffix} from byte {fields.position}"
        case "segment_chunk":
            said = f"{attached} of {fields.size} bytes"
        case "hello":
            said = f"I am {fields.node_id}, my log is durable up to entry {fields.durable_index}"
        case "hello_refused" if fields.forgotten:
            said = "your directory has forgotten what it confirmed"
        case "hello_refused":
            said = "you are no member, or have another directory than the member"
        case _:
            raise AssertionError(f"no words for {name}")
    return f"{name}: {said}"


def _append_in_words(append: AppendEntries) -> str:
    after = append.previous_index
    what = entries(after + 1, append.count) if append.count else f"nothing after entry {after}"
    return f"{what}; committed up to {append.commit_index}"


def _reply_in_words(reply: AppendReply) -> str:
    match reply.outcome:
        case AppendReply.MATCHED:
            return f"durable up to entry {reply.index}"
        case AppendReply.RESET:
            return f"I lack the entry before, go on from entry {reply.index}"
        case AppendReply.NO_SPACE:
            return "my disk is full"
        case _:
            return "I follow you"
