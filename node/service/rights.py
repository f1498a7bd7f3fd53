"""Rights that grants alone do not decide: to delayed jobs, to the audit topic, to objects named by id."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from google.protobuf.message import Message

from quorumlog.machine.machine import LogMachine
from quorumlog.machine.result import Refused
from quorumlog.node.logs.audit import audit
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.raft_group.reserved_topics import is_user_topic
from quorumlog.node.service.call import Caller
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.identity import AUDIT_TOPIC, AUDITOR
from quorumlog.proto.reason import Reason

_REQUEST_LENGTH_MAX = 1024


def require_topic(caller: Caller, machine: LogMachine, topic: str) -> None:
    """Raise Refusal unless the caller may touch the topic now.

    Who may use a queue may use the topic of its delayed jobs, whose name no one knows before.
    """
    number = topic.removeprefix(PREFIX) if topic.startswith(PREFIX) else ""
    if not number.isdecimal() or is_user_topic(machine.topics.named(topic)):
        caller.require(topic)
        return
    group = machine.groups.find(int(number))
    if isinstance(group, Refused):  # the sender has to find the queue of that name again
        raise Refusal(Reason.UNKNOWN_TOPIC, f"topic {topic}: its queue was deleted", topic=topic)
    with hiding_names(topic):
        caller.require_group(group.name)


def sees_topic(caller: Caller, topic: str) -> bool:
    """Return whether the description of a group may name one of its topics to this caller."""
    return topic.startswith(PREFIX) or caller.sees(topic)


def sees_all_topics(caller: Caller) -> bool:
    """Return True if the caller may know of every topic, and so of sums over all of them."""
    grants = caller.grants_of(caller.identity.name if caller.identity is not None else "")
    return grants is None or any(grant.roles and grant.topics is None for grant in grants)


def require_changeable(caller: Caller, machine: LogMachine, topic: str) -> None:
    """Raise Refusal if a client would write to the audit topic or change it, whatever its grants are."""
    if topic != AUDIT_TOPIC:
        return
    if is_user_topic(machine.topics.named(topic)):
        if caller.identity == AUDITOR:  # of a node that lags, and does not know the topic yet
            raise Refusal(Reason.PERMISSION_DENIED, f"topic {topic}: a user topic takes no audit events")
    elif caller.identity != AUDITOR:
        why = "only nodes write and change this topic; see the setting logging.audit_topic_bytes"
        audit("denied", is_denied=True, caller=str(caller.identity or ""), name=topic, why=why)
        raise Refusal(Reason.PERMISSION_DENIED, f"topic {topic}: {why}")


@contextmanager
def hiding_names(asked_for: str) -> Iterator[None]:
    """Keep names out of a denial if the request has only ids: counting through them would list all names."""
    try:
        yield
    except Refusal as refusal:
        if refusal.refused.reason is not Reason.PERMISSION_DENIED:
            raise
        metadata = dict(refusal.refused.metadata)
        raise Refusal(Reason.PERMISSION_DENIED, f"no grant covers {asked_for}", **metadata) from None


def audit_request(caller: Caller, request: Message) -> None:
    """Record what a change of the whole cluster asks for. The request must hold no secret."""
    if caller.identity is not None:
        change = " ".join(str(request)[:_REQUEST_LENGTH_MAX].split())
        audit("requested", caller=str(caller.identity), change=change)
