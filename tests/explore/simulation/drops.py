"""Retention for scripts: the real planner over a log without topics, once a second at the leader."""

from __future__ import annotations

from contextlib import suppress
from itertools import pairwise

from quorumlog.node.cleaner import planner
from quorumlog.node.cleaner.facts import Facts, Segment, SegmentRun, TopicFacts
from quorumlog.proto import entry_pb2
from quorumlog.proto.entry import command_fragment
from quorumlog.raft.base.errors import NotProposed
from quorumlog.raft.base.proposal import Proposal
from quorumlog.storage.errors import Corrupt


def start_at(base):
    """Return the proposal that moves the log's start."""
    operation = entry_pb2.Operation(move_log_start=entry_pb2.MoveLogStart(raft_index=base))
    return Proposal(command_fragment(entry_pb2.Command(operations=[operation])))


def plan_drops(node):
    replica = node.consensus.replica
    retention = replica.maintenance.retention
    limits = node.cluster.retention if node.retention is None else node.retention
    tick, in_flight = retention.tick, []

    def tick_and_plan(now):
        tick(now)
        if in_flight or not replica.engine.is_leader_ready:
            return
        drop = planner.plan(_facts(replica, limits)).drop
        if drop is not None and retention.may_start_at(drop.base):
            with suppress(NotProposed):
                in_flight.append(replica.propose(start_at(drop.base), 10.0, lambda _: in_flight.clear()))

    retention.tick = tick_and_plan


def _facts(replica, limits):
    log, machine = replica.log, replica.context.machine
    bases = [base for base in log.bases[:-1] if base >= machine.log_start] + [log.bases[-1]]
    size = log.size_bytes - sum(log.size_of(base) for base in log.bases if base < bases[0])
    facts = Facts(replica.maintenance.retention.time_ms, limits, bases[0], bases[-1], size, 1 << 40)
    facts.topics = {1: TopicFacts(1, "all", [0], [1])} if machine.is_read else {}
    if planner.uses_segments(facts):
        facts.oldest_segments = oldest_segments = []
        with suppress(Corrupt):
            for base, next_base in pairwise(bases):
                if not log.has_offset_index(base):
                    break
                last_ms, has_snapshot = (
                    log.open_offset_index(base).last_append_time_ms,
                    log.has_snapshot(next_base),
                )
                oldest_segments.append(
                    Segment(
                        base, next_base, log.size_of(base), 0, last_ms, [SegmentRun(1, 0, 1, 1)], has_snapshot
                    )
                )
                log.report_missing_snapshot(next_base)
    return facts
