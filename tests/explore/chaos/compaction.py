"""A topic that is compacted while nodes fail, and a table that follows it with pauses.

Each transaction writes the same records to the compacted topic and to a journal that keeps everything. So
both have the same offsets, and the journal says what each replica and the table must hold in the end.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from quorumlog.client import AsyncClient, Client, DeletesMissed

COMPACTED: Final = "chaos-compacted"
JOURNAL: Final = "chaos-journal"
TABLE_FILE: Final = "table.db"
_KEYS: Final = 2_000  # most are rare, so their last records live through many compactions
_DELETES: Final = 0.2

Changes = Mapping[int, tuple[bytes | None, bytes | None]]  # key and value, by offset


def create_topics(servers: Iterable[str]) -> None:
    """Create both. Tombstones go so soon that the table misses some."""
    with Client(list(servers)) as client:
        client.create_topic(JOURNAL)
        client.create_topic(COMPACTED, cleanup="compact", max_compaction_lag="1s", delete_retention="1s")


async def change_keys(client: AsyncClient, dice: random.Random) -> None:
    """Write or delete a few keys."""
    async with client.transaction() as transaction:
        for _ in range(dice.randint(1, 10)):
            key = b"%d" % _KEYS ** dice.random()
            value = None if dice.random() < _DELETES else dice.randbytes(50)
            for topic in (COMPACTED, JOURNAL):
                transaction.send(topic, value, key)


def check(servers: Mapping[str, str], directory: Path) -> tuple[list[str], int]:
    """Return the problems, and how many records compaction has removed. `servers`: addresses by node id."""
    with Client(list(servers.values())) as client:
        journal = _read(client, JOURNAL)
        held = {node: _read(client, COMPACTED, address) for node, address in servers.items()}
        with client.table(COMPACTED, store=directory / TABLE_FILE) as table:
            table.get(b"any", consistency="linearizable")
            wrong = set(table.items()) ^ _values(journal).items()
    problems = [
        f"{COMPACTED} at {node}: {each}" for node in held for each in differences(held[node], journal)
    ]
    if wrong:
        problems.append(f"the table differs from the journal in {len(wrong)} values")
    if not journal:
        problems.append("no key was changed")
    return problems, len(journal) - max(map(len, held.values()))


def differences(held: Changes, journal: Changes) -> Iterator[str]:
    """Yield what no compaction of the journal explains."""
    if invented := [offset for offset, change in held.items() if journal.get(offset) != change]:
        yield f"other records at {invented[:5]}"
    if wrong := [key for key, _ in _values(held).items() ^ _values(journal).items()]:
        yield f"other last values of {wrong[:5]}"


def _values(changes: Changes) -> dict[bytes | None, bytes]:
    return {key: value for key, value in dict(changes.values()).items() if value is not None}


def _read(client: Client, topic: str, node: str | None = None) -> Changes:
    while True:
        with (
            contextlib.suppress(DeletesMissed),  # a compaction has overtaken this reader
            client.consumer(
                topic, end="latest", consistency="linearizable", from_node=node, strict=True
            ) as consumer,
        ):
            return {record.offset: (record.key, record.value) for record in consumer}
