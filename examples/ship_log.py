"""Follow a file, as `tail -F` does, and send each line to a topic. A restart continues at the right line.

    python ship_log.py /var/log/syslog logs

A header of each record has the inode of the file and the position after the line, so the newest record tells
where to continue, and the program needs no state of its own. If the file is rotated while the program does
not run, lines at the end of the old file are missed.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from quorumlog.client import AsyncClient, QuorumlogError

LOOK_AGAIN_S = 0.2


@dataclass(frozen=True)
class Place:
    """A position after a line. The inode changes when the file is rotated."""

    inode: int
    position: int

    def to_bytes(self) -> bytes:
        """Format a record's header."""
        return f"{self.inode} {self.position}".encode()

    @classmethod
    def parse(cls, content: bytes) -> Place:
        """Parse a record's header."""
        return cls(*map(int, content.split()))


async def shipped_up_to(client: AsyncClient, topic: str) -> Place | None:
    """Return the position in the newest record of the topic; None: it has no records."""
    async with client.consumer(topic, start=-1, end="latest", consistency="linearizable") as consumer:
        async for record in consumer:
            return Place.parse(dict(record.headers)["place"])
    return None


async def lines(path: Path, after: Place | None, follow: bool) -> AsyncIterator[tuple[bytes, Place]]:
    """Yield whole lines after a position, each with its position. `follow`: also wait for new lines."""
    while True:
        with path.open("rb") as file:
            inode = os.fstat(file.fileno()).st_ino
            if after is not None and after.inode == inode:
                file.seek(after.position)
            while True:
                for line in whole_lines(file):
                    yield line, Place(inode, file.tell())
                if not follow:
                    return
                if was_rotated(path, inode):
                    break  # the file was rotated, and is read to its end
                await asyncio.sleep(LOOK_AGAIN_S)


def was_rotated(path: Path, inode: int) -> bool:
    """Return whether the name belongs to another file now. For a moment, it may belong to none."""
    return path.exists() and path.stat().st_ino != inode


def whole_lines(file: BinaryIO) -> Iterator[bytes]:
    """Yield complete lines; leave an unfinished line for later."""
    while True:
        start = file.tell()
        line = file.readline()
        if not line.endswith(b"\n"):
            file.seek(start)
            return
        yield line[:-1]


async def ship(path: Path, topic: str, *, follow: bool) -> int:
    """Send lines to a topic; return their number."""
    count = 0
    async with AsyncClient(os.environ.get("QUORUMLOG_SERVERS", "localhost:9650")) as client:
        await client.ensure_topic(topic)
        after = await shipped_up_to(client, topic)
        async with client.producer(compression_type="lz4") as producer:
            async for line, place in lines(path, after, follow):
                # Waits while the buffer is full. Leaving the block waits for all acknowledgements.
                await producer.submit(topic, line, headers={"place": place.to_bytes()})
                count += 1
    return count


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the program; return the exit code."""
    parser = argparse.ArgumentParser(description="Send the lines of a file to a topic.")
    parser.add_argument("file", type=Path)
    parser.add_argument("topic")
    parser.add_argument("--once", action="store_true", help="stop at the end of the file")
    options = parser.parse_args(arguments)
    try:
        count = asyncio.run(ship(options.file, options.topic, follow=not options.once))
    except (OSError, QuorumlogError) as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    print(f"{count} lines sent")
    return 0


if __name__ == "__main__":
    sys.exit(main())
