"""Follow a file, as `tail -F` does, and send each line to a topic. A restart continues at the right line.

    python ship_log.py /var/log/syslog logs

Each transaction writes some lines to `logs`, and the position after them to the compacted topic `logs.place`.
The position has a topic of its own, so that it survives when lines are redacted, trimmed or expire.

A file that is replaced or truncated is read from its start. Lines are missed if they are truncated before the
program has read them, if their file is rotated away while the program does not run, or if they are written to
a rotated file after the program has left it.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
import zlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import BinaryIO

from quorumlog.client import AsyncClient, QuorumlogError

LOOK_AGAIN_S = 0.2
READ_BYTES = 1 << 20  # the default size limit of a record, and thus of a line
LINES_MAX = 10_000  # in one transaction
CHECKED_BYTES = 1024


class CannotContinue(Exception):
    """Continuing would skip or repeat lines."""


@dataclass(frozen=True)
class Place:
    """A position after a line. The inode changes when the file is rotated.

    `checksum` covers the bytes just before the position. It reveals a truncation even if the file has since
    grown beyond the position again, which its size would not.
    """

    inode: int
    position: int = 0
    checksum: int = 0


async def stored_place(client: AsyncClient, places: str, end: int) -> Place | None:
    """Return the newest position in the topic `places`, which ends at `end`. None: nothing was sent yet."""
    if end == 0:
        return None
    async with client.consumer(places, start="earliest", end=end, reverse=True) as consumer:
        async for record in consumer:
            if record.offset == end - 1 and record.value is not None:
                return Place(**json.loads(record.value))
            break
    raise CannotContinue(f"{places} has lost the position; delete that topic to send the whole file again")


def read_lines(file: BinaryIO, place: Place) -> tuple[list[bytes], Place]:
    """Return the next complete lines, and the position after them."""
    checked = min(place.position, CHECKED_BYTES)
    # One read for the check and the lines, so that no truncation can come between them.
    content = os.pread(file.fileno(), checked + READ_BYTES, place.position - checked)
    if len(content) < checked or zlib.crc32(content[:checked]) != place.checksum:
        return read_lines(file, Place(place.inode))
    *lines, unfinished = content[checked:].split(b"\n", LINES_MAX)
    if len(unfinished) == READ_BYTES:
        raise CannotContinue(f"the line at byte {place.position} is too long for a record")
    done = content[: len(content) - len(unfinished)]
    return lines, Place(place.inode, place.position + len(done) - checked, zlib.crc32(done[-CHECKED_BYTES:]))


async def batches(path: Path, place: Place | None, follow: bool) -> AsyncIterator[tuple[list[bytes], Place]]:
    """Yield the lines after a position, some at a time. With `follow`, also wait for new lines."""
    while True:
        with path.open("rb") as file:
            inode = os.fstat(file.fileno()).st_ino
            if place is None or place.inode != inode:
                place = Place(inode)
            while True:
                is_rotated = was_rotated(path, inode)  # before the read, which then sees the last lines
                lines, place = read_lines(file, place)
                if lines:
                    yield lines, place
                elif is_rotated:
                    break
                elif follow:
                    await asyncio.sleep(LOOK_AGAIN_S)
                else:
                    return


def was_rotated(path: Path, inode: int) -> bool:
    """Return whether the name belongs to another file now. For a moment, it may belong to none."""
    try:
        return path.stat().st_ino != inode
    except FileNotFoundError:
        return False


async def ship(client: AsyncClient, path: Path, topic: str, *, follow: bool) -> int:
    """Send lines to a topic; return their number."""
    count, places = 0, f"{topic}.place"
    await client.ensure_topic(topic)
    await client.ensure_topic(places, cleanup="compact")
    end = (await client.end_offsets(places, consistency="linearizable"))[0]
    async for lines, place in batches(path, await stored_place(client, places, end), follow):
        async with client.transaction(compression_type="lz4") as tx:
            # If a second process has sent these lines, the guard fails and this one exits.
            tx.expect_end(places, 0, end)
            for line in lines:
                tx.send(topic, line, partition=0)
            tx.send(places, json.dumps(asdict(place)).encode(), key=b"place", partition=0)
        end += 1
        count += len(lines)
    return count


async def run(options: argparse.Namespace) -> int:
    """Connect, and send the lines; return their number."""
    async with AsyncClient(os.environ.get("QUORUMLOG_SERVERS", "localhost:9650")) as client:
        return await ship(client, options.file, options.topic, follow=not options.once)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the program; return the exit code."""
    parser = argparse.ArgumentParser(description="Send the lines of a file to a topic.")
    parser.add_argument("file", type=Path)
    parser.add_argument("topic")
    parser.add_argument("--once", action="store_true", help="stop at the end of the file")
    try:
        count = asyncio.run(run(parser.parse_args(arguments)))
    except (CannotContinue, OSError, QuorumlogError) as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    print(f"{count} lines sent")
    return 0


if __name__ == "__main__":
    sys.exit(main())
