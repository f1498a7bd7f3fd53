"""One PostgreSQL server for the tests of this folder."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from quorumlog.local.addresses import free_ports


@pytest.fixture(scope="package")
def postgres() -> Iterator[str]:
    """A PostgreSQL server of our own; its address."""
    found = [*Path("/usr/lib/postgresql").glob("*/bin"), Path(shutil.which("postgres") or "/none").parent]
    programs = next((path for path in found if (path / "initdb").exists()), None)
    if programs is None:
        pytest.skip("PostgreSQL is not installed here")
    # Not under pytest's directory: each start of pytest makes that private again.
    directory = Path(tempfile.mkdtemp(prefix="quorumlog-postgres-"))
    (port,) = free_ports(1)
    as_user = []
    if os.getuid() == 0:  # it refuses to run as root
        shutil.chown(directory, "postgres")
        for parent in directory.parents:  # TMPDIR may be private
            if parent.stat().st_uid == 0 and parent != parent.parent:
                parent.chmod(parent.stat().st_mode | 0o011)
        as_user = ["runuser", "-u", "postgres", "--"]
    subprocess.run(
        [*as_user, programs / "initdb", "-D", directory / "data", "-U", "test", "--no-sync"],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    options = f"-p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories={directory} -c fsync=off"
    control = [*as_user, programs / "pg_ctl", "-D", directory / "data", "-w"]
    subprocess.run(
        [*control, "start", "-o", options, "-l", directory / "log"], check=True, stdout=subprocess.DEVNULL
    )
    yield f"postgresql://test@127.0.0.1:{port}/postgres"
    subprocess.run([*control, "stop", "-m", "immediate"], check=True, stdout=subprocess.DEVNULL)
    shutil.rmtree(directory)


@pytest.fixture
def empty_postgres(postgres):
    with pytest.importorskip("psycopg").connect(postgres) as database:
        database.execute("drop schema public cascade")
        database.execute("create schema public")
    return postgres


@pytest.fixture
def connect(empty_postgres):
    return partial(pytest.importorskip("psycopg").connect, empty_postgres)
