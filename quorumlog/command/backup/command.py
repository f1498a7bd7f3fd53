"""`quorumlog backup create | ls | verify | prune` and `quorumlog restore`."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Any

import click

from quorumlog.command.backup.process import BackupFailed, run_job
from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import destination_of
from quorumlog.command.shell.ignored_options import warn_ignored
from quorumlog.command.shell.numbers import MAX_INT32, real, seconds, whole
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.output import (
    format_size,
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
    print_table,
)
from quorumlog.proto.text import BadText, read_path, text_of

_TARGET = click.argument("target", metavar="TARGET")
BACKUP_ID = click.option(
    "--id",
    "backup_id",
    default="",
    metavar="ID",
    help="id of a backup, or of a cluster for its newest backup (default: the newest)",
)
KEY_FILE = click.option(
    "--key-file",
    default="",
    metavar="FILE",
    help="file with the cluster's encryption keys, for reading encrypted records",
)
_MAX_RATE = 1e9


def _done(options: Options, **job: Any) -> Any | None:
    """Run a backup job and return its result. On failure, print the error and return None."""
    try:
        return run_job(target=options.target, **job)
    except BackupFailed as error:
        print_stderr(f"error: {error}")
        return None


@command(
    "create",
    "back up a cluster",
    CONNECTION,
    OUTPUT,
    example=(
        "quorumlog backup create /mnt/backups",
        "quorumlog backup create s3://bucket/orders --rate 50",
        "quorumlog backup create /mnt/backups --data /var/lib/quorumlog",
    ),
)
@_TARGET
@click.option(
    "--rate", type=real(_MAX_RATE), default=0.0, metavar="MB/s", help="maximum read rate (default: no limit)"
)
@click.option(
    "--data",
    default="",
    metavar="DIR",
    help="back up this data directory of a stopped node (default: the running cluster)",
)
@click.option("--full", is_flag=True, help="copy all records again, instead of reusing the last backup")
@KEY_FILE
def create(options: Options) -> int:
    """Take a consistent backup of a cluster, to a directory or an S3-compatible store.

    A backup holds records, topics, settings, groups with their offsets, and producers. Later backups to the
    same location are incremental: they verify the existing files, and copy only what is new, missing or
    corrupt.

    If a majority of the nodes is permanently lost, use --data to back up a surviving node, and restore a new
    cluster from that backup. It may lack the most recently acknowledged records.
    """
    if options.data:
        warn_ignored("with --data", "servers")
    destination = destination_of(options).to_json()
    job = {"bytes_per_s": options.rate * 10**6, "directory": options.data, "destination": destination}
    made = _done(options, do="make", full=options.full, keys=keys_of(options), **job)
    if made is None:
        return 1
    if not print_structured(made, options.output):
        print_result(f"backup {made['id']}: {_summary(made)}")
    for each in made["missing"]:
        print_stderr(
            f"error: the backup lacks {_offsets(each)}, whose object is lost: see `quorumlog tiering status`"
        )
    return int(bool(made["missing"]))


@command(
    "ls",
    "list the backups in a location",
    OUTPUT,
    aliases=("list",),
    example="quorumlog backup ls /mnt/backups",
)
@_TARGET
def list_backups(options: Options) -> int:
    """List the backups in a location, oldest first."""
    found = _done(options, do="list")
    if found is None:
        return 1
    if print_structured(found, options.output):
        return 0
    if not found:
        print_info("no backups yet; create one: quorumlog backup create TARGET")
        return 0
    rows = [
        [each["id"], each["cluster"], _time(each), len(each["topics"]), format_size(each["bytes"])]
        for each in found
    ]
    titles = ["BACKUP", "CLUSTER", "AS OF", "TOPICS", "SIZE"]
    if len({each["cluster_id"] for each in found}) > 1:
        titles.append("CLUSTER ID")
        rows = [[*row, each["cluster_id"]] for row, each in zip(rows, found, strict=True)]
    print_table(titles, rows)
    return 0


@command("verify", "verify the checksums of a backup", OUTPUT, example="quorumlog backup verify /mnt/backups")
@_TARGET
@BACKUP_ID
def verify(options: Options) -> int:
    """Read a whole backup, and verify the checksum of every file.

    Without --id, this verifies the newest backup of each cluster in the location.
    """
    found = _done(options, do="verify", id=options.backup_id)
    if found is None:
        return 1
    if not print_structured(found, options.output):
        for each in (found, *found["other_clusters"]):
            print_result(f"backup {each['id']} verified: {_summary(each)}")
    return 0


@command(
    "prune",
    "delete old backups",
    OUTPUT,
    example=(
        "quorumlog backup prune /mnt/backups --keep-last 7 --dry-run",
        "quorumlog backup prune s3://bucket/orders --keep-last 3 --keep-within 30d",
    ),
)
@_TARGET
@click.option("--keep-last", type=whole(1, MAX_INT32), metavar="N", help="keep the newest N backups")
@click.option(
    "--keep-within",
    type=seconds,
    metavar="DURATION",
    help="keep backups made within this time of the newest one",
)
@click.option(
    "--retire",
    multiple=True,
    metavar="CLUSTER_ID",
    help="delete all backups of this cluster, such as one that a restore has replaced; may be repeated",
)
@click.option("--dry-run", is_flag=True, help="show what would be deleted, and delete nothing")
def prune(options: Options) -> int:
    """Delete the backups outside --keep-last and --keep-within, and the files that only they use.

    The options apply to each cluster id separately, and always keep its newest backup. The files of
    interrupted backups are deleted too. If a backup to the same location is running, pruning fails and
    deletes nothing.
    """
    if options.keep_last is None and options.keep_within is None:
        raise click.UsageError("give --keep-last N, --keep-within DURATION, or both")
    job = {
        "keep_last": options.keep_last or 0,
        "keep_within_s": options.keep_within,
        "retire": options.retire,
    }
    found = _done(options, do="prune", dry_run=options.dry_run, **job)
    if found is None:
        return 1
    if not print_structured(found, options.output):
        verb = "would delete" if options.dry_run else "deleted"
        for backup_id in found["removed"]:
            print_result(f"{verb} backup {backup_id}")
        files, kept = pluralize(len(found["files"]), "unused file"), pluralize(len(found["kept"]), "backup")
        print_result(f"{verb} {files}; {kept} kept")
        if len(found["clusters"]) > 1:
            print_info(
                f"{len(found['clusters'])} clusters keep backups here; to delete those of one that no longer "
                "exists, pass --retire with its id from `quorumlog backup ls`"
            )
    return 0


class _BackupGroup(Group):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Treat `backup TARGET` as `backup create TARGET`, if a slash shows TARGET to be a path or URL."""
        return super().parse_args(ctx, ["create", *args] if args and "/" in args[0] else args)


backup = _BackupGroup(
    "backup", "Back up a cluster; list, check and prune backups.", create, list_backups, verify, prune
)


@command(
    "restore",
    "",
    OUTPUT,
    CONNECTION,
    example=(
        "quorumlog restore /mnt/backups --to /var/lib/quorumlog --node-id n1",
        "quorumlog restore s3://bucket/orders --to n1 --id 20261223T050000Z",
        "quorumlog restore /mnt/backups --topic orders --as orders-before",
    ),
)
@click.argument("target", metavar="SOURCE")
@click.option(
    "--to",
    "directory",
    default="",
    metavar="DIR",
    help="create this data directory for a node of a new cluster",
)
@click.option("--node-id", default="n1", metavar="ID", help="id of the restored node (default: n1)")
@click.option(
    "--cluster", default="", metavar="NAME", help="name of the new cluster (default: the original name)"
)
@click.option(
    "--keep-all",
    is_flag=True,
    help="turn off the limits that would delete restored records at once: the topics' age limits and "
    "log.retention_age, or with --topic, its size limits",
)
@click.option("--allow-expiry", is_flag=True, help="keep those limits, even if they delete records at once")
@click.option("--accept-loss", is_flag=True, help="exit with 0 even if the source lacks records")
@click.option(
    "--tiered",
    is_flag=True,
    help="put the records of tiered topics into the cluster's tiering.bucket, so that DIR need not hold them",
)
@click.option(
    "--bucket",
    metavar="URL",
    help="the new cluster's tiering.bucket; `none` turns tiering off (default: that of the original)",
)
@click.option("--topic", default="", metavar="NAME", help="restore this topic into the running cluster")
@click.option(
    "--as", "name", default="", metavar="NAME", help="name of the restored topic (default: the original name)"
)
@click.option("--resume", is_flag=True, help="resume an interrupted restore of a topic")
@BACKUP_ID
@KEY_FILE
def restore(options: Options) -> int:
    """Restore a whole backup to a data directory (--to), or one topic to a running cluster (--topic).

    --to creates a new cluster with the original topics, offsets and groups. Run it once for each initial
    node, or restore one node and add the others later.

    SOURCE can also be a cluster's tiering.bucket. The command then restores the uploaded records, and lists
    the offsets that are missing. There, --topic also finds a deleted topic whose objects still exist.

    --topic restores a topic's partitions, records and settings, but its offsets restart at 0. Without --id,
    it takes only a backup of the running cluster, and --to needs a location with the backups of one cluster.

    If retention would delete restored records at once, nothing is restored until you pass --keep-all or
    --allow-expiry. If records are known to be missing, the others are restored, and the exit code is 1.
    """
    if options.keep_all and options.allow_expiry:
        raise click.UsageError("give either --keep-all or --allow-expiry")
    if bool(options.directory) == bool(options.topic):
        raise click.UsageError(
            "give either --to DIR, to restore a cluster, or --topic NAME, to restore one topic"
        )
    return _restore_topic(options) if options.topic else _restore_directory(options)


def _restore_directory(options: Options) -> int:
    warn_ignored("with --to", "name", "resume", "key_file", "servers")
    job = {
        "directory": options.directory,
        "node_id": options.node_id,
        "cluster": options.cluster,
        "keep_all": options.keep_all,
        "allow_expiry": options.allow_expiry,
        "tiered": options.tiered,
        "bucket": options.bucket,
    }
    found = _done(options, do="restore", id=options.backup_id, **job)
    if found is None:
        return 1
    if not print_structured(found, options.output):
        print_result(f"{options.directory}: {_summary(found)}, as of {_time(found)}")
        _print_missing(found)
        if "not_uploaded" in found:
            print_info("the bucket has no groups, users, grants or untiered topics: create them again")
        if options.keep_all:
            print_info("retention by age is off: set the topics' limits and log.retention_age again later")
        identity = f"--node-id {options.node_id} --cluster {found['restored_as']}"
        print_info(f"start it: quorumlog serve --data {options.directory} {identity} ...")
    return _exit_code(found, options)


def _restore_topic(options: Options) -> int:
    warn_ignored("with --topic", "node_id", "cluster", "tiered", "bucket")
    destination = destination_of(options).to_json()
    job = {"topic": options.topic, "name": options.name, "resume": options.resume, "destination": destination}
    job |= {"keep_all": options.keep_all, "allow_expiry": options.allow_expiry}
    found = _done(options, do="restore_topic", keys=keys_of(options), id=options.backup_id, **job)
    if found is None:
        return 1
    if not print_structured(found, options.output):
        print_result(f"{found['topic']}: {pluralize(found['records'], 'record')} from backup {found['id']}")
        _print_missing(found)
    if skipped := found["skipped_records"]:
        print_stderr(f"could not restore {pluralize(skipped, 'record')} in malformed batches")
    return _exit_code(found, options)


def _exit_code(found: Mapping[str, Any], options: Options) -> int:
    """Return 1 for a restore that is known to lack records, unless the user has accepted that."""
    has_gaps = any(map(found.get, ("missing", "not_uploaded", "undecided", "skipped_records")))
    if not has_gaps or options.accept_loss:
        return 0
    print_stderr("error: the restore is finished, but lacks records; --accept-loss makes it exit with 0")
    return 1


def _print_missing(found: Mapping[str, Any]) -> None:
    for each in found["missing"]:
        print_result(f"missing: {_offsets(each)}, a gap")
    if "not_uploaded" in found:  # the source is the bucket of tiered storage
        for each in found["undecided"]:
            print_result(f"missing: the records of open transactions among {_offsets(each)}")
        for each in found["not_uploaded"]:
            print_result(f"missing: {_offsets(each)} and any later ones, which were not uploaded")
        print_result(f"missing: any record written after {_time(found)}")


def keys_of(options: Options) -> str:
    """Return the text of --key-file for the backup subprocess, which cannot open it if it is a pipe."""
    try:
        return text_of(read_path(options.key_file)) if options.key_file else ""
    except BadText as error:
        raise click.UsageError(f"--key-file {options.key_file}: {error}") from None


def _summary(found: Mapping[str, Any]) -> str:
    topics = pluralize(len(found["topics"]), "topic")
    return f"{topics}, {format_size(found['bytes'])}"


def _offsets(found: Mapping[str, Any]) -> str:
    return f"offsets {found['first']} to {found['end'] - 1} of {found['topic']}/{found['partition']}"


def _time(found: Mapping[str, Any]) -> str:
    return f"{dt.datetime.fromtimestamp(found['time_ms'] / 1000):%Y-%m-%d %H:%M:%S}"
