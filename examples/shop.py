"""A shop of three services. Each order counts exactly once, even if services are killed.

    python shop.py order 1000         # orders of ten customers
    python shop.py bill               # orders -> bills; what the shop does not sell -> rejected
    python shop.py pack               # bills -> parcels: one for each customer in a step
    python shop.py report shop.db     # parcels -> a SQLite table of what each customer has bought

Start the services in any order and number. Processes of the same service share the work. If one is
killed, another takes over what it had not finished.
"""

from __future__ import annotations

import argparse
import json
import os
import sqlite3
import sys
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from quorumlog.client import (
    Client,
    GroupFenced,
    JsonDeserializer,
    JsonSerializer,
    QuorumlogError,
    Record,
    Results,
    SqlOffsets,
)

TOPICS = ("orders", "bills", "parcels", "rejected")
PARTITIONS = 3  # the most processes that can share a service's work
PRICES = {"espresso": 2.8, "tea": 3.2, "water": 0.5}

TABLE = "CREATE TABLE IF NOT EXISTS sales (customer TEXT PRIMARY KEY, drinks INTEGER, total REAL) STRICT"
ADD = """
INSERT INTO sales VALUES (?, ?, ?)
ON CONFLICT DO UPDATE SET drinks = drinks + excluded.drinks, total = total + excluded.total
"""


def order(client: Client, count: int) -> None:
    """Write orders. Those of a customer have the same key, so they stay in order."""
    drinks = [*PRICES, "mud"]
    with client.producer(value_serializer=JsonSerializer()) as producer:
        for number in range(count):
            customer = f"customer-{number % 10}"
            producer.submit("orders", {"drink": drinks[number % len(drinks)]}, key=customer.encode())


def bill(client: Client, idle_ms: int | None) -> None:
    """Create a bill for each order. The bill and the input offset are committed atomically."""

    def handle(record: Record[bytes, bytes], results: Results) -> None:
        drink = json.loads(record.value or b"")["drink"]
        content = {"drink": drink, "price": PRICES[drink]}  # KeyError: the order goes to "rejected"
        results.send("bills", json.dumps(content).encode(), key=record.key)

    client.process(
        "orders",
        group="bill",
        handler=handle,
        attempts=1,
        dead_letters="rejected",
        idle_ms=idle_ms,
    )


def pack(client: Client, idle_ms: int | None) -> None:
    """Combine each customer's bills from one batch into a parcel."""
    with client.processor(
        "bills",
        group="pack",
        value_deserializer=JsonDeserializer(),
        value_serializer=JsonSerializer(),
        idle_ms=idle_ms,
    ) as processor:
        for bills in processor:
            parcels: dict[bytes | None, list[Any]] = defaultdict(list)
            for record in bills:
                parcels[record.key].append(record.value)
            for customer, bought in parcels.items():
                total = sum(each["price"] for each in bought)
                bills.send("parcels", {"drinks": len(bought), "total": total}, key=customer)


def report(client: Client, idle_ms: int | None, path: str) -> None:
    """Add parcels to a table. The rows and the input offset are committed atomically."""
    offsets = SqlOffsets(lambda: sqlite3.connect(path))
    offsets.create_table()
    database = sqlite3.connect(path)
    database.execute(TABLE)
    while True:
        try:
            _add_parcels(client, offsets, database, idle_ms)
            break
        except GroupFenced:  # another process has some of these parcels: resume at the table's offsets
            continue
    for customer, drinks, total in database.execute("SELECT * FROM sales ORDER BY customer"):
        print(f"{customer}: {drinks} drinks, {total:.2f}")
    database.close()


def _add_parcels(
    client: Client, offsets: SqlOffsets, database: sqlite3.Connection, idle_ms: int | None
) -> None:
    with client.consumer(
        "parcels",
        group="report",
        offsets=offsets,
        value_deserializer=JsonDeserializer(),
    ) as consumer:
        while (parcels := consumer.getmany(idle_ms or 60_000)) or idle_ms is None:
            with database:
                for record in parcels:
                    parcel = record.value or {}
                    customer = (record.key or b"").decode()
                    database.execute(ADD, (customer, parcel["drinks"], parcel["total"]))
                offsets.save(database, *parcels)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the program; return the exit code."""
    parser = argparse.ArgumentParser(description="A shop of three services.")
    parser.add_argument("--idle", type=int, metavar="MS", help="exit after this long without a record")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("order", help="write orders").add_argument("count", type=int)
    commands.add_parser("bill", help="orders -> bills")
    commands.add_parser("pack", help="bills -> parcels")
    commands.add_parser("report", help="parcels -> a SQLite table").add_argument("database")
    options = parser.parse_args(arguments)
    services: dict[str, Callable[[Client], None]] = {
        "order": lambda client: order(client, options.count),
        "bill": lambda client: bill(client, options.idle),
        "pack": lambda client: pack(client, options.idle),
        "report": lambda client: report(client, options.idle, options.database),
    }
    try:
        with Client(os.environ.get("QUORUMLOG_SERVERS", "localhost:9650")) as client:
            for topic in TOPICS:
                client.ensure_topic(topic, PARTITIONS)
            services[options.command](client)
    except QuorumlogError as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
