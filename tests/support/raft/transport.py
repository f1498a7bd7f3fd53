"""Two peer transports on real sockets."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass

import pytest
import uvloop

from quorumlog.proto.peer_pb2 import Hello, PeerMessage
from quorumlog.raft.base.peer_identity import PeerIdentity
from quorumlog.raft.base.supervisor import Supervisor
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.network.transport import Transport


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


class Listener:
    """Records the events, and wakes the tests that wait for one."""

    def __init__(self, members: set[str]) -> None:
        self.members = members
        self.refused: list[str] = []
        self.is_foreign = False
        self.incarnation = 1
        self.opened: list[tuple[str, int]] = []
        self.closed: list[tuple[str, int]] = []
        self.messages: list[tuple[str, int, PeerMessage, bytes | None]] = []
        self._changed = asyncio.Event()

    def identity(self) -> PeerIdentity:
        return PeerIdentity(b"d" * 16, 7, incarnation=self.incarnation)

    def why_refuse(self, peer_id: str, identity: PeerIdentity) -> str | None:
        return None if peer_id in self.members else f"{peer_id!r} is not a member"

    def why_stale(self, identity: PeerIdentity) -> str | None:
        return None

    def session_refused(self, peer_id: str, reason: str, *, forgotten: bool, foreign: bool) -> None:
        assert not forgotten
        self.is_foreign = foreign
        self.refused.append(reason)
        self._changed.set()

    def session_opened(self, peer_id: str, session: int, hello: Hello, identity: PeerIdentity) -> None:
        assert identity.term == 7
        self.opened.append((peer_id, session))
        self._changed.set()

    def session_closed(self, peer_id: str, session: int) -> None:
        self.closed.append((peer_id, session))
        self._changed.set()

    def message_received(
        self, peer_id: str, session: int, message: PeerMessage, attachment: bytearray | None
    ) -> None:
        self.messages.append((peer_id, session, message, None if attachment is None else bytes(attachment)))
        self._changed.set()

    def short_received(self, peer_id, session, short, attachment):
        self.message_received(peer_id, session, short, attachment)

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(20):
            while not condition():
                self._changed.clear()
                await self._changed.wait()


class Pair:
    """Two transports that know each other; the first one dials."""

    def __init__(self) -> None:
        ports = [free_port(), free_port()]
        names = ["n1", "n2"]
        self.configs = [
            RaftConfig(
                name,
                {},
                b"c" * 16,
                bytes([number]) * 16,
                f"127.0.0.1:{ports[number]}",
                {"client": f"client-{name}"},
            )
            for number, name in enumerate(names)
        ]
        self.peers = [{names[1 - number]: f"127.0.0.1:{ports[1 - number]}"} for number in range(2)]
        self.listeners = [Listener({"n1", "n2"}), Listener({"n1", "n2"})]
        self.transports: list[Transport] = []

    async def start(self, number: int, peers: Mapping[str, str] | None = None) -> Transport:
        transport = Transport(self.configs[number], Supervisor(lambda alarm, problem: pytest.fail(problem)))
        transport.set_peers(self.peers[number] if peers is None else peers, [])
        await transport.start(self.listeners[number])
        self.transports.append(transport)
        return transport


async def both_up(pair: Pair) -> tuple[Transport, Transport]:
    first, second = await pair.start(0), await pair.start(1)
    await pair.listeners[0].until(lambda: bool(pair.listeners[0].opened))
    await pair.listeners[1].until(lambda: bool(pair.listeners[1].opened))
    return first, second


async def closed_by(address: str, data: bytes) -> None:
    """Connect, send, and wait until the other side closes."""
    host, port = address.rsplit(":", 1)
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        writer.write(data)
        async with asyncio.timeout(20):
            while await reader.read(65536):
                pass
    except ConnectionError:
        pass
    finally:
        writer.close()


@dataclass(frozen=True)
class Loop:
    """A kind of event loop: nodes run on uvloop, embedded logs on whatever loop there is."""

    name: str
    make: Callable[[], asyncio.AbstractEventLoop]


LOOPS = (Loop("asyncio", asyncio.new_event_loop), Loop("uvloop", uvloop.new_event_loop))


@pytest.fixture(params=LOOPS, ids=[each.name for each in LOOPS])
def run(request: pytest.FixtureRequest) -> Callable[[Coroutine[None, None, bool]], bool]:
    """Run a coroutine on each kind of loop."""

    def run_it(work: Coroutine[None, None, bool]) -> bool:
        with asyncio.Runner(loop_factory=request.param.make) as runner:
            return runner.run(work)

    return run_it


async def dial_cut_short(pair: Pair, turns: int) -> bool:
    """Forget the peer so many turns of the loop after dialling it began; return whether there was a session.

    What the attempt left behind is either a session that works or nothing.
    """
    first, second = pair.transports[:] = [await pair.start(0, {}), await pair.start(1, {})]
    here, there = pair.listeners
    first.set_peers({"n2": second.address}, [])
    for _ in range(turns):
        await asyncio.sleep(0)
    is_open = bool(here.opened)
    first.set_peers({}, [])
    first.send("n2", PeerMessage(term=1))
    async with asyncio.timeout(20):
        while first._connections and not here.opened:  # noqa: ASYNC110
            await asyncio.sleep(0)
        if first._sessions:
            first.send("n2", PeerMessage(term=2))
            await there.until(lambda: any(message.term == 2 for _, _, message, _ in there.messages))
        await first.stop()
        await second.stop()
    assert not first._connections
    assert not second._connections
    assert len(here.opened) == len(here.closed)
    return is_open


def every_turn(run: Callable[[Coroutine[None, None, bool]], bool], make: Callable[[], Pair]) -> None:
    """Cut a dial short in its first turn, in its second one, and so on, until it has succeeded before."""
    for turns in range(1000):
        if run(dial_cut_short(make(), turns)):
            assert turns > 2
            return
    raise AssertionError("there was never a session")
