"""Frames, scans and HTTP together with failover, encryption, slow disks and logins."""

import json
import pickle

import pyarrow as pa
import pytest

from quorumlog.client import Client, Tls
from quorumlog.local.addresses import free_ports
from quorumlog.testing.cluster import LocalCluster
from tests.support.keys import OLD, files_with, write_keys
from tests.support.web import fetch


@pytest.mark.parametrize("fast_wire", [True, False])
def test_a_frame_is_stored_once_and_in_order_through_a_failover(nodes, fast_wire):
    topic = nodes.topic(partitions=3)
    ids = list(range(60_000))
    table = pa.table({"id": ids, "user": [each % 7 for each in ids], "pad": ["x" * 200] * len(ids)})
    leader = nodes.wait_leader()

    def batches():
        for number, batch in enumerate(table.to_batches(5_000)):
            if number == 6:
                nodes.kill(leader)
            yield batch

    with Client(nodes.servers, fast_wire=fast_wire) as client, client.producer() as producer:
        try:
            producer.send_frame(topic, pa.RecordBatchReader.from_batches(table.schema, batches()), key="user")
            stored = client.scan(topic, values="json").to_table()
        finally:
            nodes.start(leader)
    assert stored.select(table.column_names).sort_by("user") == table.sort_by("user")  # a stable sort


def test_encrypted_records_pass_between_http_and_tables_on_slow_disks(tmp_path):
    settings = {"encryption.key_file": write_keys(tmp_path / "keys", OLD), "http.records": True}
    with LocalCluster(tmp_path / "nodes", settings=settings) as nodes, nodes.client() as client:
        topic = nodes.topic()
        path = f"/v1/topics/{topic}/records?encoding=json"
        with client.producer() as producer:
            producer.send_frame(topic, pa.table({"card": ["a secret frame"]}))
        for node_id in nodes.node_ids:
            nodes.slow_disk(node_id, 0.2)
        body = json.dumps({"records": [{"value": {"card": "a secret post"}}]}).encode()
        follower = nodes.http_address(next(each for each in nodes.node_ids if each != nodes.wait_leader()))
        headers = {"Content-Type": "application/json"}
        assert fetch(follower, path, method="POST", body=body, headers=headers).status == 200
        cards = ["a secret frame", "a secret post"]
        assert [each["value"]["card"] for each in fetch(follower, path).json["records"]] == cards
        assert client.scan(topic, values="json").to_table()["card"].to_pylist() == cards
    assert not files_with(tmp_path / "nodes", b"a secret")


def test_a_pickled_split_logs_in_like_its_client(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    password = "a long password"
    with LocalCluster(tmp_path, 1, settings={"login.listen": address}, tls=True) as node:
        topic = node.topic()
        admin = node.client()
        admin.grant("*", ["admin", "produce", "consume"])
        admin.set_password("person", password)
        with admin.producer() as producer:
            producer.send_many(topic, [b"a", b"b"])
        for login in {"user": "person", "password": password}, {"token": admin.issue_token("robot")}:
            with Client(address, tls=Tls(node.tls.ca, **login)) as client:
                pickled = pickle.dumps(client.scan(topic).splits(2))
            assert [each.to_table()["value"].to_pylist() for each in pickle.loads(pickled)] == [
                [b"a"],
                [b"b"],
            ]
