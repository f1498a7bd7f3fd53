"""docs/operate/hosts.md as printed, on hosts with systemd and sshd."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest

from tests.support.compose import ensure_base
from tests.support.docs.pages import DOCS, blocks
from tests.support.docs.printed import matches
from tests.support.docs.shell import Differs, commands
from tests.support.hosts import Hosts, make_wheels
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.waiting import eventually
from tests.support.wheel import build_wheel

pytestmark = [
    pytest.mark.timeout(1200),
    pytest.mark.long,
    pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="the wheels are for the hosts' Python, 3.11"),
]

PAGE = DOCS / "operate" / "hosts.md"
# What a command exports is there for those after it.
_SCRIPT = """set -eo pipefail
[ ! -f /tmp/exports ] || . /tmp/exports
trap 'export -p > /tmp/exports' EXIT
{}"""


@pytest.fixture
def hosts(
    docker_engine: docker.DockerClient, tmp_path: Path, request: pytest.FixtureRequest
) -> Iterator[Hosts]:
    """Three hosts, and one with the command."""
    ensure_base()
    wheel = build_wheel(tmp_path / "wheels" / "dist")  # pip does not search subdirectories
    make_wheels(tmp_path / "wheels", wheel)
    with Hosts(docker_engine, ["n1", "n2", "n3"], tmp_path / "wheels") as hosts:
        request.node.stash[SHOWN_ON_FAILURE] = [hosts]
        code, output = hosts.run(
            "cp -r /wheels/dist . && python3 -m venv /opt/own"
            f" && /opt/own/bin/pip install --quiet 'dist/{wheel.name}[server,cli]'"
            " && ln -s /opt/own/bin/quorumlog /usr/local/bin"
        )
        assert code == 0, output
        yield hosts


def check_mishaps(hosts: Hosts) -> None:
    """A block that is pasted at the wrong moment fails, and changes neither n1's files nor its process."""
    state = "cksum /etc/quorumlog/*; systemctl show --property MainPID quorumlog@n1"
    before = hosts.run(state, "n1")
    for mishap, part in (
        ("true", "apt-get install"),  # the nodes are running
        ("cd $(mktemp -d)", "certs init"),
        ("cd $(mktemp -d)", "n1.toml |"),
        ("cd $(mktemp -d) && quorumlog certs init --cluster orders", "--out"),
        ("WHEEL=missing.whl", "check-stop"),
        ("ssh root@n3.example systemctl stop quorumlog@n3", "check-stop"),
    ):
        (text,) = (each.text for each in blocks(PAGE) if part in each.text)
        code, printed = hosts.run(f". /tmp/exports\n{mishap} || exit 1\n{text}test $? != 0")
        assert code == 0, f"{mishap}; {part}\n{printed}"
        assert hosts.run(state, "n1") == before, f"{mishap}; {part}"
    assert hosts.run("systemctl start quorumlog@n3", "n3")[0] == 0


def test_the_page_leads_to_three_hosts(hosts: Hosts) -> None:
    for block in blocks(PAGE):
        if block.kind == "file":
            assert hosts.run(f"cat > {block.argument} <<'END'\n{block.text}END\n")[0] == 0
            continue
        for command in commands(block.text, block.line, console=block.language == "console"):
            code, printed = hosts.run(_SCRIPT.format(command.text))
            if code != 0 or not matches(command.shown or "...", printed):
                raise Differs(f"{block.where}: {command.text}\nexit code {code}\n{printed}")

    check_mishaps(hosts)

    # systemd starts a node again that hangs. SIGSTOP holds up its loop; the shorter time is for this test.
    directory = "/run/systemd/system/quorumlog@.service.d"
    shorter = f"mkdir {directory} && printf '[Service]\\nWatchdogSec=2\\n' > {directory}/a.conf"
    restart = "systemctl daemon-reload && systemctl restart quorumlog@n1"
    assert hosts.run(f"{shorter} && {restart}", "n1")[0] == 0
    assert hosts.run("kill -STOP $(systemctl show --property MainPID --value quorumlog@n1)", "n1")[0] == 0
    restarts = "systemctl show --property NRestarts --value quorumlog@n1"
    eventually(lambda: hosts.run(restarts, "n1")[1].strip() != "0", "systemd starts the node again", 60)
    assert "Fatal Python error: Aborted" in hosts.run("journalctl --no-pager --unit quorumlog@n1", "n1")[1]
