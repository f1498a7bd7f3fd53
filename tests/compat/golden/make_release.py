"""Makes the fixtures in the folders of the releases, each with the code of its release.

    python -m tests.compat.golden.make_release [PATTERN ...]

A pattern such as `0.8.0/*` selects fixtures, which are replaced. Without one, the missing fixtures are made.
That needs the git history, a C compiler and SeaweedFS.

A fixture holds a folder for each node (`n1`), or `data` for an embedded log. Ids, times and ports differ
between runs, but the tests expect the same content. That is what the programs in tests/compat/previous write,
unless the function below says otherwise.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from fnmatch import fnmatch
from functools import partial
from pathlib import Path
from subprocess import Popen

from quorumlog.proto.features import Feature
from tests.compat.golden import HERE, make_states
from tests.compat.previous import RELEASES, records, shop
from tests.compat.previous.build import Build, released_build
from tests.support.keys import write_keys
from tests.support.nodes import NodeCluster
from tests.support.object_store import Seaweed
from tests.support.releases import CLI
from tests.support.shim import Shim
from tests.support.waiting import eventually

SETTINGS = {
    "log.segment_entries": 8,
    "log.segment_bytes": "128KiB",
}  # so there are sealed segments and snapshots
CENTURY_NS = 36_500 * 86_400 * 10**9

# Runs its last argument with a client. It then keeps the log open until its stdin is closed.
PROGRAM = """
import json, os, runpy, sys, time, quorumlog, quorumlog.client
os.setpgrp()  # so that a crash also ends the child processes of an embedded log
target, settings, code = sys.argv[1:]
if target.startswith("/"):
    opened = quorumlog.open(target, settings=json.loads(settings))
else:
    opened = quorumlog.client.Client(target.split(","), connect_timeout_ms=60_000)
with opened as client:
    exec(code)
    print("done")
    sys.stdin.read()
"""
# Prints the offset and value of each acknowledged record, while up to 20 later ones are in flight.
LOAD = """
client.create_topic("load")
producer, pending = client.producer(), []
for number in range(100_000):
    pending.append((number, producer.submit("load", b"%d" % number)))
    time.sleep(0.0005)
    if len(pending) > 20:
        number, record = pending.pop(0)
        print(record.result().offset, number)
"""
LOST_GAP = """
from quorumlog.node.service.cleaner import cleaner
from quorumlog.raft.upkeep.retention import Retention
cleaner.PAUSE_S = 0.2
if keeps_segment:  # as if the process stopped just before the deletion
    Retention._follow = lambda self: None
with client.producer() as producer:
    client.create_topic("orders")
    producer.send("orders", b"coffee")
    client.redact("orders", 0, 0)
    group = client._client._node._parts.raft_group
    while (
        group.machine.redactions.topics
        or any(each.files for each in list(group.machine.archives.topics.values()))
        or (group.log.bases[0] == 1 and not keeps_segment)
    ):
        time.sleep(0.1)
    producer.send("orders", b"tea")
"""
KEY_GUARDS = """
client.create_topic("stock", key_guards=True)
for key in (b"tea", b"coffee"):
    client.append("stock", b"10", key=key)
for value in (b"9", b"refused"):  # the first passes the write of another key, and makes the second fail
    try:
        with client.transaction() as transaction:
            transaction.expect_unchanged("stock", key=b"tea", offset=1)
            transaction.send("stock", value, key=b"tea")
    except quorumlog.GuardFailed:
        assert value == b"refused"
client.append("stock", b"8", key=b"coffee")
"""
# Its job is still delayed in the fixture, and due in every test.
SHOP = f"runpy.run_path({shop.__file__!r})['fill'](client, delay='1m')"
SEND = "with client.producer() as producer:\n    for topic in {0!r}:\n        producer.send(topic, {1!r})"


def embedded(build: Build, out: Path) -> None:
    """A closed embedded log with several segments, snapshots and archive files."""
    with _filled(build, str(out / "data"), out / "data") as writer:
        writer.communicate()


def embedded_crashed(build: Build, out: Path) -> None:
    """The same, killed while it wrote to the topic `load`. acknowledged.json has its offsets and values."""
    embedded(build, out)
    with _started(build, str(out / "data"), LOAD) as writer:
        _kill_under_load(writer, partial(os.killpg, writer.pid, signal.SIGKILL), out)


def tiered(build: Build, out: Path) -> None:
    """An embedded log with Kafka transactions, and with stubs whose objects are in the folder `bucket`."""
    embedded(build, out)
    with tempfile.TemporaryDirectory() as name, Seaweed(Path(name)) as store, store.in_environment():
        bucket = store.new_bucket()
        with_tests = replace(build, path=(*build.path, build.source))
        with_tests.python("-m", "tests.compat.golden.make_tiered", str(out / "data"), f"s3://{bucket}")
        for key, _ in store.versions(bucket):
            file = out / "bucket" / key
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(store.client.get_object(Bucket=bucket, Key=key)["Body"].read())


def node(build: Build, out: Path, count: int = 1) -> None:
    """The directories of nodes that were stopped."""
    with _nodes(build, out, count) as nodes:
        _fill(build, nodes)


def crashed(build: Build, out: Path) -> None:
    """A node that was killed while it wrote to the topic `load`, as in `embedded_crashed`."""
    with _nodes(build, out) as nodes:
        _fill(build, nodes)
        with _started(build, nodes["n1"].client_address, LOAD) as writer:
            _kill_under_load(writer, nodes.kill_all, out)


def backup(build: Build, out: Path) -> None:
    """The folder `backups`, with the backup of a running node."""
    with tempfile.TemporaryDirectory() as name, _nodes(build, Path(name)) as nodes:
        _fill(build, nodes)
        build.python(*CLI, "backup", "create", str(out / "backups"), "-s", nodes["n1"].client_address)


def grown(build: Build, out: Path) -> None:
    """Two nodes, of which n2 has joined later."""
    with _nodes(build, out) as nodes:
        _fill(build, nodes)
        _add_follower(build, nodes)


def size_limit(build: Build, out: Path) -> None:
    """Three nodes with the records 0 to 199 in `events`, and a cluster-wide log.retention_bytes.

    The limit has room for all `.log` files and some more entries, but not for the indexes and snapshots.
    """
    with _nodes(build, out, 3) as nodes:
        sends = (SEND.format(["events"], b"%d" % number) for number in range(200))
        _run(build, nodes, "client.create_topic('events', 1)", "client.create_topic('wide', 200)", *sends)
        sizes = {file: file.stat().st_size for file in sorted((nodes["n1"].data / "group-0/log").iterdir())}
        *sealed, _ = (size for file, size in sizes.items() if file.suffix == ".log")
        derived = sum(size for file, size in sizes.items() if file.suffix != ".log")
        _run(build, nodes, f"client.set_setting('log.retention_bytes', '{sum(sealed) + derived // 2}')")


def reserved_names(build: Build, out: Path) -> None:
    """An embedded log with a record in each of two topics whose names were reserved later."""
    names = ["_audit", "_later.7"]
    code = f"for name in {names}: client.create_topic(name)\n{SEND.format(names, b'old')}"
    with _started(build, str(out / "data"), code) as writer:
        _finish(writer)


def lost_gap(build: Build, out: Path, *, keeps_segment: bool) -> None:
    """An embedded log that dropped the archive file of `orders` when its only record was redacted.

    It also ended the redaction up to a second before it deleted the segment with the record.
    """
    with _started(build, str(out / "data"), f"keeps_segment = {keeps_segment}\n{LOST_GAP}", {}) as writer:
        _finish(writer)


def hidden_jobs(build: Build, out: Path) -> None:
    """An embedded log with the jobs of make_hidden_jobs.py, and its backup in the folder `backups`."""
    build.python(str(HERE / "make_hidden_jobs.py"), str(out / "data"))
    build.python(*CLI, "backup", "create", str(out / "backups"), "--data", str(out / "data"))


def key_guards(build: Build, out: Path) -> None:
    """An embedded log with KEY_GUARDS. It was killed, so a replay must decide each guard again."""
    with _started(build, str(out / "data"), KEY_GUARDS, {"log.segment_bytes": "128KiB"}) as writer:
        assert writer.stdout.readline() == "done\n"
        os.killpg(writer.pid, signal.SIGKILL)


def encrypted(build: Build, out: Path) -> None:
    """A closed embedded log with only the shop's data, encrypted with the key in the file `keys`."""
    settings = {**SETTINGS, "encryption.key_file": write_keys(out / "keys", bytes(range(32)))}
    with _started(build, str(out / "data"), SHOP, settings) as writer:
        assert writer.stdout.readline() == "done\n"
        eventually(lambda: list(out.rglob("*.data")), "there is an archive file", 90)
        writer.communicate()


def time_ahead(build: Build, out: Path) -> None:
    """A node with two records in `events` and in `short`. It wrote the second ones a century ahead."""
    with _nodes(build, out, starts=False) as nodes:
        shim, topics = Shim(nodes["n1"]), ["events", "short"]
        nodes.start()
        creations = "client.create_topic('events')", "client.create_topic('short', retention='1s')"
        _run(build, nodes, *creations, SEND.format(topics, b"before"))
        shim.clock_ns = CENTURY_NS
        _run(build, nodes, SEND.format(topics, b"ahead"))


def restored(build: Build, out: Path) -> None:
    """A node that this release has restored from its fixture `backup`, and never started."""
    with tempfile.TemporaryDirectory() as name:
        backup(build, Path(name))
        build.python(*CLI, "restore", f"{name}/backups", "--to", str(out / "n1"), "--node-id", "n1")


def without_id(build: Build, out: Path, *, has_follower: bool) -> None:
    """A cluster of the first release, whose log no longer has the entry from which its id is derived.

    The snapshots of n1 lack the id. A follower, n2, has derived it by replay. There are no topics.
    """
    first = released_build("0.1.0")
    with _nodes(first, out) as nodes:
        _fill(first, nodes)
        nodes.stop()
        nodes["n1"].environment.update(build.environment)
        nodes.start()
        _run(build, nodes, "client.upgrade(3)")  # the last level without an id
        if has_follower:
            _add_follower(build, nodes)
        deletion = "for topic in client.list_topics(): client.delete_topic(topic.name)"
        _run(build, nodes, deletion, "client.set_setting('log.retention_age', '1s')")
        eventually(lambda: nodes.status("n1").log_start > 1, "the first membership entry is deleted", 90)
        _run(build, nodes, "client.set_setting('log.retention_age', 'none')")


def states(build: Build, out: Path) -> None:
    """Entries of the release's own level, and the state after each.

    From level 7 also entries across upgrades, and of a cluster with more groups than level 3 allowed.
    """
    make_states.make(build, out / "own-level.json", [build.level])
    if Feature.UNREAD_GAPS.is_in(build.level):
        make_states.make(build, out / "many-groups.json", [build.level], level_3_groups=4)
        for level in (2, 3, 5):
            make_states.make(build, out / f"from-level-{level}.json", [level, build.level])


@contextmanager
def _nodes(build: Build, out: Path, count: int = 1, *, starts: bool = True) -> Iterator[NodeCluster]:
    """Run nodes of a release. Then stop them, and move their directories to `out`."""
    with tempfile.TemporaryDirectory() as name, NodeCluster(Path(name), count) as nodes:
        _configure(build, nodes)
        if starts:
            nodes.start()
        yield nodes
        if nodes.running:
            nodes.wait_until_applied(nodes.status(nodes.wait_for_leader()).log_end)
            nodes.stop()
        for each in nodes:
            shutil.move(each.data, out / each.node_id)


def _configure(build: Build, nodes: NodeCluster) -> None:
    peers = [f"{each.node_id}={each.peer_address}" for each in nodes]
    for each in nodes:
        each.addresses = replace(each.addresses, wire="")  # the first release has no such port
        each.configure({"cluster": "test", "peers": peers, **SETTINGS})
        each.environment.update(build.environment)


def _add_follower(build: Build, nodes: NodeCluster) -> None:
    other = nodes.another("n2")
    _configure(build, nodes)
    nodes.start("n2")
    _run(build, nodes, f"client.add_member('n2', '{other.peer_address}')")


@contextmanager
def _started(
    build: Build, target: str, code: str, settings: Mapping[str, object] = SETTINGS
) -> Iterator[Popen[str]]:
    with build.running("-c", PROGRAM, target, json.dumps(settings), code) as process:
        yield process


def _finish(process: Popen[str]) -> None:
    assert process.communicate()[0] == "done\n"
    assert process.returncode == 0


def _run(build: Build, nodes: NodeCluster, *lines: str) -> None:
    with _started(build, ",".join(nodes.bootstrap_servers), "\n".join(lines)) as process:
        _finish(process)


@contextmanager
def _filled(build: Build, target: str, data: Path) -> Iterator[Popen[str]]:
    has_shop = Feature.GROUPS.is_in(build.level)
    code = f"runpy.run_path({records.__file__!r})['fill'](client)\n"
    if has_shop:
        code += SHOP
    with _started(build, target, code) as writer:
        assert writer.stdout.readline() == "done\n"
        if has_shop:
            eventually(lambda: list(data.rglob("*.data")), "there is an archive file", 90)
        eventually(lambda: list(data.rglob("*.state")), "there is a snapshot")
        assert len(list(data.rglob("*.log"))) > 1
        yield writer


def _fill(build: Build, nodes: NodeCluster) -> None:
    with _filled(build, ",".join(nodes.bootstrap_servers), nodes["n1"].data) as writer:
        writer.communicate()


def _kill_under_load(writer: Popen[str], kill: Callable[[], None], out: Path) -> None:
    lines = [writer.stdout.readline() for _ in range(100)]
    kill()
    writer.kill()
    acknowledged = [line.split() for line in (*lines, *writer.stdout) if line.endswith("\n")]
    assert len(acknowledged) >= 100
    (out / "acknowledged.json").write_text(json.dumps(dict(acknowledged)))


# The releases that make a full set of fixtures: one for each feature level, and every future one.
VERSIONS = [each for each in RELEASES if each not in ("0.6.0", "0.7.0")]

FIXTURES: dict[str, Callable[[Build, Path], None]] = {
    **{f"{version}/node": node for version in VERSIONS},
    **{f"{version}/crashed": crashed for version in VERSIONS},
    **{f"{version}/embedded": embedded for version in VERSIONS},
    **{f"{version}/embedded-crashed": embedded_crashed for version in VERSIONS},
    **{f"{version}/states": states for version in VERSIONS},
    **{f"{version}/backup": backup for version in VERSIONS[1:]},
    **{f"{version}/tiered": tiered for version in (*VERSIONS[3:], "0.6.0")},
    "0.1.0/cluster": partial(node, count=3),
    "0.1.0/grown": grown,
    "0.1.0/reserved-names": reserved_names,
    "0.1.1/lost-gap": partial(lost_gap, keeps_segment=False),
    "0.1.1/lost-gap-with-segment": partial(lost_gap, keeps_segment=True),
    "0.1.1/time-ahead": time_ahead,
    "0.2.0/size-limit": size_limit,
    "0.4.0/restored": restored,
    "0.8.0/hidden-jobs": hidden_jobs,
    **{f"{version}/key-guards": key_guards for version in ("0.8.0", "0.9.0")},
    **{f"{version}/encrypted": encrypted for version in VERSIONS[VERSIONS.index("0.8.0") :]},
    "0.8.0/without-id": partial(without_id, has_follower=False),
    "0.8.0/id-at-follower": partial(without_id, has_follower=True),
}


def _anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = member.mtime = 0
    member.uname = member.gname = ""
    return member


def make(fixture: str) -> None:
    file = HERE / f"{fixture}.tar.gz"
    file.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as name:
        FIXTURES[fixture](released_build(file.parent.name), Path(name))
        with tarfile.open(file, "w:gz") as packed:
            for each in sorted(Path(name).iterdir()):
                packed.add(each, each.name, filter=_anonymous)
    print(f"{fixture}: {file.stat().st_size} bytes", flush=True)


if __name__ == "__main__":
    for each in FIXTURES:
        is_missing = not (HERE / f"{each}.tar.gz").exists()
        if any(fnmatch(each, pattern) for pattern in sys.argv[1:]) if sys.argv[1:] else is_missing:
            make(each)
