"""Operations for the state machine: archives, feature levels and key guards."""

from __future__ import annotations

from typing import Any

from quorumlog.node.machine.result import CommandResult, Refused
from quorumlog.proto import entry_pb2
from tests.support.commands import Operations, append

TOPIC = 1  # its id


def archive(replaces: int, next_base: int, *files: int, **more: Any) -> Operations:
    sizes = [100] * len(files)
    fields = {"topic_id": TOPIC, "replaces": replaces, "next_base": next_base, "files": files, "sizes": sizes}
    change = entry_pb2.ArchiveTopic(**{**fields, **more})
    return (entry_pb2.Operation(archive_topic=change),), ()


def rise(level: int) -> Operations:
    return (entry_pb2.Operation(set_feature_level=entry_pb2.SetFeatureLevel(level=level)),), ()


def switch(*, on: bool) -> Operations:
    change = entry_pb2.ConfigureTopic(topic_id=TOPIC, settings=entry_pb2.TopicSettings(key_guards=on))
    return (entry_pb2.Operation(configure_topic=change),), ()


def write(*hashes: int, producer: tuple[int, int, int] = (0, 0, 0)) -> Operations:
    command = append(TOPIC, [b"value"] * len(hashes), producer=producer)
    command[0][0].append.key_hashes.extend(hashes)
    return command


def unchanged(key_hash: int, since: int) -> Operations:
    guard = entry_pb2.KeyGuard(topic_id=TOPIC, key_hash=key_hash, since=since)
    return (entry_pb2.Operation(guard=entry_pb2.Guard(unchanged=guard)),), ()


def verdict(result: CommandResult) -> str:
    if not isinstance(result, Refused):
        return "held"
    return "stale" if dict(result.metadata)["stale"] == "true" else "changed"
