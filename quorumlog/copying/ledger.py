"""The checkpoints of `quorumlog copy`, stored as JSON in a compacted topic of the target cluster.

    partition 0, key ID/PARTITION          the source and target offset of the next record to copy
    partition 1, key ID/PARTITION/OFFSET   the same pair for records that follow a gap in the source's offsets

ID is the target topic's id, so a recreated topic starts without checkpoints. Resuming reads only partition 0,
which compaction keeps short. Its records also have the fields of a Checkpoint.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Final, NamedTuple

from quorumlog.client.admin.describe import Topic
from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.errors import QuorumlogError, UnknownTopic
from quorumlog.client.consumer.history import Mark
from quorumlog.proto.batch import Record

POSITIONS: Final = 0
GAPS: Final = 1
OTHER_NAME: Final = "copy to another topic: --as NAME"


class CopyRefused(QuorumlogError):
    """The copy has stopped, because continuing would lose or duplicate records, or mix in unrelated ones."""

    code = "COPY_REFUSED"


class Position(NamedTuple):
    """A copied record's offset in the source topic and in the target topic."""

    source: int = 0
    target: int = 0


class Checkpoint(NamedTuple):
    """What a run knows of a source partition besides its Position."""

    mark: Mark  # after the last copied record, to detect a rollback of the source
    began: int  # the source's Raft index when copying began; see the consumer's Cursor.began
    read_until: int = 0  # beyond the mark if compaction had removed the records after it


class Ledger:
    """Reads and encodes the checkpoints of `quorumlog copy`, which map source offsets to target offsets."""

    def __init__(self, client: AsyncClient, copy: Topic, origin: str) -> None:
        """Track the checkpoints of target topic `copy`. `origin` identifies the source cluster and topic."""
        self.name = f"{copy.name}.copy-positions"
        self.copy = copy
        self.checkpoints: dict[int, Checkpoint] = {}  # by partition, after open()
        self._client = client
        self._origin = origin

    async def open(self) -> dict[int, Position]:
        """Return the source and target offset at which each partition resumes. Raises CopyRefused."""
        if not any(each.high_watermark for each in self.copy.partitions):
            await self._client.ensure_topic(self.name, 2, cleanup="compact")
        try:
            topic = await self._client.describe_topic(self.name, consistency="linearizable")
        except UnknownTopic:
            return {}
        if (len(topic.partitions), topic.cleanup) != (2, "compact"):
            raise self._foreign()
        return {partition: position async for partition, position in self._read(POSITIONS)}

    def record(
        self, kind: int, partition: int, positions: Sequence[Position], now_ms: int, checkpoint: Checkpoint
    ) -> Record:
        """Encode (source offset, target offset) pairs as a checkpoint record of `quorumlog copy`.

        With `kind` POSITIONS, a pair says where to resume copying. With GAPS, each locates the record after a
        gap in the source.
        """
        key = f"{self.copy.topic_id}/{partition}" + (f"/{positions[0].source}" if kind == GAPS else "")
        content: dict[str, object] = {
            "origin": self._origin,
            "positions": positions,
            "times": checkpoint.mark[1:],
        }
        if kind == POSITIONS:
            content |= {"began": checkpoint.began, "read_until": checkpoint.read_until}
        value = json.dumps(content, separators=(",", ":"))
        return Record(value.encode(), key.encode(), timestamp_ms=now_ms)

    async def translate(self, offsets: Mapping[int, int]) -> dict[int, int]:
        """Map offsets in the source topic to the equivalent offsets in its copy, by partition."""
        ends = await self.open()
        found = {number: min(at, ends.get(number, Position()).target) for number, at in offsets.items()}
        async for number, position in self._read(GAPS):
            if number in found:  # gaps only lower offsets, so the nearest one gives the lowest result
                behind = max(0, offsets[number] - position.source)
                found[number] = min(found[number], position.target + behind)
        return found

    async def _read(self, kind: int) -> AsyncIterator[tuple[int, Position]]:
        async with self._client.consumer(
            self.name, partitions=[kind], end="latest", consistency="linearizable"
        ) as consumer:
            async for record in consumer:
                try:
                    topic_id, partition = map(int, (record.key or b"").split(b"/")[:2])
                    value = json.loads(record.value or b"")
                    origin = value["origin"]
                    positions = [Position(int(source), int(target)) for source, target in value["positions"]]
                    times = [int(each) for each in value.get("times", [0]) if each is not None][:2]
                    began, read_until = int(value.get("began", 0)), int(value.get("read_until", 0))
                except (ValueError, KeyError, TypeError):
                    raise self._foreign() from None
                if topic_id != self.copy.topic_id:
                    continue
                if origin != self._origin:
                    problem = f"{self.copy.name} is a copy of another topic, or the source was recreated"
                    raise CopyRefused(problem, hint=OTHER_NAME)
                for position in positions:
                    if kind == POSITIONS:
                        self.checkpoints[partition] = Checkpoint(
                            Mark(position.source, *times), began, read_until
                        )
                    yield partition, position

    def _foreign(self) -> CopyRefused:
        return CopyRefused(
            f"topic {self.name} is needed to store the copy's checkpoints, but holds other data",
            hint=OTHER_NAME,
        )
