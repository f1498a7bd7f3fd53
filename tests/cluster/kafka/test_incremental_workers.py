"""confluent-kafka workers with `group.protocol=consumer` join, leave and are killed while the leader dies."""

import itertools
import subprocess
import sys
from contextlib import ExitStack

import pytest

from quorumlog import TopicPartition
from quorumlog.testing.kafka import KafkaCluster
from tests.cluster.kafka import incremental_worker
from tests.cluster.kafka.incremental_worker import GROUP, INPUT, OUTPUT
from tests.support.kafka.clients import TIMEOUT_S
from tests.support.waiting import UNIT_S, eventually

PARTITIONS = 6


def owners_in(journal):
    """Replay the journal, and return the owner of each partition. None may ever have two."""
    owners = {}
    for line in journal.read_text().splitlines():
        name, event, *partitions = line.split()
        if event == "takes":
            assert not owners.keys() & partitions, f"{line}, while {owners}"
            owners |= dict.fromkeys(partitions, name)
        else:
            assert event != "loses", "a failover must not fence a member"
            gone = owners if event == "dies" else partitions
            owners = {x: each for x, each in owners.items() if each != name or x not in gone}
    return owners


@pytest.mark.long
def test_no_partition_has_two_owners_and_each_result_is_written_once(tmp_path):
    journal, workers, numbers = tmp_path / "journal", {}, itertools.count()
    journal.touch()
    settings = {"kafka.group_session_timeout": f"{9 * UNIT_S:g}s"}
    with KafkaCluster(tmp_path / "cluster", 3, settings=settings) as cluster, ExitStack() as stack:
        client, sent = cluster.client(), []
        producer = stack.enter_context(client.producer())
        for topic in (INPUT, OUTPUT):
            client.create_topic(topic, PARTITIONS)

        client.commit_offsets(GROUP, {TopicPartition(INPUT, 0): 0})  # creates the group

        def start(name):
            command = sys.executable, "-P", incremental_worker.__file__, name, cluster.bootstrap_servers
            workers[name] = stack.enter_context(subprocess.Popen([*command, journal]))
            stack.callback(workers[name].kill)

        def feed():
            for partition in range(PARTITIONS):
                sent.append((partition, b"%d" % next(numbers)))
                producer.send(INPUT, sent[-1][1], partition=partition)

        def committed():
            return sum(
                x.offset or 0 for x in client.describe_group(GROUP, consistency="linearizable").partitions
            )

        def until_balanced(*names):
            def is_balanced():
                if len(sent) - committed() < 10 * PARTITIONS:  # the workers are busy, and can catch up
                    feed()
                assert all(workers[name].poll() is None for name in names)
                return sorted(owners_in(journal).values()) == sorted(names * (PARTITIONS // len(names)))

            eventually(is_balanced, f"{names} share the partitions", 60)

        def fail_over():
            cluster.kill(leader := cluster.wait_leader())
            feed()
            cluster.start(leader)

        start("a")
        until_balanced("a")
        start("b"), start("c"), fail_over()
        until_balanced("a", "b", "c")
        workers["a"].terminate(), fail_over()
        assert workers["a"].wait(TIMEOUT_S) == 0
        until_balanced("b", "c")
        workers["b"].kill(), workers["b"].wait()
        with journal.open("a") as file:
            file.write("b dies\n")
        start("d"), fail_over()
        until_balanced("c", "d")
        changes = journal.read_text()
        fail_over()

        eventually(lambda: committed() == len(sent), "all input is committed", 60)
        assert journal.read_text() == changes, "a failover alone causes no rebalance"
        with client.consumer(OUTPUT, start="earliest", end="latest", consistency="linearizable") as consumer:
            results = [(record.partition, record.value) for record in consumer]
        assert sorted(results, key=lambda each: each[0]) == sorted(sent, key=lambda each: each[0])
