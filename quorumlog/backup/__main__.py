"""The process behind `quorumlog backup` and `quorumlog restore`.

It reads one command as JSON from stdin, and writes JSON lines: progress, then the result or an error.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import os
import signal
import sys
import time
from collections.abc import Iterable, Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final

from quorumlog.backup.bucket_source import BucketSource
from quorumlog.backup.catalogue import (
    CLUSTER_ID,
    all_backups,
    backup_ids,
    cluster_id_of,
    find_backup,
    newest_backups,
)
from quorumlog.backup.checker import check
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.directory_reader import read_directory
from quorumlog.backup.expiry import refuse_expiry
from quorumlog.backup.index import ID, Backup, BackupError
from quorumlog.backup.maker import BackupMaker, Source
from quorumlog.backup.object_repairer import repair_from
from quorumlog.backup.pruner import prune
from quorumlog.backup.restorer import check_empty, restore
from quorumlog.backup.target import Target, open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client.admin.tiering import OffsetRange
from quorumlog.client.aio import AsyncClient, connection_of
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.tls import Tls
from quorumlog.node.config.data_directory import DirectoryRefused, identity_of
from quorumlog.node.machine.feature_level import UnknownEntry
from quorumlog.proto.delays import without_hidden_names
from quorumlog.proto.entry_pb2 import LostRange, StateSnapshot
from quorumlog.storage.errors import KeyMissing, StorageError
from quorumlog.storage.format.keyring import BadKeys, Keyring
from quorumlog.storage.tiering.bucket import S3

REPORT_S: Final = 0.2
_CLUSTER_ID_WAIT_MS: Final = 10_000  # a new cluster has its id moments after its first election
_EXPECTED: Final = (
    QuorumlogError,
    BackupError,
    BadKeys,
    DirectoryRefused,
    StorageError,
    UnknownEntry,
    OSError,
    ImportError,
)


def main() -> int:
    """Run the backup or restore command that the CLI sends as JSON on stdin; return the exit code."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        outcome = _outcome_of(json.loads(sys.stdin.readline()))
    finally:
        # The CLI sends SIGTERM as soon as it has the outcome; that must not interrupt the exit handlers.
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    _emit(**outcome)
    return 1 if "error" in outcome else 0


def _outcome_of(job: Mapping[str, Any]) -> dict[str, object]:
    try:
        return {"result": _JOBS[job["do"]](job, open_target(_required(job, "target")))}
    except KeyMissing as error:
        return {"error": f"{error}: pass the key with --key-file", "hint": ""}
    except _EXPECTED as error:
        return {"error": str(error), "hint": getattr(error, "hint", "")}


def _required(job: Mapping[str, Any], field: str) -> str:
    """Return a path or URL of the job. An empty one is refused, since it would mean the working directory."""
    value: str = job[field]
    if not value:
        raise BackupError(f"{field}: the value is empty")
    return value


def _make(job: Mapping[str, Any], target: Target) -> object:
    async def make(source: Source) -> object:
        backup = await BackupMaker(
            source, target, job["bytes_per_s"], Progress(), is_full=job.get("full", False), warn=_warn
        ).make()
        return {**_described(backup), "missing": _ranges(backup, source.unread)}

    async def make_of_cluster() -> object:
        async with _client(job) as client:
            return await make(ClusterReader(client, _warn))

    if job["directory"]:
        with read_directory(Path(job["directory"]).absolute(), _keyring(job)) as stopped:
            return asyncio.run(make(stopped))

    return asyncio.run(make_of_cluster())


def _reset(job: Mapping[str, Any], target: Target) -> object:
    """Restore a stopped node's log as a new cluster, through a backup of its local records in `target`."""
    path, new = Path(_required(job, "directory")).absolute(), Path(_required(job, "to"))

    async def make(source: Source) -> Backup:
        return await BackupMaker(source, target, 0, Progress(), warn=_warn, left_out=left_out).make()

    with read_directory(path, _keyring(job)) as stopped:
        inherited = stopped.leave_remote()
        left_out = {key: each.ends for key, each in inherited.topics.items()} if inherited else {}
        backup = asyncio.run(make(stopped))
        restore(
            backup,
            target,
            new,
            identity_of(path).node,
            backup.cluster,
            Progress(),
            inherited=inherited,
        )
    return _described(backup)


def _repair(job: Mapping[str, Any], target: Target) -> object:
    async def repair() -> object:
        async with _client(job) as client:
            backup = await asyncio.to_thread(find_backup, target, job["id"], await _own_cluster_id(client))
            return asdict(await repair_from(client, backup, target, accepts_loss=job["accept_loss"]))

    return asyncio.run(repair())


def _list(_job: Mapping[str, Any], target: Target) -> object:
    return [{**_described(x), "cluster_id": cluster_id_of(target, x)} for x in all_backups(target, _warn)]


def _prune(job: Mapping[str, Any], target: Target) -> object:
    within = None if job["keep_within_s"] is None else dt.timedelta(seconds=job["keep_within_s"])
    pruned = prune(
        target, keep_last=job["keep_last"], keep_within=within, retire=job["retire"], dry_run=job["dry_run"]
    )
    return {**asdict(pruned), "dry_run": job["dry_run"]}


def _inspect(job: Mapping[str, Any], _target: Target) -> object:
    """Describe a stopped node's log before it is restored into a new directory, which must be empty."""
    check_empty(Path(_required(job, "to")))
    path = Path(_required(job, "directory")).absolute()
    with read_directory(path) as stopped:
        cluster, state = asyncio.run(stopped.state())
    return {
        "node_id": identity_of(path).node,
        "cluster": cluster,
        "raft_index": state.raft_index,
        "time_ms": state.time_ms,
        "ends": {topic.name: [each.next_offset for each in topic.partitions] for topic in state.topics},
    }


def _verify(job: Mapping[str, Any], target: Target) -> object:
    backups = [find_backup(target, job["id"])] if job["id"] else list(newest_backups(target).values())
    for backup in backups:
        check(backup, target, Progress())
    return {**_described(backups[0]), "other_clusters": list(map(_described, backups[1:]))}


async def _own_cluster_id(client: AsyncClient) -> str:
    """Return the running cluster's id, or a text that matches no backup if the cluster has none."""
    return (await connection_of(client).cluster_id(_CLUSTER_ID_WAIT_MS)).hex() or "none"


def _find_source(job: Mapping[str, Any], target: Target, own_cluster_id: str = "") -> tuple[Backup, Target]:
    """Return the backup to restore and its files. A bucket without backups may be that of tiered storage."""
    is_backup = (
        (ID.fullmatch(job["id"]) or CLUSTER_ID.fullmatch(job["id"])) if job["id"] else backup_ids(target)
    )
    if job["target"].startswith(S3) and not is_backup:
        source = BucketSource(job["target"], Progress(), _warn)
        if manifests := source.manifests():
            return source.backup(manifests, job["id"], job.get("topic", ""), own_cluster_id), source
    return find_backup(target, job["id"], own_cluster_id), target


def _lacks(backup: Backup, target: Target) -> dict[str, object]:
    """Return the offsets that a restore lacks."""
    if not isinstance(target, BucketSource):
        state = StateSnapshot.FromString(target.read(backup.state.name))
        return {"missing": _ranges(backup, state.lost)}
    return {
        "missing": _ranges(backup, target.missing),
        "not_uploaded": _ranges(backup, target.not_uploaded),
        "undecided": _ranges(backup, target.undecided),
    }


def _restore(job: Mapping[str, Any], target: Target) -> object:
    directory = Path(_required(job, "directory")).absolute()
    check_empty(directory)
    backup, target = _find_source(job, target)
    if not (job["keep_all"] or job.get("allow_expiry")):
        refuse_expiry(backup, target, time.time_ns() // 1_000_000)
    cluster = job["cluster"] or backup.cluster
    restore(
        backup,
        target,
        directory,
        job["node_id"],
        cluster,
        Progress(),
        keeps_all=job["keep_all"],
        is_tiered=job.get("tiered", False),
        bucket=job.get("bucket"),
        is_unredacted=isinstance(target, BucketSource),
    )
    return {**_described(backup), "restored_as": cluster, **_lacks(backup, target)}


def _restore_topic(job: Mapping[str, Any], target: Target) -> object:
    async def own_cluster_id() -> str:
        async with _client(job) as client:
            return await _own_cluster_id(client)

    backup, target = _find_source(job, target, "" if job["id"] else asyncio.run(own_cluster_id()))
    name = backup.topics[0].name if isinstance(target, BucketSource) else job["topic"]
    new_name = job["name"] or name

    async def restore_topic() -> dict[str, int]:
        async with _client(job) as client:
            restorer = TopicRestorer(client, Progress(), _keyring(job), _warn)
            count = await restorer.restore(
                backup,
                target,
                name,
                new_name,
                resumes=job["resume"],
                keeps_all=job["keep_all"],
                allows_expiry=job["allow_expiry"],
            )
            return {"records": count, "skipped_records": restorer.skipped_records}

    counts = asyncio.run(restore_topic())
    own = replace(backup, topics=tuple(each for each in backup.topics if each.name == name))
    return {"id": backup.id, "topic": new_name, "time_ms": backup.time_ms, **counts, **_lacks(own, target)}


def _keyring(job: Mapping[str, Any]) -> Keyring:
    return Keyring.from_text(job.get("keys", ""))


def _client(job: Mapping[str, Any]) -> AsyncClient:
    """Create a client from what Destination.to_json() of the CLI returns."""
    given = job["destination"]
    tls = Tls(**given["tls"]) if given["tls"] else None
    return AsyncClient(
        given["servers"],
        tls=tls,
        cluster=given["cluster"],
        discovery=given["discovery"],
        client_id="quorumlog-backup",
    )


_JOBS: Final = {
    "make": _make,
    "inspect": _inspect,
    "reset": _reset,
    "repair": _repair,
    "list": _list,
    "prune": _prune,
    "verify": _verify,
    "restore": _restore,
    "restore_topic": _restore_topic,
}


def _described(backup: Backup) -> dict[str, Any]:
    topics = [
        {"name": topic.name, "records": sum(topic.ends), "bytes": sum(file.size for file in topic.files)}
        for topic in backup.topics
        if not topic.is_hidden
    ]
    shown = {name: getattr(backup, name) for name in ("id", "cluster", "raft_index", "time_ms")}
    return {**shown, "bytes": backup.size, "topics": topics}


def _ranges(backup: Backup, ranges: Iterable[LostRange]) -> list[dict[str, object]]:
    names = {topic.topic_id: topic.name for topic in backup.topics}
    found = (
        OffsetRange(names[x.topic_id], x.partition, x.first, x.end) for x in ranges if x.topic_id in names
    )
    return list(map(asdict, found))


class Progress:
    """Reports the number of bytes processed, at a limited rate."""

    def __init__(self) -> None:
        self._reported_s = time.monotonic()

    def __call__(self, done: int, topic: str) -> None:
        now_s = time.monotonic()
        if now_s - self._reported_s >= REPORT_S:
            self._reported_s = now_s
            _emit(done=done, topic=topic)


def _warn(problem: str) -> None:
    _emit(warning=without_hidden_names(problem))


def _emit(**fields: object) -> None:
    try:
        print(json.dumps(fields), flush=True)
    except BrokenPipeError:  # the CLI was killed: exit as after SIGTERM, and flush nothing at exit
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(1)


if __name__ == "__main__":
    sys.exit(main())
