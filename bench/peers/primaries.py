"""PostgresCluster and ValkeyCluster: a primary with replicas. Neither has elections here."""

from __future__ import annotations

import asyncio
import itertools
import os
import shutil
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Self

import asyncpg
import redis.asyncio

from bench.peers.processes import Missing, PeerProcess, found, output_of, stop_all
from bench.result import FROM_MEMORY
from quorumlog.local.addresses import free_ports

_START_S = 60.0
_LOOK_AGAIN_S = 0.05
_HOST = "127.0.0.1"
_ROLE = "bench"
_numbers = itertools.count(1)


@asynccontextmanager
async def postgres_pool(address: str, size: int = 1) -> AsyncIterator[Any]:
    """Connect to PostgreSQL. The pool does not reset its connections, which would cost a round trip."""

    async def keep(_connection: object) -> None: ...

    dsn = f"postgresql://{_ROLE}@{address}/postgres?sslmode=disable"
    async with asyncpg.create_pool(dsn, min_size=size, max_size=size, reset=keep) as pool:
        yield pool


def valkey_client(address: str) -> Any:
    """Return a client of redis-py, which uses hiredis and a connection for each concurrent call."""
    return redis.asyncio.Redis.from_url(f"redis://{address}")


class _Primary(ABC):
    """The part of a Side (see sides.py) that cases without failovers use."""

    def __init__(self, count: int) -> None:
        self._ports = free_ports(count)
        self._primary = f"{_HOST}:{self._ports[0]}"
        self._processes: list[PeerProcess] = []

    async def __aenter__(self) -> Self:
        try:
            async with asyncio.timeout(_START_S):
                for number in range(len(self._ports)):
                    self._processes.append(await self._process(number))
                    self._processes[-1].start()
                    while await self._replicas() != number:
                        self._processes[-1].check()
                        await asyncio.sleep(_LOOK_AGAIN_S)
        except BaseException:
            await stop_all(self._processes)
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await stop_all(self._processes)

    async def addresses(self) -> list[str]:
        """Return the primary's address."""
        return [self._primary]

    @abstractmethod
    async def _process(self, number: int) -> PeerProcess:
        """Prepare a server. Number 0 is the primary."""

    @abstractmethod
    async def _replicas(self) -> int | None:
        """Return how many replicas follow the primary; None while it accepts no connections."""


class PostgresCluster(_Primary):
    """A commit waits for the fsyncs of the primary and of any one standby. Raises Missing."""

    name = kind = "postgres"
    pids = ()  # its work is spread over a changing set of processes

    def __init__(self, directory: Path, count: int = 3) -> None:
        super().__init__(count)
        debian = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))  # outside the PATH
        self._programs = (debian[-1] if debian else Path(found("initdb", "postgresql")).resolve()).parent
        version = output_of(str(self._programs / "postgres"), "--version").split()[2]
        self.conditions = (
            f"PostgreSQL {version}, {count} servers, any one synchronous standby, an insert per record"
        )
        self._directory = directory.absolute()
        directory.mkdir()
        self._user = "postgres" if os.geteuid() == 0 else None  # it refuses to run as root
        if self._user is not None:
            shutil.chown(directory, self._user)
            directory.parent.chmod(0o711)

    async def target(self) -> str:
        """Create a table."""
        name = f"bench_{next(_numbers)}"
        async with postgres_pool(self._primary) as pool:
            await pool.execute(f"create table {name} (id bigserial primary key, value bytea)")
        return name

    async def _process(self, number: int) -> PeerProcess:
        data, port = str(self._directory / f"p{number}"), str(self._ports[number])
        create = [f"{self._programs}/initdb", "--auth=trust"]
        if number:
            create = [
                f"{self._programs}/pg_basebackup",
                "-h",
                _HOST,
                "-p",
                str(self._ports[0]),
                "-R",
                "-cfast",
            ]
        done = await asyncio.to_thread(
            subprocess.run,
            [*create, "-U", _ROLE, "-D", data],
            capture_output=True,
            text=True,
            user=self._user,
        )
        if done.returncode:
            raise Missing(done.stderr.strip())
        command = [f"{self._programs}/postgres", "-D", data, "-p", port, "-h", _HOST, "-k", ""]
        command += ["-c", "synchronous_standby_names=ANY 1 (*)"]
        return PeerProcess(
            f"p{number}", command, self._directory, user=self._user, kill_signal=signal.SIGQUIT
        )

    async def _replicas(self) -> int | None:
        try:
            async with postgres_pool(self._primary) as pool:
                return int(
                    await pool.fetchval("select count(*) from pg_stat_replication where state = 'streaming'")
                )
        except (OSError, asyncpg.CannotConnectNowError):
            return None


class ValkeyCluster(_Primary):
    """A write waits for the primary's fsync and for one replica's receipt, not its fsync. Raises Missing."""

    name, kind = f"valkey{FROM_MEMORY}", "valkey"

    def __init__(self, directory: Path, count: int = 3) -> None:
        super().__init__(count)
        self._program = found("valkey-server", "valkey-server")
        version = output_of(self._program, "--version").partition("v=")[2].split()[0]
        self.conditions = (
            f"Valkey {version}, {count} servers, appendfsync always, XADD and WAIT for one replica"
        )
        self._directory = directory
        directory.mkdir()

    @property
    def pids(self) -> list[int]:
        """The ids of all processes."""
        return [process.pid for process in self._processes]

    async def target(self) -> str:
        """Return the name of a new stream."""
        return f"bench-{next(_numbers)}"

    async def _process(self, number: int) -> PeerProcess:
        (data := self._directory / f"v{number}").mkdir()
        command = [self._program, "--bind", _HOST, "--port", str(self._ports[number]), "--dir", str(data)]
        command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        command += ["--repl-diskless-sync-delay", "0"]
        command += ["--replicaof", _HOST, str(self._ports[0])] if number else []
        return PeerProcess(data.name, command, self._directory)

    async def _replicas(self) -> int | None:
        try:
            async with valkey_client(self._primary) as client:
                info = await client.info("replication")
        except redis.ConnectionError:
            return None
        return sum(isinstance(each, dict) and each["state"] == "online" for each in info.values())
