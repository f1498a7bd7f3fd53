"""Numbers out of range and closed pipes: an error at once, without a traceback or a hang."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.errors import InvalidRequest, UnknownOption
from quorumlog.command import main as main_module
from quorumlog.command.produce.line_formats import InputFormat
from quorumlog.command.shell.connection import profile_of
from quorumlog.command.shell.parser import Options
from quorumlog.command.shell.profile_file import load_profiles, save_profiles
from quorumlog.command.shell.profiles import Profiles
from tests.support.client.clusters import RealCluster
from tests.support.command.running import COMMAND, run, start, usage_error
from tests.support.waiting import UNIT_S

HUGE = 10**23


@pytest.mark.long
async def test_a_line_with_a_time_out_of_range_is_skipped(cluster: RealCluster) -> None:
    lines = f"{HUGE} a\n17 b\n".encode()
    produced = await run(cluster, "produce", "one", "-f", "%T %v", stdin=lines)
    assert produced.code == 1
    assert f"line 1: skipped: %T: expected at most 4611686018427387903, got {HUGE}" in produced.err
    assert "1 record acknowledged" in produced.err


def test_a_number_with_thousands_of_digits_is_refused() -> None:
    with pytest.raises(ValueError, match="%T: expected at most"):
        InputFormat("%T %v").parse(b"9" * 10_000 + b" v")
    assert InputFormat("%T %v").parse(b"0017 v").timestamp_ms == 17


async def test_the_library_refuses_a_time_that_no_batch_can_hold(cluster: RealCluster) -> None:
    servers = ",".join(node.address for node in cluster.nodes.values())
    async with AsyncClient(servers) as client, client.producer() as producer:
        for stamp in (HUGE, -HUGE, 1 << 62):
            with pytest.raises(InvalidRequest, match="timestamp_ms: expected "):
                await producer.send("one", b"v", timestamp_ms=stamp)
            with pytest.raises(InvalidRequest, match="timestamp_ms: expected "):
                await producer.send_many("one", [b"v"], timestamp_ms=stamp)
        first = producer.submit("one", b"v", timestamp_ms=-(1 << 62))
        second = producer.submit("one", b"v", timestamp_ms=(1 << 62) - 1)
        for delivery in (await first, await second):
            await delivery


@pytest.mark.long
async def test_produce_ends_when_the_reader_of_its_acknowledgements_does(cluster: RealCluster) -> None:
    process = await start(cluster, "produce", "one", "-k", "x", "-o", "wide")
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write(b"line\n" * 50_000)
    process.stdin.close()
    async with asyncio.timeout(30 * UNIT_S):
        await process.stdout.readline()
        process.stdout._transport.close()  # type: ignore[attr-defined]
        assert await process.wait() == 0


@pytest.mark.parametrize(
    "arguments",
    [
        ("produce", "b", "-T", str(HUGE)),
        ("produce", "b", "--delivery-timeout", "nan"),
        ("produce", "b", "--delivery-timeout", "inf"),
        ("produce", "b", "--delivery-timeout=-1"),
        ("topic", "create", "x", "-p", "-1"),
        ("topic", "create", "x", "-p", "99999999999999"),
        ("cluster", "add", "n4", "a:1", "--timeout", "nan"),
        ("verify", "--rate", "nan"),
        ("verify", "--rate", "inf"),
    ],
)
def test_a_number_out_of_range_is_a_usage_error(
    arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    assert "expected " in usage_error(arguments, capsys)


async def shell(line: str) -> tuple[int, str]:
    """Run a line in a shell, with the command in $Q; return the exit code and stderr."""
    environment = {key: value for key, value in os.environ.items() if not key.startswith("QUORUMLOG_")}
    environment |= {"XDG_CONFIG_HOME": "/nonexistent", "Q": " ".join(COMMAND)}
    process = await asyncio.create_subprocess_exec(
        "/bin/sh", "-c", line, stderr=asyncio.subprocess.PIPE, env=environment
    )
    async with asyncio.timeout(30 * UNIT_S):
        _, err = await process.communicate()
    assert process.returncode is not None
    return process.returncode, err.decode()


@pytest.mark.sample(8)
@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("$Q topic delete zz <&-", 2, "needs --yes"),
        ("$Q version >&-", 0, ""),
        ("$Q version <&- >&- 2>&-", 0, ""),
        ("$Q -s 127.0.0.1:1 topic ls <&- >&-", 1, "error: "),
        ("$Q __complete", 0, ""),
        ("$Q __complete bash", 0, ""),
        (
            r"""$Q produce b -H "$(printf '\377'):v" -s 127.0.0.1:1 </dev/null""",
            2,
            "error: expected arguments in UTF-8",
        ),
        ("$Q consume b -o @2025-01-31:99999999d", 2, "is beyond the year 9999"),
    ],
)
async def test_mistakes_in_the_shell_give_no_traceback(line: str, code: int, message: str) -> None:
    ended, err = await shell(line)
    assert "Traceback" not in err
    assert ended == code, err
    assert message in err


def test_a_command_that_is_interrupted_before_it_runs_prints_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted() -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(main_module, "build_parser", interrupted)
    assert main_module.main(["topic", "ls"]) == 130


def test_without_a_home_there_are_no_profiles(monkeypatch: pytest.MonkeyPatch) -> None:
    def homeless(path: Path) -> Path:
        raise RuntimeError("Could not determine home directory.")

    monkeypatch.setattr(Path, "expanduser", homeless)
    assert load_profiles() == Profiles()
    with pytest.raises(UnknownOption, match="set XDG_CONFIG_HOME"):
        save_profiles(Profiles())


def test_a_missing_profile_in_use_is_reported_with_advice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("QUORUMLOG_PROFILE", raising=False)
    save_profiles(Profiles({}, "gone"))
    with pytest.raises(UnknownOption, match=r"'gone' is in use according to .*, but does not exist") as error:
        profile_of(Options())
    assert "quorumlog profile use --none" in str(error.value.hint)
