"""Copies this node's audit events to the topic `_audit`, in the background.

Requests never wait for these writes. Events are buffered in memory, so a crash loses the last ones, and a
retry may store some twice. Denied calls have a separate buffer limit, so that a flood of them cannot displace
the events of administrative changes. An event named `dropped` reports how many events did not fit.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import time
import uuid
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final

from quorumlog.node.logs import audit
from quorumlog.node.machine.reserved_topics import is_user_topic
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.node.security.access import Access, Principal
from quorumlog.node.security.grants import Grants
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.identity import AUDIT_TOPIC, AUDITOR
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import MIB
from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base.supervisor import Kept

logger = logging.getLogger(__name__)

PAUSE_S: Final = 1.0
DENIALS_MAX: Final = 100  # buffered denials, and therefore denials per second
CHANGES_MAX: Final = 2_000
FIELD_LENGTH_MAX: Final = 2_048
_BATCH_EVENTS: Final = 50  # about 300 bytes each, far below any sensible limits.batch_bytes


class AuditorCall:
    """The request context with which a node produces to the audit topic, as if it were a client."""

    caller = Access(Method.PRODUCE, Principal(AUDITOR, math.inf), "", Grants(None), None)
    owner = AUDITOR.name
    may_forward = True

    def __init__(self) -> None:
        self.writes = Writes()

    def time_left_s(self, default_s: float) -> float:
        return default_s

    def share(self) -> int:
        return MIB

    async def reserve(self, size: int) -> None:
        """Reserve no buffer space, because the response to an audit write is not sent to any client."""


class AuditTopic(logging.Handler):
    """Buffers audit events and appends them to the topic. It starts and stops with the node's listeners."""

    def __init__(
        self,
        node_id: str,
        kept_bytes: int,
        raft_group: RaftGroup,
        produce: Callable[[bytes, Call], Awaitable[bytes]],
    ) -> None:
        super().__init__()
        self._node_id = node_id
        self._kept_bytes = kept_bytes
        self._raft_group = raft_group
        self._produce = produce
        self._waiting: list[tuple[bool, Record]] = []  # each event, and whether it is a denial
        self._counts: Counter[bool] = Counter()  # buffered events, by whether they are denials
        self._dropped = 0
        self._has_warned = False  # warned that a user topic has the name
        self._task: Kept | None = None

    async def start(self) -> None:
        """Start buffering this node's audit events."""
        audit.add_handler(self)

    async def serve(self) -> None:
        """Start the background task that writes buffered audit events to the audit topic."""
        self._task = self._raft_group.consensus.supervisor.keep(NodeDuty.AUDIT_WRITER, self._run)

    def drain(self) -> None:
        """Keep auditing while the node prepares to shut down, because it still serves requests."""

    async def stop(self, grace_s: float) -> None:
        """At shutdown, make one brief attempt to write the buffered audit events to the audit topic."""
        logging.getLogger(audit.NAME).removeHandler(self)
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task.task])
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.write(), min(grace_s, PAUSE_S))

    def emit(self, record: logging.LogRecord) -> None:
        """Buffer an event for the next write, or count it as dropped."""
        is_denial = record.levelno >= logging.WARNING
        if self._counts[is_denial] >= (DENIALS_MAX if is_denial else CHANGES_MAX):
            self._dropped += 1
        else:
            self._keep(record, is_denial=is_denial)

    async def write(self) -> None:
        """Write the buffered events. On failure they are kept for the next attempt."""
        if is_user_topic(self._raft_group.machine.topics.named(AUDIT_TOPIC)):
            if not self._has_warned:
                logger.warning("cannot store audit events: a user topic named %s exists", AUDIT_TOPIC)
            self._has_warned = True
            return
        try:
            await self._keep_topic()
            if self._raft_group.machine.topics.named(AUDIT_TOPIC) is None and not self._dropped:
                return  # the leader is about to create it
            for _ in range(0, len(self._waiting), _BATCH_EVENTS):
                await self._write_batch()
        except Exception as error:  # noqa: BLE001 - refused_for knows each, or logs it
            logger.warning("cannot write to the audit topic: %s", refused_for(error).message)
            return
        if self._dropped:
            event = {"event": "dropped", "count": self._dropped}
            self._keep(logging.makeLogRecord({"audit": event}), is_denial=False)
            self._dropped = 0

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(PAUSE_S)
            await self.write()

    def _keep(self, record: logging.LogRecord, *, is_denial: bool) -> None:
        fields = {name: _shortened(value) for name, value in audit.fields_of(record).items()}
        value = json.dumps({**fields, "node": self._node_id, "id": uuid.uuid4().hex}, default=str)
        kept = Record(value.encode(), self._node_id.encode(), (), time.time_ns() // 1_000_000)
        self._waiting.append((is_denial, kept))
        self._counts[is_denial] += 1

    async def _write_batch(self) -> None:
        taken = self._waiting[:_BATCH_EVENTS]
        header, body = encode_batch([record for _, record in taken])
        batch = service_pb2.TopicBatch(topic=AUDIT_TOPIC, partition=0, header=header, body=body)
        await self._produce(service_pb2.ProduceRequest(batches=[batch]).SerializeToString(), AuditorCall())
        del self._waiting[: len(taken)]
        self._counts.subtract(is_denial for is_denial, _ in taken)

    async def _keep_topic(self) -> None:
        """If this node leads, ensure that the audit topic exists and has the configured size limit."""
        if not self._raft_group.consensus.is_leader:
            return
        topic = self._raft_group.machine.topics.named(AUDIT_TOPIC)
        settings = entry_pb2.TopicSettings(retention_bytes=self._kept_bytes)
        if topic is None:
            creation = entry_pb2.CreateTopic(name=AUDIT_TOPIC, partitions=1, settings=settings)
            await propose_one(
                self._raft_group, entry_pb2.Operation(create_topic=creation), PROPOSAL_S, solo=True
            )
        elif topic.settings.retention_bytes != self._kept_bytes:
            change = entry_pb2.ConfigureTopic(topic_id=topic.topic_id, settings=settings)
            await propose_one(self._raft_group, entry_pb2.Operation(configure_topic=change), PROPOSAL_S)


def _shortened(value: object) -> object:
    text = str(value)
    return value if len(text) <= FIELD_LENGTH_MAX else f"{text[:FIELD_LENGTH_MAX]}..."
