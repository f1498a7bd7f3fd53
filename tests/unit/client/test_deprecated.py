"""The names in docs/reference/compatibility.md work, without a warning."""

from __future__ import annotations

import pickle
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

import quorumlog
from quorumlog.client import (
    BatchMetadata,
    Client,
    InvalidRequest,
    RecordMetadata,
    Token,
    UnknownOption,
    WrongType,
)
from tests.support.certificates import TestAuthority


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Client]:
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("orders", 2)
        yield opened


@pytest.mark.parametrize("imported", ["quorumlog.client", "quorumlog.client.errors"])
def test_the_errors_module_has_the_same_classes(imported: str) -> None:
    program = f"import {imported}; c = quorumlog.client; assert c.errors.UnknownTopic is c.UnknownTopic"
    subprocess.run([sys.executable, "-W", "error", "-c", program], check=True)


def test_submitted_records_are_pending_records(log: Client) -> None:
    with log.producer() as producer:
        assert isinstance(producer.submit("orders", b"a"), quorumlog.client.PendingRecord)
        assert isinstance(producer.submit_many("orders", [b"b"])[0], quorumlog.client.PendingRecords)


def test_a_raft_index_names_a_write(log: Client) -> None:
    with log.producer() as producer:
        record = producer.send("orders", b"a", partition=0)
        (batch,) = producer.send_many("orders", [b"b"], partition=0)
    assert 0 < record.raft_index < batch.raft_index == int(log.session_token)
    assert batch.raft_index <= log.status().nodes[0].applied_index  # a new log also records its members
    for after in (0, batch.raft_index):
        with log.consumer("orders", after=after, end="latest") as consumer:
            assert [each.value for each in consumer] == [b"a", b"b"]
    with pytest.raises(InvalidRequest, match="after"):
        log.consumer("orders", after=-1)


def test_metadata_is_constructed_with_a_raft_index() -> None:
    rest = {"raft_term": 1, "duplicate": False, "sync_policy": "always"}
    record = RecordMetadata("orders", 0, 5, 1000, raft_index=7, **rest)
    batch = BatchMetadata("orders", 0, 5, 2, 1000, raft_index=7, **rest)
    assert record == batch.record(0) == pickle.loads(pickle.dumps(record))
    assert (record.raft_index, record.token) == (7, Token.of_index(7))
    assert record._replace(raft_index=8).raft_index == replace(batch, raft_index=8).raft_index == 8
    assert RecordMetadata("orders", 0, 5, 1000, 7, 1, False, "always").raft_index == 7


def test_assign_takes_places(log: Client) -> None:
    with log.consumer() as consumer:
        consumer.assign(places=[("orders", 1)])
        for arguments in ({}, {"partitions": [], "places": []}):
            with pytest.raises(WrongType):
                consumer.assign(**arguments)
        assert consumer.assignment() == [("orders", 1)]


def test_set_sync_policy_changes_the_setting(log: Client) -> None:
    log.set_sync_policy("os")
    assert log.status().sync_policy == "os"
    with pytest.raises(UnknownOption, match="policy: expected one of always, interval, os"):
        log.set_sync_policy("never")


def test_tls_gives_grpc_credentials(tmp_path: Path) -> None:
    assert isinstance(TestAuthority(tmp_path).client("shop").credentials(), grpc.ChannelCredentials)
