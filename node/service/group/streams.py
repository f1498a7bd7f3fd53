"""GroupStreams: the members' streams that this node serves while it leads."""

from __future__ import annotations

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import shutting_down
from quorumlog.node.service.call import StreamCall, WriteRouter, handles
from quorumlog.node.service.group.keeper import GroupKeeper
from quorumlog.node.service.group.session import MemberSession
from quorumlog.proto.methods import Method


class GroupStreams:
    """See the module. A stream ends with the leadership: the member opens another, and keeps what it has."""

    def __init__(self, raft_group: RaftGroup, keeper: GroupKeeper, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._keeper = keeper
        self._router = router
        self._sessions: dict[MemberSession, None] = {}  # in order of arrival

    @handles(Method.JOIN_GROUP)
    async def run(self, _raw: bytes, call: StreamCall) -> None:
        """Serve one member; a node that does not lead relays the stream."""
        connect_s = call.time_left_s(self._raft_group.leader_wait_s)
        if await self._router.relay(Method.JOIN_GROUP, call, connect_s):
            return
        await call.accept()
        session = MemberSession(self._raft_group, self._keeper, call)
        self._sessions[session] = None
        try:
            await session.run()
        finally:
            self._sessions.pop(session, None)

    def stop(self) -> None:
        """End all streams."""
        for session in self._sessions:
            session.stop(shutting_down())
