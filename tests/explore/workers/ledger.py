"""Ledger: what the handlers of one program's group did, and the database of its results."""

from __future__ import annotations

import itertools
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from quorumlog.client import SqlOffsets


class Call(NamedTuple):
    """One call of a handler."""

    number: int
    member: str
    value: int  # of the record

    @property
    def result(self) -> bytes:
        return b"%d" % self.number


class Ledger:
    """See the module. Any thread may use it."""

    def __init__(self, name: str, topic: str, directory: Path) -> None:
        self.name = name  # of the group, and of the topic for results
        self.topic = topic
        self.calls: dict[int, Call] = {}
        self.finished: list[Call] = []
        self._numbers = itertools.count()
        self._database = directory / f"{name}.db"

    def begin(self, member: str, record: Any) -> Call:
        call = Call(next(self._numbers), member, int(record.value))
        self.calls[call.number] = call
        return call

    def finish(self, call: Call) -> None:
        self.finished.append(call)

    def connect(self) -> sqlite3.Connection:
        database = sqlite3.connect(self._database, timeout=60)
        database.execute("pragma synchronous = off")
        return database

    def create_tables(self) -> None:
        SqlOffsets(self.connect).create_table()
        with closing(self.connect()) as database:
            database.execute("create table results (call integer)")

    def save(self, store: SqlOffsets, call: Call, record: Any) -> None:
        """Write a result together with its offset."""
        with closing(self.connect()) as database, database:
            database.execute("insert into results values (?)", [call.number])
            store.save(database, record)

    def saved(self) -> list[Call]:
        with closing(self.connect()) as database:
            return [self.calls[number] for (number,) in database.execute("select call from results")]
