"""The CLI reads and redacts one key."""

import asyncio
import socket

import pytest

from quorumlog.client import AsyncClient
from tests.support.command.running import run, start, usage_error
from tests.support.node.fixtures import node, start_node
from tests.support.waiting import UNIT_S

__all__ = ["node", "start_node"]


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address) as client:
        await client.create_topic("chats", 2)
        for value, partition in ((b"1", 1), (b"2", 0), (b"3", 1)):
            await client.append("chats", value, key=b"a.a", partition=partition)
            await client.append("chats", b"other", key=b"ada", partition=partition)
        yield client


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("consume -e", "1 2 3"),
        ("consume -r", "3 2 1"),
        ("consume -r -n 1", "3"),
        ("consume -o -2:end --value [12] -f %k=%v", "a.a=2"),
        ("consume --timeout-ms 2000", "1 2 3"),
        ("tail -n 2 -e", "2 3"),
    ],
)
async def test_a_key_is_read_in_the_order_of_the_log(node, client, command, expected):
    done = await run(None, "-s", node.address, *command.split(), "chats", "--exact-key", "a.a")
    assert (done.code, done.out.split()) == (0, expected.split()), done.err


@pytest.mark.slow
async def test_a_key_is_followed(node, client):
    process = await start(
        None, "-s", node.address, "consume", "chats", "--exact-key", "a.a", "-o", "-1", "-n", "2"
    )
    async with asyncio.timeout(30 * UNIT_S):
        assert await process.stdout.readline() == b"3\n"
        await client.append("chats", b"other", key=b"ada")
        await client.append("chats", b"4", key=b"a.a")
        assert (await process.communicate())[0] == b"4\n"
    assert process.returncode == 0


@pytest.mark.slow
async def test_a_key_is_redacted_only_with_consent(node, client):
    redact = "-s", node.address, "redact", "chats", "--key", "a.a"
    unasked = await run(None, *redact)
    assert (unasked.code, "needs --yes" in unasked.err) == (2, True)
    done = await run(None, *redact, "--yes")
    assert (done.code, done.out) == (0, "chats: redacted 3 records of the key on all nodes\n")
    assert '"redacted": 0' in (await run(None, *redact, "--yes", "-o", "json")).out
    assert (
        await run(None, "-s", node.address, "consume", "chats", "-e", "--key", "a.a")
    ).out == "other\n" * 3


@pytest.mark.slow
async def test_a_redaction_leaves_or_erases_a_tombstone_as_chosen(node, client):
    redact = "-s", node.address, "redact", "chats", "--key", "a.a", "--yes"
    assert "left a tombstone" in (await run(None, *redact, "--tombstone")).out
    unchosen = await run(None, *redact)
    assert (unchosen.code != 0, "--no-tombstone" in unchosen.err) == (True, True)
    assert (await client.read_last("chats", b"a.a")).value is None
    assert (await run(None, *redact, "--no-tombstone")).code == 0
    assert await client.read_last("chats", b"a.a") is None


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("consume a --exact-key k -g group", "cannot be combined with --group"),
        ("tail a --exact-key k -p 0", "cannot be combined with --partition"),
        ("consume a b --exact-key k", "reads one topic"),
        ("consume a --exact-key k -o 5", "expected start, end, -N or @TIME"),
        ("consume a --exact-key k -o :5", "expected start, end, -N or @TIME"),
        ("redact a --yes", "specify PARTITION and OFFSET, or --key"),
        ("redact a 0 --yes", "specify PARTITION and OFFSET, or --key"),
        ("redact a 0 1 --key k --yes", "cannot be combined"),
        ("redact a 0 1 --tombstone --yes", "require --key"),
        ("redact a --key= --yes", "is a shell variable unset"),
    ],
)
def test_an_unclear_command_is_refused(command, message, capsys):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        assert message in usage_error(
            ("-s", f"127.0.0.1:{unused.getsockname()[1]}", *command.split()), capsys
        )
