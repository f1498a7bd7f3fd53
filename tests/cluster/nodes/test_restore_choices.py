"""A restore never guesses a cluster, and never loses records without saying so in its exit code."""

import json
from dataclasses import replace

import pytest

import quorumlog
from quorumlog.backup.catalogue import find_backup, index_name
from quorumlog.backup.index import BackupFile
from quorumlog.backup.target import DirectoryTarget
from quorumlog.command.main import main
from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.proto.kafka.stored_configs import has_endless_retention
from quorumlog.storage.format import new_archive_sum
from quorumlog.testing.cluster import LocalCluster


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("running"), 1) as cluster:
        yield cluster


@pytest.fixture
def cli(capsys):
    def run(*words):
        code = main(list(map(str, words)))
        return code, "".join(capsys.readouterr())

    return run


@pytest.fixture
def backups(tmp_path):
    return tmp_path / "backups"


def back_up_another_log(cli, backups, topic, settings=(), **limits):
    """Back up a new log with one record, and return the id of the backup."""
    with quorumlog.open(path := backups.with_name("other")) as log:
        for name, value in dict(settings).items():
            log.set_setting(name, value)
        log.create_topic(topic, **limits)
        log.append(topic, b"other")
    return json.loads(cli("backup", "create", backups, "--data", path, "-ojson")[1])["id"]


def values(client, topic):
    with client.consumer(topic, end="latest") as consumer:
        return [each.value for each in consumer]


def test_a_topic_comes_from_the_running_cluster_unless_an_id_is_given(running, cli, backups, tmp_path):
    client, topic, servers = running.client(), running.topic(), ("-s", running.servers)
    client.append(topic, b"own")
    assert cli("backup", "create", backups, *servers)[0] == 0
    other = back_up_another_log(cli, backups, topic)
    assert cli("restore", backups, "--topic", topic, "--as", "own", *servers)[0] == 0
    assert cli("restore", backups, "--topic", topic, "--as", "other", "--id", other, *servers)[0] == 0
    assert (values(client, "own"), values(client, "other")) == ([b"own"], [b"other"])
    assert cli("backup", "verify", backups)[1].count("verified") == 2

    code, said = cli("restore", backups, "--to", tmp_path / "new")
    assert (code, "several clusters" in said, f"--id {other}" in said) == (1, True, True)
    own = json.loads(cli("backup", "ls", backups, "-ojson")[1])[0]["cluster_id"]
    assert own in cli("backup", "ls", backups)[1]
    assert cli("restore", backups, "--to", tmp_path / "new", "--id", own)[0] == 0
    for place in (tmp_path / "new", f"backup:{backups}@{own}"):
        with quorumlog.open(place) as log:
            assert values(log, topic) == [b"own"]

    assert cli("backup", "prune", backups, "--keep-last", 1, "--retire", own)[0] == 0
    code, said = cli("restore", backups, "--topic", topic, "--as", "guessed", *servers)
    assert (code, "no backup of the running cluster" in said, f"--id {other}" in said) == (1, True, True)


def age(backups, by_ms):
    """Lower the age limits in the only backup's snapshot, as if time had passed."""

    def lower(state):
        for limit in state.log_limits:
            limit.value -= by_ms
        for topic in state.topics:
            if topic.settings.retention_ms:
                topic.settings.retention_ms -= by_ms

    change_snapshot(backups, lower)


def change_snapshot(backups, change):
    target = DirectoryTarget(backups)
    backup = find_backup(target, "")
    change(state := StateSnapshot.FromString(target.read(backup.state.name)))
    content, sum_ = state.SerializeToString(), new_archive_sum()
    sum_.update(content)
    file = BackupFile(int.from_bytes(sum_.digest(), "little"), "state", len(content))
    target.write(file.name, content)
    target.write(index_name(backup.id), replace(backup, state=file).to_json())


@pytest.mark.parametrize("limit", [{"retention": "1h"}, {"settings": {"log.retention_age": "1h"}}])
def test_a_restore_of_expired_records_waits_for_a_choice(cli, backups, tmp_path, limit):
    back_up_another_log(cli, backups, "orders", **limit)
    assert cli("restore", backups, "--to", tmp_path / "in-time")[0] == 0
    age(backups, 3_600_000 - 1)
    code, said = cli("restore", backups, "--to", tmp_path / "new")
    assert (code, "--keep-all" in said, "--allow-expiry" in said) == (1, True, True)
    assert not (tmp_path / "new").exists()
    assert cli("restore", backups, "--to", tmp_path / "new", "--keep-all")[0] == 0
    assert cli("restore", backups, "--to", tmp_path / "expiring", "--allow-expiry")[0] == 0


def test_a_topic_that_is_kept_forever_needs_no_choice_and_stays_so(running, cli, backups, tmp_path):
    backup_id = back_up_another_log(
        cli, backups, "kept", {"log.retention_age": "1h"}, config={"retention.ms": -1}
    )
    age(backups, 3_600_000 - 1)
    assert cli("restore", backups, "--to", tmp_path / "new")[0] == 0
    assert cli("restore", backups, "--topic", "kept", "--id", backup_id, "-s", running.servers)[0] == 0
    assert cli("backup", "create", tmp_path / "again", "-s", running.servers)[0] == 0
    target = DirectoryTarget(tmp_path / "again")
    state = StateSnapshot.FromString(target.read(find_backup(target, "").state.name))
    assert [has_endless_retention(x.settings.kafka_configs) for x in state.topics if x.name == "kept"] == [
        True
    ]


def test_a_topic_that_fits_its_limit_only_compressed_waits_for_a_choice(running, cli, backups):
    client, servers = running.client(), ("-s", running.servers)
    client.create_topic("small", retention_bytes="100KiB", retention="1h")
    with client.producer(compression_type="zstd") as producer:
        producer.send_many("small", [bytes(10_000)] * 50)
    assert cli("backup", "create", backups, *servers)[0] == 0
    restore = "restore", backups, "--topic", "small", *servers, "--as"
    code, said = cli(*restore, "whole")
    assert (code, "retention_bytes" in said, "--keep-all" in said) == (1, True, True)
    assert cli(*restore, "whole", "--keep-all")[0] == cli(*restore, "limited", "--allow-expiry")[0] == 0
    whole, limited = map(client.describe_topic, ("whole", "limited"))
    assert (whole.records, whole.retention_bytes, whole.retention_ms) == (50, 0, 3_600_000)
    assert limited.retention_bytes == 100 << 10


def test_a_restore_with_a_gap_exits_with_1_unless_the_loss_is_accepted(running, cli, backups, tmp_path):
    def lose_two_records(state):
        (topic,) = state.topics
        topic.partitions[0].next_offset = 3
        state.lost.add(topic_id=topic.topic_id, first=1, end=3)

    backup_id = back_up_another_log(cli, backups, "orders")
    change_snapshot(backups, lose_two_records)
    for name, flags, expected in [("refused", (), 1), ("accepted", ("--accept-loss",), 0)]:
        for what in [("--to", tmp_path / name), ("--topic", "orders", "--as", name, "-s", running.servers)]:
            code, said = cli("restore", backups, "--id", backup_id, *what, *flags)
            assert (code, "offsets 1 to 2 of orders/0" in said) == (expected, True)
