"""What a node does with the guards and the topic setting of `expect_unchanged()`, which 0.9.0 has."""

import pytest

import quorumlog
from quorumlog.client import AsyncClient, InvalidRequest, UnknownOption
from quorumlog.proto import service_pb2


async def has_key_guards(client, topic):
    described = await client._connection.call(service_pb2.DescribeTopicRequest(name=topic))
    return described.topic.settings.key_guards


@pytest.mark.parametrize(
    "fields",
    [{"partition": 0, "key": b"ada"}, {"key": b"ada"}, {"partition": 0, "partition_count": 1}],
    ids=str,
)
async def test_a_guard_on_a_key_in_one_partition_is_refused(node, fields):
    async with AsyncClient(node.address) as client:
        await client.create_topic("users")
        transaction = client.transaction()
        transaction._content.guards.append(service_pb2.TransactGuard(topic="users", **fields))
        with pytest.raises(InvalidRequest, match=r"expect_unchanged.*`if_unchanged` or expect_newest"):
            async with transaction:
                transaction.send("users", b"value", b"ada")
        assert await client.end_offsets("users") == {0: 0}


async def test_a_request_cannot_turn_the_setting_on(node):
    async with AsyncClient(node.address) as client:
        for kind, more in (
            (service_pb2.CreateTopicRequest, {"partitions": 1}),
            (service_pb2.ConfigureTopicRequest, {}),
        ):
            await client._connection.call(
                kind(name="users", settings={"key_guards": True}, **more), write=True
            )
            assert not await has_key_guards(client, "users")


async def test_the_client_names_the_replacement_of_the_setting(tmp_path):
    async with quorumlog.open_async(tmp_path) as log:
        with pytest.raises(UnknownOption, match="`if_unchanged`"):
            await log.create_topic("users", key_guards=True)
