"""KeyWrites: finds the changes of some keys in log entries and proposals that are not applied yet."""

from __future__ import annotations

from collections import defaultdict

from quorumlog.node.base.encryption import Encryption
from quorumlog.proto import batch_pb2, entry_pb2
from quorumlog.proto.batch import ENCODING_KAFKA, BadBatch, ParsedBatch
from quorumlog.proto.entry import parse_entry
from quorumlog.proto.kafka.records import is_compressed
from quorumlog.proto.records_pb2 import Record
from quorumlog.raft.base.proposal import Proposal
from quorumlog.storage.format import KIND_COMMANDS
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.format.offset_index import BatchRow


class KeyWrites:
    """A change is a record with the key, or a redaction of its newest record. Its caller budgets the work."""

    def __init__(self, encryption: Encryption) -> None:
        self._encryption = encryption
        self._keys: defaultdict[int, set[bytes]] = defaultdict(set)  # by topic id
        self._newest: set[tuple[int, int, int]] = set()  # topic id, partition, offset

    def watch(self, topic_id: int, key: bytes, newest: Record | None) -> None:
        self._keys[topic_id].add(key)
        if newest is not None:
            self._newest.add((topic_id, newest.partition, newest.offset))

    def is_in_entry(self, frame: Frame) -> bool:
        if frame.kind != KIND_COMMANDS:
            return False
        header, position = parse_entry(frame.parts[0])
        return self._is_in(header, memoryview(frame.payload())[position:])

    def is_in_proposal(self, proposal: Proposal) -> bool:
        return self._is_in(
            entry_pb2.EntryHeader.FromString(proposal.fragment), memoryview(b"".join(proposal.bodies))
        )

    def _is_in(self, header: entry_pb2.EntryHeader, bodies: memoryview) -> bool:
        end = 0
        for operation in [each for command in header.commands[:] for each in command.operations[:]]:
            if operation.HasField("append"):
                append = operation.append
                start, end = end, end + append.batch.body_size
                keys = self._keys.get(append.topic_id)
                if keys and self._has_any(append.batch, bytes(bodies[start:end]), keys):
                    return True
            elif operation.HasField("redact"):
                redact = operation.redact
                if any((redact.topic_id, redact.partition, each) in self._newest for each in redact.offsets):
                    return True
        return False

    def _has_any(self, header: batch_pb2.BatchHeader, body: bytes, keys: set[bytes]) -> bool:
        if header.key_id:
            row, body = self._encryption.keyring.decrypt(BatchRow.of(header, 0, 0, 0, 0), body)
            header = row.header()
        is_packed = header.codec or (header.encoding == ENCODING_KAFKA and is_compressed(body))
        if not is_packed and len(keys) == 1 and min(keys) not in body:  # far faster than parsing it
            return False
        try:
            return not keys.isdisjoint(ParsedBatch(header, body).keys(0, header.count) or ())
        except BadBatch:
            return True  # once it is applied, the search reports it
