"""The command as users see it: stdout, stderr and the exit code."""

from __future__ import annotations

import asyncio
import os
import pty
import signal
import sys
from pathlib import Path

import grpc
import pytest
import yaml

from quorumlog.local.addresses import free_ports
from quorumlog.proto.entry_pb2 import Member
from tests.support.client.clusters import RealCluster
from tests.support.command.running import read_terminal, run, start, usage_error
from tests.support.fake_node import FakeCluster, Refused
from tests.support.waiting import UNIT_S, until


@pytest.mark.sample(2)
async def test_topics(cluster: RealCluster) -> None:
    assert (
        await run(cluster, "topic", "create", "new", "-p", "2")
    ).out == "created topic new (partitions=2)\n"
    again = await run(cluster, "topic", "create", "new")
    assert (again.code, again.out) == (1, "")
    assert again.err.startswith("error: ")
    assert (await run(cluster, "topic", "create", "new", "--if-not-exists")).code == 0
    listed = (await run(cluster, "topic", "ls")).out.splitlines()
    assert [line.split()[0] for line in listed] == ["TOPIC", "new", "one", "t"]
    ((new, *_),) = (await run(cluster, "topic", "ls", "-o", "json")).json
    assert (new["name"], len(new["partitions"])) == ("new", 2)
    described = (await run(cluster, "topic", "describe", "new")).out.splitlines()
    assert described[1].split() == ["new", "0", "0", "0", "0"]
    asked = await run(cluster, "topic", "delete", "new")
    assert asked.code == 2
    assert "--yes" in asked.err
    assert (await run(cluster, "topic", "delete", "-y", "new")).code == 0
    missing = await run(cluster, "topic", "describe", "new")
    assert missing.code == 1
    assert "hint: create it: quorumlog topic create new" in missing.err


@pytest.mark.sample(2)
async def test_consume_prints_the_lines_that_produce_sent(cluster: RealCluster) -> None:
    lines = b"first\n\n\xff\xfe\nlast"
    produced = await run(cluster, "produce", "one", stdin=lines)
    assert (produced.code, produced.out) == (0, "")
    assert "4 records acknowledged" in produced.err
    process = await start(cluster, "consume", "one", "-e")
    assert (await process.communicate())[0] == lines + b"\n"
    assert process.returncode == 0


@pytest.mark.long
async def test_keys_headers_and_acknowledgements(cluster: RealCluster) -> None:
    produced = await run(
        cluster, "produce", "one", "-K", "=", "-H", "h:v", "-Z", "-o", "json", stdin=b"k=v\nplain\nk="
    )
    assert [(ack["topic"], ack["offset"]) for ack in produced.json] == [("one", 0), ("one", 1), ("one", 2)]
    records = (await run(cluster, "consume", "one", "-e", "-J")).json
    assert [(record["key"], record["value"]) for record in records] == [
        ("k", "v"),
        (None, "plain"),
        ("k", None),
    ]
    assert records[0]["headers"] == [{"name": "h", "value": "v"}]


@pytest.mark.long
async def test_bytes_that_are_not_text_are_base64_in_json(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", "-k", "k", "--raw", stdin=b"\xff\xfe\n")
    (record,) = (await run(cluster, "consume", "one", "-e", "-J")).json
    assert record["value_base64"] == "//4="
    assert "value" not in record


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_where_to_start_and_when_to_stop(cluster: FakeCluster) -> None:
    await run(cluster, "produce", "one", stdin=b"".join(b"%d\n" % number for number in range(10)))
    for arguments, expected in [
        (("-o", "7", "-e"), ["7", "8", "9"]),
        (("-o", "-2", "-e"), ["8", "9"]),
        (("-o", "start", "-n", "2"), ["0", "1"]),
        (("-o", "end", "-e"), []),
        (("-o", "@2000-01-01", "-n", "1"), ["0"]),
        (("--from", "n3", "-n", "1"), ["0"]),
        (("-o", "end", "--timeout-ms", "10"), []),
        (("-n", "0"), []),
        (("-o", "2:4"), ["2", "3"]),
        (("-o", "+8:end"), ["8", "9"]),
        (("-o", ":end", "-e", "--max-messages", "1"), ["0"]),
        (("-o", "@2000-01-01:end"), [str(number) for number in range(10)]),
        (("-r", "-n", "2"), ["9", "8"]),
        (("-r", "-o", "3:5"), ["4", "3"]),
    ]:
        assert (await run(cluster, "consume", "one", *arguments)).out.split() == expected, arguments


@pytest.mark.sample(2)
async def test_a_line_that_is_too_long_is_reported_and_skipped(cluster: RealCluster) -> None:
    produced = await run(cluster, "produce", "one", stdin=b"a\n" + b"x" * (1 << 21) + b"\nb\n")
    assert produced.code == 1
    assert "line 2: skipped: the line has 2097152 bytes; a record may have at most 1048576\n" in produced.err
    assert (await run(cluster, "consume", "one", "-e")).out == "a\nb\n"


@pytest.mark.long
async def test_following_prints_at_once_and_ctrl_c_ends_it(cluster: RealCluster) -> None:
    consuming = await start(cluster, "consume", "one")
    producing = await start(cluster, "produce", "one")
    assert producing.stdin is not None
    assert consuming.stdout is not None
    for line in (b"one\n", b"two\n"):
        producing.stdin.write(line)
        async with asyncio.timeout(20 * UNIT_S):
            assert await consuming.stdout.readline() == line
    for process in (consuming, producing):
        process.send_signal(signal.SIGINT)
        _, err = await process.communicate()
        assert process.returncode == 130
        assert b"Traceback" not in err
    assert b"2 records acknowledged" in err


@pytest.mark.sample(4)
@pytest.mark.parametrize("options", [(), ("--key", "k")], ids=["values", "records"])
async def test_ctrl_c_counts_everything_that_was_acknowledged(
    cluster: RealCluster, options: tuple[str, ...], tmp_path: Path
) -> None:
    file = tmp_path / "lines"
    file.write_bytes(b"a line of some length\n" * 3_000_000)
    producing = await start(cluster, "produce", "one", "--file", str(file), "--no-progress", *options)
    async with asyncio.timeout(60 * UNIT_S):
        while cluster.partition("one", 0).next_offset < 20_000:  # noqa: ASYNC110 - it has no event of its own
            await asyncio.sleep(0.01)
        producing.send_signal(signal.SIGINT)
        _, err = await producing.communicate()
    assert producing.returncode == 130, err.decode()
    stored = cluster.partition("one", 0).next_offset
    assert stored < 3_000_000, "the test was too late"
    assert f"{stored:,} records acknowledged" in err.decode()
    assert "not acknowledged" not in err.decode()


@pytest.mark.long
async def test_records_are_printed_as_a_template_says(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", "-f", r"%k=%v|%T|%h\n", stdin=b"k=v|17|a=1,b=2\n=|18|\n")
    printed = await run(cluster, "consume", "one", "-e", "-f", r"%t/%p@%o %k=%v %K %V %T %h%h{<%k>}\n")
    assert printed.out == "one/0@0 k=v 1 1 17 a=1,b=2<a><b>\none/0@1 = 0 0 18 \n"
    described = (await run(cluster, "consume", "one", "-n", "1", "--meta-only")).json[0]
    assert isinstance(described, dict)
    assert described["value_size"] == 1
    assert "value" not in described


@pytest.mark.sample(2)
async def test_an_unknown_letter_is_reported_with_the_valid_ones(cluster: RealCluster) -> None:
    done = await run(cluster, "consume", "one", "-f", "%t %x")
    assert done.err.startswith(
        "error: --format: unknown placeholder %x; valid placeholders: %t topic, %p partition, %o offset, "
    )


@pytest.mark.long
async def test_tail_prints_the_last_ten_and_follows(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", stdin=b"".join(b"%d\n" % number for number in range(20)))
    assert (await run(cluster, "tail", "one", "-e")).out.split() == [str(number) for number in range(10, 20)]
    assert (await run(cluster, "tail", "one", "-e", "-n", "2")).out.split() == ["18", "19"]
    assert (await run(cluster, "tail", "one", "-e", "-n", "0")).out == ""
    tailing = await start(cluster, "tail", "one", "-n", "1")
    assert tailing.stdout is not None
    async with asyncio.timeout(20 * UNIT_S):
        assert await tailing.stdout.readline() == b"19\n"
        await run(cluster, "produce", "one", stdin=b"new\n")
        assert await tailing.stdout.readline() == b"new\n"
    tailing.send_signal(signal.SIGINT)
    assert (await tailing.communicate())[1] == b""
    assert tailing.returncode == 130


@pytest.mark.long
async def test_a_topic_that_does_not_exist_is_reported_with_advice(cluster: RealCluster) -> None:
    for command in ("consume", "tail", "produce"):
        done = await run(cluster, command, "nope")
        assert (done.code, done.out) == (1, "")
        assert done.err.startswith("error: ")
        assert "hint: create it: quorumlog topic create nope" in done.err


@pytest.mark.sample(2)
async def test_lines_that_do_not_match_are_reported_and_the_others_sent(cluster: RealCluster) -> None:
    lines = b"0 k a\nnonsense\n x b\n9 k c\n2 k d"
    produced = await run(cluster, "produce", "t", "-f", "%p %k %v", stdin=lines)
    assert produced.code == 1
    assert "line 2: skipped: the line does not match '%p %k %v'" in produced.err
    assert "line 4: skipped: t has partitions 0 to 2, got 9" in produced.err
    assert "3 records acknowledged" in produced.err
    assert "2 skipped" in produced.err
    records = (await run(cluster, "consume", "t", "-e", "-f", r"%p %v\n")).out.splitlines()
    assert {"0 a", "2 d"} <= set(records)
    assert len(records) == 3


@pytest.mark.sample(2)
@pytest.mark.fake_nodes
async def test_undelivered_records_are_reported(cluster: FakeCluster) -> None:
    process = await start(cluster, "produce", "one", "--delivery-timeout", "1", "-q", "-k", "key")
    assert process.stdin is not None
    assert process.stdout is not None
    cluster.leader = None
    async with asyncio.timeout(30 * UNIT_S):
        out, err = await process.communicate(b"a\nb\n")
    assert (process.returncode, out) == (1, b"")
    assert b"was not written, and is safe to retry" in err
    assert b"0 records acknowledged" in err
    assert b"2 not acknowledged" in err


@pytest.mark.sample(2)
@pytest.mark.fake_nodes
async def test_after_a_failure_the_rest_of_the_input_is_not_sent(cluster: FakeCluster) -> None:
    process = await start(cluster, "produce", "one", "--delivery-timeout", "1")
    assert process.stdin is not None
    assert process.stderr is not None
    cluster.leader = None
    process.stdin.write(b"lost\nsec")
    async with asyncio.timeout(30 * UNIT_S):
        assert b"was not written, and is safe to retry" in await process.stderr.readline()
        cluster.leader = "n1"
        _, err = await process.communicate(b"ond\nhalf a li")
    assert process.returncode == 1
    assert b"1 not acknowledged; stopped after line 2" in err
    assert (await run(cluster, "consume", "one", "-e")).out == "second\n"


@pytest.mark.long
async def test_acknowledgements_in_every_form(cluster: RealCluster) -> None:
    as_yaml = await run(cluster, "produce", "one", "-o", "yaml", stdin=b"a\nb\n")
    assert [ack["offset"] for ack in yaml.safe_load_all(as_yaml.out)] == [0, 1]
    wide = await run(cluster, "produce", "one", "-o", "wide", stdin=b"c\n")
    assert wide.out == "one/0 offset 2\n"


@pytest.mark.long
async def test_quiet_prints_only_problems(cluster: RealCluster) -> None:
    good = await run(cluster, "-q", "produce", "one", stdin=b"a\n")
    assert (good.code, good.err) == (0, "")
    bad = await run(cluster, "produce", "one", "-q", "-f", "%k=%v", stdin=b"a\nk=b\n")
    assert bad.code == 1
    assert bad.err.splitlines()[0] == "line 1: skipped: the line does not match '%k=%v'"
    assert "1 record acknowledged" in bad.err
    unknown = await run(cluster, "-q", "topic", "describe", "nope")
    assert unknown.err.startswith("error: ")
    assert "hint" not in unknown.err


@pytest.mark.sample(2)
async def test_verbose_logs_to_stderr(cluster: RealCluster) -> None:
    done = await run(cluster, "topic", "ls", "-v", "-o", "json")
    assert len(done.json) == 1
    assert "quorumlog.client: " in done.err
    assert "responded to ListTopics" in done.err


@pytest.mark.long
async def test_wide_has_more_columns(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", stdin=b"a\nb\n")
    listed = (await run(cluster, "topic", "ls", "-o", "wide")).out.splitlines()
    assert listed[0].endswith("TOPIC ID  OFFSETS")
    assert listed[1].endswith("  0:2")
    described = (await run(cluster, "topic", "describe", "one", "-o", "wide")).out.splitlines()
    assert described[0].endswith("NEWEST               TOPIC ID  CREATED")
    members = (await run(cluster, "cluster", "members", "-o", "wide")).out.splitlines()
    assert "CLIENT ADDRESS" in members[0]
    assert cluster.nodes["n1"].address in members[1]


@pytest.mark.sample(2)
async def test_deleting_several_topics_prints_a_stream_of_documents(cluster: RealCluster) -> None:
    deleted = await run(cluster, "topic", "delete", "one", "t", "--force", "-o", "yaml")
    assert list(yaml.safe_load_all(deleted.out)) == [{"deleted": "one"}, {"deleted": "t"}]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("consme", "one"), "unknown command 'consme'; did you mean consume?"),
        (("status",), "unknown command 'status': use quorumlog cluster status"),
        (("topic", "lss"), "unknown command 'lss'; did you mean ls?"),
        (("consume", "one", "--fomat", "json"), "unknown option --fomat; did you mean --format?"),
        (
            ("topic", "ls", "-o", "jsno"),
            "expected one of text, wide, json, pretty, yaml; got 'jsno'; did you mean json?",
        ),
        (("consume", "one", "--bootstrap-server", "a:1"), "unknown option --bootstrap-server: use -s\n"),
        (("topic", "create", "one", "-r", "3"), "-r: omit it"),
        (("topic", "create", "one", "--replication-factor", "3"), "--replication-factor: omit it"),
        (("topic", "consume", "one"), "quorumlog consume"),
        (("cluster", "info"), "quorumlog cluster status"),
        (("topic", "ls", "more"), "unexpected argument 'more'"),
        (("consume", "one", "-o", "-1h"), "--offset: for a time relative to now, write @-1h"),
        (("tail", "-f", "one"), "; -f means --format, and topics are followed by default"),
    ],
)
def test_a_usage_error_suggests_a_valid_call(
    arguments: tuple[str, ...], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert message in usage_error(arguments, capsys)


@pytest.mark.long
async def test_a_closed_pipe_is_not_a_failure(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", stdin=b"line\n" * 100_000)
    process = await start(cluster, "consume", "one", "-e")
    assert process.stdout is not None
    await process.stdout.readline()
    process.stdout._transport.close()  # type: ignore[attr-defined]
    assert process.stderr is not None
    assert await process.stderr.read() == b""
    assert await process.wait() == 0


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_the_state_of_the_cluster(cluster: FakeCluster) -> None:
    table = (await run(cluster, "cluster", "status")).out
    assert [line.split()[:2] for line in table.splitlines()[1:4]] == [
        ["n1", "leader"],
        ["n2", "follower"],
        ["n3", "follower"],
    ]
    assert "leader n1, term 1, sync always, 3 of 3 nodes reachable" in table
    assert "\x1b" not in table, "no colours without a terminal"
    wide = (await run(cluster, "cluster", "status", "-o", "wide")).out
    assert len(wide.splitlines()[0].split()) > len(table.splitlines()[0].split())
    (status,) = (await run(cluster, "cluster", "status", "-o", "json")).json
    assert status["leader_id"] == "n1"


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_the_state_of_a_cluster_without_a_leader_is_a_failure(cluster: FakeCluster) -> None:
    await cluster.nodes["n3"].stop()
    cluster.leader = None
    done = await run(cluster, "cluster", "status")
    assert done.code == 1
    assert done.out.splitlines()[3].split() == ["n3", "no", "answer", cluster.nodes["n3"].address]
    assert "leader none, term 1" in done.out
    assert "hint: writes fail until a majority of the nodes can reach each other" in done.err
    assert (await run(cluster, "cluster", "status", "-o", "json")).code == 1


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_members_and_leadership(cluster: FakeCluster) -> None:
    table = (await run(cluster, "cluster", "members")).out.splitlines()
    assert table[0].split() == ["NODE", "KIND", "PEER", "ADDRESS", "STATE", "LAG"]
    assert table[1].split() == ["n1", "voter", "n1:9651", "leader"]
    assert table[-1] == "3 voters: n1, n2, n3; leader n1"
    added = await run(cluster, "cluster", "add", "n4", "n4:9651")
    assert (added.code, added.out) == (0, "n4: added as a voter; 4 voters: n1, n2, n3, n4\n")
    asked = await run(cluster, "cluster", "remove", "n4")
    assert (asked.code, asked.out) == (2, "")
    assert "removing n4 needs --yes" in asked.err
    removed = await run(cluster, "cluster", "remove", "n4", "--yes", "-o", "json")
    assert [[member["node_id"] for member in members] for members in removed.json] == [["n1", "n2", "n3"]]  # type: ignore[attr-defined]
    assert "delete its data directory before you add it again" in removed.err
    again = await run(cluster, "cluster", "remove", "n4", "--yes")
    assert again.code == 1
    assert "hint: list the members with `quorumlog cluster members`" in again.err
    assert (await run(cluster, "cluster", "transfer", "n3")).out == "n3 is the leader\n"
    assert (await run(cluster, "cluster", "transfer")).out == "n2 is the leader\n"


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_whether_a_node_can_be_stopped_is_the_exit_code(cluster: FakeCluster) -> None:
    safe = await run(cluster, "cluster", "check-stop", "n1")
    assert (safe.code, safe.out) == (0, "n1: safe to stop: 2 of 3 keep up\n")
    unsafe = await run(cluster, "cluster", "check-stop", "n3", "-o", "json")
    assert (unsafe.code, unsafe.json) == (1, [{"node_id": "n3", "safe": False, "reason": "1 keeps up"}])
    cluster.leader = None
    leaderless = await run(cluster, "cluster", "check-stop", "n1")
    assert (leaderless.code, leaderless.out) == (1, "")


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_adding_shows_the_progress_of_the_learner(cluster: FakeCluster) -> None:
    cluster.members["n4"] = Member(node_id="n4", peer_address="n4:9651", learner=True)
    unknown = Refused("OUTCOME_UNKNOWN", grpc.StatusCode.DEADLINE_EXCEEDED)
    cluster.nodes["n1"].change_faults.extend([unknown] * 1000)
    waiting = await run(cluster, "cluster", "add", "n4", "n4:9651", "--timeout", "2")
    assert (waiting.code, waiting.out) == (1, "")
    assert (
        waiting.err.count(
            "n4: learner; the leader cannot reach it at n4:9651: check that the node is running"
        )
        == 1
    )
    assert "hint: n4 becomes a voter once it is running and has caught up" in waiting.err


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_reads_can_be_linearizable(cluster: FakeCluster) -> None:
    await run(cluster, "produce", "one", stdin=b"line\n")
    for node in cluster.nodes.values():
        node.replays = True
    linearizable = ("--consistency", "linearizable")
    assert (await run(cluster, "topic", "describe", "one")).code == 1
    assert (await run(cluster, "topic", "describe", "one", *linearizable)).code == 0
    assert (await run(cluster, "consume", "one", "-e", *linearizable)).out == "line\n"


@pytest.mark.long
async def test_a_node_that_does_not_answer_is_reported_with_cause_and_advice() -> None:
    (port,) = free_ports(1)
    done = await run(None, "-s", f"127.0.0.1:{port}", "topic", "ls")
    assert (done.code, done.out) == (1, "")
    assert f"tried 127.0.0.1:{port}: connection refused" in done.err
    assert "hint: nothing listens on the port" in done.err
    health = await run(None, "health", "-s", f"127.0.0.1:{port}")
    assert health.code == 1


@pytest.mark.parametrize(
    "arguments",
    [
        ("nonsense",),
        ("cluster", "add", "n4"),
        ("produce", "one", "-H"),
        ("verify", "--json=1"),
        ("consume", "one", "-o", "nowhere"),
        ("produce", "one", "-H", "no-colon"),
        ("-s", "a:b:c", "topic", "ls"),
        ("cluster", "check-stop", "--output", "json"),
        ("consume", "one", "--consistency", "strong"),
        ("local", "--input", "/no/such/file"),
        ("consume", "one", "-o", "3:1"),
        ("consume", "one", "-n", "-1"),
        ("consume", "one", "-f", "%x"),
        ("consume", "one", "-f", "%v", "--meta-only"),
        ("tail", "-f", "one"),
        ("produce", "one", "-f", "%k%v"),
        ("produce", "one", "-f", "%k %v", "-K", "="),
        ("produce", "one", "--acks", "1"),
        ("topic", "ls", "--profile", "none"),
    ],
)
def test_a_usage_error_exits_with_2(
    arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", "/nonexistent")
    assert usage_error(arguments, capsys).startswith("error: ")


@pytest.mark.parametrize("arguments", [(), ("topic",), ("consume",), ("cluster", "remove")], ids=" ".join)
def test_a_bare_command_shows_its_help(
    arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    """On stderr, with exit code 2, so that a script without its arguments fails."""
    assert usage_error(arguments, capsys).startswith(
        f"usage: {' '.join(('quorumlog', *arguments))} [options] "
    )


@pytest.mark.long
async def test_version_and_help() -> None:
    assert (await run(None, "version")).out.startswith("quorumlog ")
    assert set((await run(None, "version", "-o", "json")).json[0]) == {"quorumlog", "python"}
    assert (await run(None, "--version")).out == (await run(None, "version")).out
    assert (await run(None, "help", "topic", "ls")).out == (await run(None, "topic", "ls", "--help")).out
    for group in ("topic", "cluster", "produce", "consume", "local", "health", "serve"):
        assert (await run(None, group, "--help")).code == 0


async def test_health_loads_neither_asyncio_nor_the_client() -> None:
    script = (
        "import sys, quorumlog.command.main; quorumlog.command.main.build_parser(); "
        "print(*sorted({'asyncio', 'grpc', 'rich', 'google.protobuf'} & set(sys.modules)))"
    )
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", script, stdout=asyncio.subprocess.PIPE
    )
    assert (await process.communicate())[0].split() == []


@pytest.mark.long
async def test_the_input_may_be_a_file(cluster: RealCluster, tmp_path: Path) -> None:
    file = tmp_path / "lines"
    file.write_bytes(b"a\nb\n")
    assert (await run(cluster, "produce", "one", "-i", str(file))).code == 0
    assert (await run(cluster, "produce", "one", "-i", str(tmp_path / "none"))).code == 1
    assert (await run(cluster, "consume", "one", "-e")).out == "a\nb\n"


# Shared descriptors ---------------------------------------------------------------------------------


@pytest.mark.sample(2)
async def test_a_pause_of_a_non_blocking_input_is_not_its_end(cluster: RealCluster) -> None:
    """`(echo 1; sleep 1; echo 2) | quorumlog produce`, if another process has set O_NONBLOCK."""
    reading, writing = os.pipe()
    os.set_blocking(reading, False)
    process = await start(cluster, "produce", "one", stdin=reading)
    os.close(reading)
    for number in range(5):
        os.write(writing, b"%d\n" % number)
        async with asyncio.timeout(30 * UNIT_S):
            await until(lambda number=number: cluster.partition("one", 0).next_offset > number)
    os.close(writing)
    async with asyncio.timeout(30 * UNIT_S):
        _, err = await process.communicate()
    assert process.returncode == 0, err
    assert b"5 records acknowledged" in err


@pytest.mark.sample(4)
@pytest.mark.parametrize("unbuffered", ["", "1"])
async def test_a_non_blocking_pipe_gets_every_line(cluster: RealCluster, unbuffered: str) -> None:
    """A slow reader gets all data, even if a pipe cannot hold it at once."""
    lines = [b"%06d" % number + b"x" * 100 for number in range(20_000)]
    await run(cluster, "produce", "one", stdin=b"\n".join(lines) + b"\n")
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    more = {"PYTHONUNBUFFERED": unbuffered} if unbuffered else {}
    process = await start(cluster, "consume", "one", "-e", stdout=writing, more=more)
    os.close(writing)

    def read_slowly() -> bytes:
        with open(reading, "rb") as file:
            return file.read()

    async with asyncio.timeout(60 * UNIT_S):
        got = await asyncio.to_thread(read_slowly)
        _, err = await process.communicate()
    assert (process.returncode, err) == (0, b"")
    assert got.splitlines() == lines


@pytest.mark.long
async def test_a_consumer_without_records_ends_with_its_pipe(cluster: RealCluster) -> None:
    """`quorumlog consume t | head -1`, without a second record."""
    await run(cluster, "produce", "one", stdin=b"line\n")
    process = await start(cluster, "consume", "one")
    assert process.stdout is not None
    assert await process.stdout.readline() == b"line\n"
    process.stdout._transport.close()  # type: ignore[attr-defined]
    async with asyncio.timeout(30 * UNIT_S):
        assert await process.wait() == 0
    assert process.stderr is not None
    assert await process.stderr.read() == b""


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((), b"a\\x1b]0;title\\x07\tb\\x9b2J\\xff"),
        (("-f", "%v\n"), b"a\\x1b]0;title\\x07\tb\\x9b2J\\xff"),
        (("-J",), b"\\u001b]0;title"),
    ],
    ids=["text", "template", "json"],
)
async def test_a_terminal_gets_no_control_bytes_from_records(
    cluster: RealCluster, arguments: tuple[str, ...], expected: bytes
) -> None:
    value = b"a\x1b]0;title\x07\tb\xc2\x9b2J" + (b"" if "-J" in arguments else b"\xff")
    await run(cluster, "produce", "one", stdin=value + b"\n")
    ours, theirs = pty.openpty()
    process = await start(cluster, "consume", "one", "-e", *arguments, stdout=theirs)
    os.close(theirs)
    got = await asyncio.to_thread(read_terminal, ours)
    assert await process.wait() == 0
    assert expected in got
    assert b"\x1b" not in got
    piped = await start(cluster, "consume", "one", "-e", "-f", "%v")
    out, _ = await piped.communicate()
    assert out == value, "a pipe gets the original bytes"
