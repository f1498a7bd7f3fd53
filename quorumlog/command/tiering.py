"""`quorumlog tiering status | adopt | purge | repair`."""

from __future__ import annotations

import datetime as dt
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

import click

from quorumlog.command.backup.command import BACKUP_ID
from quorumlog.command.backup.process import BackupFailed, run_job
from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, destination_of, run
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
from quorumlog.command.terminal.progress import activity

if TYPE_CHECKING:
    from quorumlog.client.admin.tiering import TieringStatus


@command(
    "status", "show the ownership and the objects", CONNECTION, OUTPUT, example="quorumlog tiering status"
)
async def status(options: Options) -> int:
    """Show whether the cluster may delete its objects, and which are lost. The leader lists the bucket.

    Topics use the listed objects. Released ones are deleted after tiering.grace_period. Unlisted ones come
    from a copy of the cluster, or from before a rollback, and only `tiering purge` deletes them.

    Exit code 1: an object is lost, or a second cluster uses the objects.
    """
    async with client_of(options) as client:
        with activity("listing the bucket"):
            found = await client.describe_tiering()
    if not print_structured(found, options.output):
        print_result(f"{found.bucket}/{found.folder}: {_standing(found)}")
        rows = [
            ["listed", found.listed_objects, format_size(found.listed_bytes)],
            ["released", found.released_objects, format_size(found.released_bytes)],
            ["unlisted", found.unlisted_objects, format_size(found.unlisted_bytes)],
        ]
        print_table(["OBJECTS", "COUNT", "SIZE"], rows)
        for gap in found.gaps:
            print_result(f"gap: {gap}")
        for each in found.lost:
            print_result(f"lost: {each.name}: {each.problem}")
            for offsets in each.ranges:
                print_result(f"  {offsets}")
        if found.lost:
            print_info("hint: quorumlog tiering repair --from BACKUP, or --accept-loss")
    return int(bool(found.lost) or found.is_disputed)


def _standing(found: TieringStatus) -> str:
    if found.is_owner:
        return "this cluster owns the objects"
    why = "a second cluster was seen" if found.is_disputed else "this cluster has started from disk"
    when = dt.datetime.fromtimestamp(min(found.adopts_at_ms / 1000, 2**37))
    return f"{why}; it adopts the objects at {when:%F %T}, or by `quorumlog tiering adopt`"


@command(
    "adopt",
    "let the cluster delete objects",
    CONFIRMATION,
    CONNECTION,
    OUTPUT,
    example="quorumlog tiering adopt",
)
@click.option("--emptied", is_flag=True, help="accept a bucket that has lost the cluster's newest objects")
def adopt(options: Options) -> int:
    """Make this cluster the owner of its objects now, instead of after tiering.grace_period.

    After all nodes have stopped, a cluster cannot tell whether it is the original or a copy, so it deletes no
    older object. Never run this on a copy: it would delete objects that the original needs.
    """
    code = declined(options, "adopting the objects", "confirm that no other cluster needs these objects")
    return run(_adopt, options) if code is None else code


async def _adopt(options: Options) -> int:
    async with client_of(options) as client:
        await client.adopt_objects(emptied=options.emptied)
    if not print_structured({"is_owner": True}, options.output):
        print_result("this cluster owns the objects")
    return 0


@command(
    "purge", "erase unused objects now", CONFIRMATION, CONNECTION, OUTPUT, example="quorumlog tiering purge"
)
def purge(options: Options) -> int:
    """Erase all versions of the released and unlisted objects, without waiting for tiering.grace_period.

    A snapshot of the nodes' disks from before the purge may then lack records. It takes at least 30 seconds.
    """
    code = declined(options, "purging the objects", "permanently erase all objects that no topic uses")
    return run(_purge, options) if code is None else code


async def _purge(options: Options) -> int:
    async with client_of(options) as client:
        with activity("purging objects"):
            found = await client.describe_tiering()
            await client.purge_objects()
    count, size = found.released_objects + found.unlisted_objects, found.released_bytes + found.unlisted_bytes
    if not print_structured({"objects": count, "bytes": size}, options.output):
        print_result(f"erased {pluralize(count, 'object')}, {format_size(size)}")
    return 0


@command(
    "repair",
    "replace lost objects",
    CONFIRMATION,
    CONNECTION,
    OUTPUT,
    example=("quorumlog tiering repair --from /mnt/backups", "quorumlog tiering repair --accept-loss"),
)
@click.option("--from", "target", default="", metavar="BACKUPS", help="take the records from a backup here")
@BACKUP_ID
@click.option("--accept-loss", is_flag=True, help="declare a gap for the records that cannot be found")
def repair(options: Options) -> int:
    """Refill the lost objects from a backup, or declare gaps that readers are told of.

    With --from, this machine needs write access to the cluster's bucket. A gap cannot be refilled later.

    Exit code 1: an object is still lost.
    """
    if options.backup_id and not options.target:
        raise click.UsageError("--id needs --from")
    question = "give up the records that cannot be found"
    if options.accept_loss and (code := declined(options, "declaring gaps", question)) is not None:
        return code
    if not options.target:
        return run(_repair, options)
    job = {"target": options.target, "id": options.backup_id, "accept_loss": options.accept_loss}
    try:
        return _report(options, run_job(do="repair", destination=destination_of(options).to_json(), **job))
    except BackupFailed as error:
        print_stderr(f"error: {error}")
        return 1


async def _repair(options: Options) -> int:
    from quorumlog.client.admin.tiering import order_repair, repair_all
    from quorumlog.client.aio import connection_of
    from quorumlog.proto.service_pb2 import RepairObject

    async with client_of(options) as client:
        with activity("repairing objects"):
            repaired = await repair_all(
                client.describe_tiering,
                lambda lost: order_repair(
                    connection_of(client), RepairObject(name=lost.name, accepts_loss=options.accept_loss)
                ),
            )
    return _report(options, asdict(repaired))


def _report(options: Options, repaired: dict[str, Any]) -> int:
    from quorumlog.client.admin.tiering import OffsetRange

    if not print_structured(repaired, options.output):
        print_result(f"replaced {pluralize(repaired['objects'], 'lost object')}")
        for gap in repaired["gaps"]:
            print_result(f"gap: {OffsetRange(**gap)}")
        for group in repaired["groups"]:
            print_result(f"affected group: {group}")
    for problem in repaired["problems"]:
        print_stderr(f"error: {problem}")
    return int(bool(repaired["problems"]))


tiering = Group(
    "tiering", "Inspect, adopt, purge and repair the objects of tiered storage.", status, adopt, purge, repair
)
