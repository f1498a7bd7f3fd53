"""Topic subscriptions of group consumers."""

from __future__ import annotations

import asyncio
import fnmatch
import logging
import re
from collections.abc import Sequence
from typing import Final, TypeAlias

from quorumlog.client.base.arguments import shown, topic_name
from quorumlog.client.base.errors import InvalidRequest, PermissionDenied, UnknownTopic, WrongType
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.group.expressions import Expressions
from quorumlog.proto import service_pb2

log = logging.getLogger("quorumlog.client")

_NAMES_MAX: Final = 65_000  # bytes; a node takes 64 KiB for a member
_NAME_OVERHEAD: Final = 2

TopicChoice: TypeAlias = "str | re.Pattern[str]"


def check_choice(value: object) -> None:
    """Validate a topic name, wildcard pattern or regular expression. Raises WrongType, InvalidRequest."""
    if not isinstance(value, re.Pattern):
        topic_name(value)
    elif not isinstance(value.pattern, str):
        raise WrongType(f"topic: expected a str pattern, got {shown(value)}")


async def why_unreadable(
    connection: Connection, topic: str, topic_id: int = 0
) -> PermissionDenied | UnknownTopic | None:
    """Ask the leader why this client cannot read a topic. Return None if it can. Raises Unavailable."""
    request = service_pb2.ListOffsetsRequest(
        topic=topic, topic_id=topic_id, consistency=service_pb2.CONSISTENCY_LINEARIZABLE
    )
    try:
        await connection.call(request, to_leader=True, suggesting=False)
    except (PermissionDenied, UnknownTopic) as error:
        return error
    return None


class Subscription:
    """The topics that a group consumer selects by name, `*` wildcard pattern or regular expression.

    The cluster matches wildcard patterns. The client matches regular expressions, so that a slow one cannot
    block a node. If access control rejects a wildcard pattern as too broad, the client matches it too, and
    subscribes only to the topics that it may read.
    """

    def __init__(self, connection: Connection, topics: Sequence[TopicChoice]) -> None:
        self._connection = connection
        texts = [topic for topic in topics if isinstance(topic, str)]
        self.patterns = [text for text in texts if "*" in text]
        self._matcher = Expressions([topic for topic in topics if isinstance(topic, re.Pattern)])
        self._named = [text for text in texts if "*" not in text]
        self._matching: list[str] = []
        self._denied: set[str] = set()  # they match, and this client may not read them
        self._reported: set[str] = set()  # by tolerates()
        self._refreshing = asyncio.Lock()

    @property
    def expressions(self) -> list[re.Pattern[str]]:
        """The regular expressions that the client matches itself, including converted wildcard patterns."""
        return self._matcher.expressions

    @property
    def names(self) -> list[str]:
        """The subscribed topics: those given by name, and those that match a regular expression."""
        return list(dict.fromkeys([*self._named, *self._matching]))

    async def check(self) -> None:
        """Raise UnknownTopic if an explicitly named topic does not exist."""
        for topic in self._named:
            await self._connection.topics.partitions(topic, fresh=True)
        await self.refresh()

    def tolerates(self, topic: str, error: Exception) -> bool:
        """Return True if `error` reports a deleted or forbidden topic that only a pattern subscribed to."""
        if topic in self._named or not isinstance(error, PermissionDenied | UnknownTopic):
            return False
        if topic not in self._reported:
            self._reported.add(topic)
            log.warning("topic %s is excluded from the subscription: %s", topic, error)
        return True

    async def narrow(self, *, with_patterns: bool, is_new: bool) -> None:
        """Remove the topics that this client may not read from the subscription. Raises Unavailable.

        Topics matched by regular expressions are always checked, and those matched by wildcards only if
        `with_patterns` is set. A member that is joining (`is_new`) and may read no matching topic keeps its
        wildcards, so that its join fails with a permission error instead of subscribing to nothing.
        """
        async with self._refreshing:
            patterns = self.patterns if with_patterns else []
            expressions = [*self.expressions, *(re.compile(fnmatch.translate(each)) for each in patterns)]
            matcher = Expressions(expressions) if patterns else self._matcher
            await self._match(matcher, check_all=True)
            if patterns and (self._matching or not is_new):
                log.warning("%s: subscribing only to the matching topics that this client may read", patterns)
                self.patterns, self._matcher = [], matcher

    async def refresh(self) -> bool:
        """Match the subscribed patterns against the current topics; return whether the matches changed."""
        async with self._refreshing:
            self._reported &= self._denied
            return await self._match(self._matcher, check_all=False)

    async def _match(self, matcher: Expressions, *, check_all: bool) -> bool:
        """Update the matching topics and return whether they changed. `check_all` rechecks permissions."""
        if not matcher.expressions:
            return False
        # An older state could lack a topic, and its partitions would be given back.
        request = service_pb2.ListTopicsRequest(consistency=service_pb2.CONSISTENCY_LINEARIZABLE)
        names = [topic.name for topic in (await self._connection.call(request)).topics]
        matching = await matcher.matching(names)
        denied: set[str] = set()
        for name in [each for each in matching if check_all or each in self._denied]:
            if (error := await why_unreadable(self._connection, name)) and self.tolerates(name, error):
                denied.add(name)
        self._denied = denied
        matching = [name for name in matching if name not in denied]
        if (size := sum(len(name) + _NAME_OVERHEAD for name in matching)) > _NAMES_MAX:
            problem = (
                f"{len(matching)} topics match, which is too many to subscribe to: their names take {size} "
                f"bytes (limit: {_NAMES_MAX})"
            )
            if not self._matching:
                raise InvalidRequest(
                    f"subscription: {problem}", hint="use a pattern with *, such as 'orders.*'"
                )
            log.warning("%s; the consumer will not subscribe to new topics", problem)
            return False
        before, self._matching = self._matching, matching
        return matching != before
