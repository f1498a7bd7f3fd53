"""Extra authorization rules for the delayed jobs of queues, the audit topic, and requests that use ids."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import filterfalse

from google.protobuf.message import Message

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.logs.audit import audit
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.part import STAMP_BITS
from quorumlog.node.machine.reserved_topics import is_user_topic, queue_id_of, timed_topic_id
from quorumlog.node.machine.result import Refused
from quorumlog.node.machine.topics import Topic
from quorumlog.node.requests.call import Caller
from quorumlog.node.service.batch_contents import BatchContents, EncodedBatch
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.delays import PREFIX, TOPIC_HEADER
from quorumlog.proto.identity import AUDIT_TOPIC, AUDITOR, DESCRIBE
from quorumlog.proto.reason import Reason

_REQUEST_LENGTH_MAX = 1024


def require_topic(caller: Caller, machine: LogMachine, topic: str) -> None:
    """Raise Refusal unless the caller may access the topic now.

    The internal topic of a queue's delayed jobs has no grants of its own. The caller needs access to the
    queue and all its topics.
    """
    number = topic.removeprefix(PREFIX) if topic.startswith(PREFIX) else ""
    if not number.isdecimal() or is_user_topic(machine.topics.named(topic)):
        caller.require(topic)
        return
    if int(number) >> STAMP_BITS > machine.applied_index:
        raise Refusal(
            Reason.NOT_CAUGHT_UP,
            "this node has not yet replicated the creation of the delayed job's queue; retry",
        )
    group = machine.groups.find(int(number))
    if isinstance(group, Refused):  # the sender has to find the queue of that name again
        raise Refusal(
            Reason.UNKNOWN_TOPIC,
            "the queue of the delayed job was deleted",
            topic=topic,
        )
    with hiding_names("the queue of the delayed job"):
        caller.require_group(group.name)
    require_queue_topics(caller, machine, group)


def require_queue_topics(caller: Caller, machine: LogMachine, group: Group | None) -> None:
    """Raise Refusal unless the caller may access every topic of a queue.

    Access to one is not enough, because jobs from all of them share the queue's dead-letter topic.
    """
    if group is None or group.kind != entry_pb2.GROUP_QUEUE:
        return
    for topic in map(machine.topics.with_id, group.topics):
        if topic is not None and queue_id_of(topic) is None and not caller.sees(topic.name):
            with hiding_names("all topics of the queue"):
                caller.require(topic.name)


async def require_job_topics(caller: Caller, batches: Iterable[EncodedBatch], permit: Permit) -> None:
    """Raise Refusal unless the caller may access the destination topic of each hidden job that it writes.

    A client of the last release writes such jobs for up to ten seconds after the level has risen from 7.
    Checking the queue's topics instead would not be enough, because a queue has none until its first worker
    joins. Raises BatchError for an invalid batch.
    """
    for batch in batches:
        contents = await BatchContents.of(batch.header, batch.body, permit)
        async for _, name, value in contents.headers():
            if name == TOPIC_HEADER:
                topic = value.decode(errors="replace")
                if not topic.startswith(PREFIX) and not caller.sees(topic):
                    with hiding_names("the topic of a delayed job"):
                        caller.require(topic)


def is_restricted_in(caller: Caller, topic: Topic) -> bool:
    """Return whether the topic holds delayed jobs, some of which the caller may not access."""
    return topic.name.startswith(PREFIX) and queue_id_of(topic) is not None and not caller.sees("*")


def require_readable(caller: Caller, machine: LogMachine, topic: str) -> None:
    """Raise Refusal unless the caller may read the topic's records. A hidden job may be of any topic."""
    require_topic(caller, machine, topic)
    if (
        topic.startswith(PREFIX)
        and (found := machine.topics.named(topic))
        and is_restricted_in(caller, found)
    ):
        caller.require("*")


def trusted_subscription(
    caller: Caller,
    machine: LogMachine,
    group: Group,
    join: service_pb2.MemberJoin,
    matching: Callable[[str], Iterable[int]],
) -> tuple[list[str], list[str]]:
    """Return the topic names and patterns that a joining group member may subscribe to.

    A queue's creator can read its dead letters. To prevent a leak, a queue with dead letters may only add
    topics for which its creator has a grant; any other raises Refusal. A pattern that those grants do not
    cover is first expanded, by `matching`, into the names of existing topics.
    """
    names, globs = list(join.topics), list(join.globs)
    grants = caller.grants_of(group.creator) if group.settings.dead_letters and group.creator else None
    if grants is None:
        return names, globs

    def is_trusted(name: str) -> bool:
        topic = machine.topics.named(name)
        is_known = topic is not None and topic.topic_id in group.topics
        return is_known or any(grant.roles - {DESCRIBE} and grant.covers(name) for grant in grants)

    for glob in [each for each in globs if not is_trusted(each)]:
        topics = filter(None, map(machine.topics.with_id, matching(glob)))
        names += [each.name for each in topics if each.topic_id != group.settings.dead_letters] or [glob]
        globs.remove(glob)
    for name in filterfalse(is_trusted, names):
        problem = (
            f"the queue's creator {group.creator} has no grant for topic {name} (describe does not count), "
            "but could read that topic's failed jobs in the queue's dead-letter topic"
        )
        raise Refusal(Reason.PERMISSION_DENIED, f"queue {group.name}: {problem}: use another queue")
    return list(dict.fromkeys(names)), globs


def sees_topic(caller: Caller, topic: str) -> bool:
    """Return whether a topic's name may be shown to this caller in the description of a group."""
    return topic.startswith(PREFIX) or caller.sees(topic)


def sees_all_topics(caller: Caller) -> bool:
    """Return whether the caller may see every topic, and therefore totals over all topics."""
    grants = caller.grants_of(caller.identity.name if caller.identity is not None else "")
    return grants is None or any(grant.roles and grant.topics is None for grant in grants)


def require_changeable(caller: Caller, machine: LogMachine, topic: str) -> None:
    """Raise Refusal if `topic` is the audit topic or holds timers. No client may write to those."""
    if topic.startswith(PREFIX) and (found := machine.topics.named(topic)) and timed_topic_id(found):
        raise Refusal(Reason.BAD_NAME, f"topic name: {PREFIX}* is reserved for the delayed jobs of queues")
    if topic != AUDIT_TOPIC:
        return
    if is_user_topic(machine.topics.named(topic)):
        if caller.identity == AUDITOR:  # of a node that lags, and does not know the topic yet
            raise Refusal(
                Reason.PERMISSION_DENIED,
                f"cannot write audit events: a user's topic already has the reserved name {topic}",
            )
    elif caller.identity != AUDITOR:
        why = "only nodes can write to or change this topic; see the setting logging.audit_topic_bytes"
        audit("denied", is_denied=True, caller=str(caller.identity or ""), name=topic, why=why)
        raise Refusal(Reason.PERMISSION_DENIED, f"topic {topic}: {why}")


@contextmanager
def hiding_names(asked_for: str) -> Iterator[None]:
    """Omit topic and group names from permission errors, for requests that identify them only by id."""
    try:
        yield
    except Refusal as refusal:
        if refusal.refused.reason is not Reason.PERMISSION_DENIED:
            raise
        metadata = dict(refusal.refused.metadata)
        raise Refusal(Reason.PERMISSION_DENIED, f"no grant covers {asked_for}", **metadata) from None


def audit_request(caller: Caller, request: Message) -> None:
    """Write an administrative request to the audit log. The request must contain no secret."""
    if caller.identity is not None:
        change = " ".join(str(request)[:_REQUEST_LENGTH_MAX].split())
        audit("requested", caller=str(caller.identity), change=change)
