"""The pool of channels to other nodes closes those that it no longer needs."""

import grpc

from quorumlog.node.peers.channels import Channels
from tests.support.local_node import TIMEOUT_S
from tests.support.waiting import until


def is_closed(channel):
    try:
        return channel.get_state() is grpc.ChannelConnectivity.SHUTDOWN
    except grpc.aio.UsageError:
        return True


async def test_idle_channels_are_closed_when_streams_go_to_another_node(start_node):
    former, current = await start_node("n1"), await start_node("n2")
    channels = Channels()
    idle = await channels.lend(former.address, TIMEOUT_S)
    idle.release()
    used = await channels.lend(current.address, TIMEOUT_S)
    await until(lambda: is_closed(idle.channel), units=10)
    assert not is_closed(used.channel)
    await channels.close()
    assert is_closed(used.channel)
