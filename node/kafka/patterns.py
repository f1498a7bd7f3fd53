"""Regular expressions from Kafka clients. As in Kafka, the syntax is RE2, which matches in linear time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from quorumlog.node.kafka.codec.errors import ErrorCode, KafkaError
from quorumlog.node.machine.reserved_topics import queue_id_of
from quorumlog.node.raft_group.raft_group import RaftGroup

PATTERN_LENGTH_MAX: Final = 4_096
_CACHED_MAX: Final = 256  # patterns


def matching(pattern: str, names: Iterable[str]) -> list[str]:
    """Return the names that a pattern matches as a whole. Call it in a thread. Raises KafkaError."""
    import re2  # few clusters ever need it

    options = re2.Options()
    options.log_errors = False
    try:
        if len(pattern) > PATTERN_LENGTH_MAX:
            raise re2.error("too long")
        matches: Callable[[str], object] = re2.compile(pattern, options).fullmatch
    except re2.error:
        problem = f"expected an RE2 expression of at most {PATTERN_LENGTH_MAX} characters"
        raise KafkaError(ErrorCode.invalid_regular_expression, problem) from None
    finally:
        re2.purge()  # it caches compiled patterns of up to 8 MiB each
    return list(filter(matches, names))


class TopicPatterns:
    """Resolves the patterns that consumers subscribe to. Results are cached until the topics change."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._cached: dict[str, tuple[object, list[str]]] = {}  # with the version of the topics

    async def names(self, pattern: str) -> list[str]:
        """Return the names of the matching topics, sorted. Raises KafkaError."""
        topics = self._raft_group.machine.topics
        version, found = self._cached.get(pattern, (None, []))
        if version != topics.version:
            version = topics.version
            names = [each.name for each in topics.by_name() if queue_id_of(each) is None]
            loop = asyncio.get_running_loop()
            found = await loop.run_in_executor(self._raft_group.executor, matching, pattern, names)
            self._cached[pattern] = version, found
            if len(self._cached) > _CACHED_MAX:
                del self._cached[next(iter(self._cached))]
        return found
