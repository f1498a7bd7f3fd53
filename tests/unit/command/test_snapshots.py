"""The help of every command, and a snapshot of a session with the main ones.

To renew the session, see tests/support/snapshots.py.
"""

from __future__ import annotations

import re

import click
import pytest

from quorumlog.command.shell.parser import page_of
from tests.support.command.running import run
from tests.support.fake_node import FakeCluster
from tests.support.snapshots import check_snapshot
from tools.generate.cli_page import COMMANDS

COLUMNS = 80
SESSION = """\
topic ls
topic create orders --partitions 2
topic create payments
topic create orders
produce orders -f '%p %k=%v' -H source:shell < 0 table-7=one espresso|1 table-9=two teas|0 table-7=
produce payments -o json -Z < |4.20
produce payments -f '%k %v' < nothing
consume orders -p 0 -e
consume orders -p 0 -e -J
consume orders -p 0 -f '%t/%p@%o %k: %v (%V) %h{%k is %v}\\n' -r -o :end
consume payments -n 1 --meta-only
tail payments -n 1 -e
consume none -e
topic ls
topic ls -o wide
topic ls -o json
topic describe orders payments
topic describe payments -o yaml
cluster members
cluster check-stop n1
topic delete payments
topic delete payments --force
consume orders -o 7:5
consume orders -f %x
consum orders
topic describe orders --outptu json
profile ls
profile show
"""


@pytest.mark.parametrize("program", COMMANDS)
def test_the_help_fits_the_terminal(program: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", str(COLUMNS))
    assert max(map(len, page_of(COMMANDS[program], everything=True).splitlines())) <= COLUMNS


@pytest.mark.parametrize("program", COMMANDS)
def test_every_command_has_an_example(program: str) -> None:
    command = COMMANDS[program].command
    if not isinstance(command, click.Group):
        assert f"\n  {program}" in (command.epilog or "") or f"| {program}" in (command.epilog or "")


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_a_session(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", str(COLUMNS))
    monkeypatch.setenv("TZ", "UTC")
    cluster.topics.clear()
    said = []
    for line in SESSION.splitlines():
        command, _, stdin = line.partition(" < ")
        arguments = [quoted or plain for quoted, plain in re.findall(r"'([^']*)'|(\S+)", command)]
        done = await run(
            cluster, *arguments, stdin="".join(f"{each}\n" for each in stdin.split("|")).encode()
        )
        typed = f"$ quorumlog {command}" + (f"    (from stdin: {stdin})" if stdin else "")
        said.append("\n".join((typed, done.out + done.err + f"[{done.code}]\n")))
    check_snapshot("session", _without_what_varies("\n".join(said), cluster))


def _without_what_varies(text: str, cluster: FakeCluster) -> str:
    for name, node in cluster.nodes.items():
        text = text.replace(node.address, f"{name}.example:9650")
    text = re.sub(r"in \d+\.\d\d s \([\d,]+ records/s\)", "in 0.01 s (100 records/s)", text)
    text = re.sub(r'("token": )"\S+"', r'\g<1>"TOKEN"', text)
    text = re.sub(r'("timestamp": )"[^"]*"', r'\g<1>"2023-11-14T22:13:20.000+00:00"', text)
    return re.sub(r'(_ms"?: )\d+', r"\g<1>1700000000000", text)
