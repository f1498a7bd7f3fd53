"""No command works on a cluster that has another name than its profile expects."""

from __future__ import annotations

import ast
import asyncio
import json
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client.network.network_link import NetworkLink
from quorumlog.command.main import main
from quorumlog.command.shell.connection import destination_of
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.profile_file import save_profiles
from quorumlog.command.shell.profiles import Profile, Profiles
from tests.support.node.fixtures import client, node, start_node

__all__ = ["client", "node", "start_node"]

PACKAGE = Path(quorumlog.__file__).parent
CONNECTORS = {"Client", "AsyncClient", "Connection", "NetworkLink", "insecure_channel", "secure_channel"}
OWNER = "command/shell/connection.py"
# The functions that connect without it, and why the profile's check is not skipped.
OTHERS = {
    "backup/__main__.py:_client": "another process, which gets Destination.to_json()",
    "command/health.py:_channel": "it must not load the client, unless there is a name to check",
    "command/dev/cluster.py:_until_serving": "the nodes that the command has started",
}
OWN_NODES = "command/local/smoke.py"


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    for name in ("SERVERS", "CA", "CERT", "CERT_KEY", "PROFILE"):
        monkeypatch.delenv(f"QUORUMLOG_{name}", raising=False)


def use_profile(servers: str | None, cluster: str) -> None:
    save_profiles(Profiles({"prod": Profile(servers, cluster=cluster)}, "prod"))


async def run(line: str) -> int:
    return await asyncio.to_thread(main, line.split())


def test_only_one_module_connects_to_the_users_cluster() -> None:
    found = set()
    for path in (*PACKAGE.glob("command/**/*.py"), *PACKAGE.glob("backup/*.py")):
        name, text = path.relative_to(PACKAGE).as_posix(), path.read_text()
        if name in (OWNER, OWN_NODES) or not any(f"{each}(" in text for each in CONNECTORS):
            continue
        for function in ast.walk(ast.parse(text)):
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                calls = [ast.unparse(each.func) for each in ast.walk(function) if isinstance(each, ast.Call)]
                if CONNECTORS & {each.rpartition(".")[2] for each in calls}:
                    found.add(f"{name}:{function.name}")
    assert found == set(OTHERS), f"use client_of() or destination_of() of {OWNER}"


def test_the_name_applies_only_to_the_profiles_own_servers() -> None:
    use_profile("a:1", "prod")
    assert destination_of(Options()).cluster == "prod"
    assert destination_of(Options(servers="b:1")).cluster is None
    use_profile(None, "prod")
    assert destination_of(Options()).cluster == "prod"


@pytest.mark.slow
@pytest.mark.parametrize("line", ["health", "doctor", "cluster top --iterations 1 --interval 0.1"])
async def test_commands_that_ask_single_nodes_check_the_name(node, client, line, capsys) -> None:
    name = (await client.status()).cluster
    use_profile(node.address, "elsewhere")
    assert await run(line) == 1
    assert "'elsewhere'" in "".join(capsys.readouterr())

    use_profile(node.address, name)
    code = await run(f"{line} -o json")
    printed = json.loads(capsys.readouterr().out)
    if line == "doctor":  # its other checks depend on this machine
        assert printed["cluster"] == name
    else:
        assert code == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "restore backups --topic a --as c",
        pytest.param("backup create more", marks=pytest.mark.long),
        pytest.param("tiering repair --from backups", marks=pytest.mark.long),
    ],
)
async def test_the_backup_process_checks_the_name(node, client, line, capsys) -> None:
    use_profile(node.address, (await client.status()).cluster)
    assert await run("backup create backups") == 0

    use_profile(node.address, "elsewhere")
    assert await run(line) == 1
    assert "'elsewhere'" in capsys.readouterr().err
    assert [each.name for each in await client.list_topics()] == ["a", "b"]


@pytest.mark.slow
async def test_health_fails_if_the_check_of_the_name_times_out(node, monkeypatch, capsys) -> None:
    async def time_out(*_arguments):
        raise quorumlog.client.Timeout("request timed out")

    monkeypatch.setattr(NetworkLink, "call", time_out)
    use_profile(node.address, "elsewhere")
    assert await run("health") == 1
    assert "cannot check" in capsys.readouterr().err
