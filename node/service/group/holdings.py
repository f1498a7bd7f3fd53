"""Holdings: what a member has of its group's topics, by the kind of the group."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from quorumlog.node.machine.group.group import Group
from quorumlog.proto import entry_pb2, service_pb2


class Holdings(Protocol):
    """See the module. A member's session has one, and tells it what the member says."""

    async def take(self, message: service_pb2.MemberMessage) -> service_pb2.GroupMessage | None:
        """Do what the member asks for, and return the answer, if there is one now."""

    def news(self, group: Group) -> Iterable[service_pb2.GroupMessage]:
        """Return what the member does not know yet."""

    def leaving(self, leave: service_pb2.MemberLeave) -> Sequence[entry_pb2.Operation]:
        """Return what to propose together with the end of the membership."""

    def end(self) -> None:
        """The stream is over."""
