"""Which archive files a topic has: the rules that every node applies."""

from __future__ import annotations

import pytest

from quorumlog.node.machine.archive.archives import MAX_FILES
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.result import Refused, TopicArchived
from quorumlog.proto import entry_pb2
from quorumlog.storage.catalogue.archived_topic import ArchivedTopic
from tests.support.commands import MachineOnLog, Operations, delete
from tests.support.machine.operations import TOPIC, archive


def settle(*, undo: bool = False) -> Operations:
    return (entry_pb2.Operation(settle_archive=entry_pb2.SettleArchive(topic_id=TOPIC, undo=undo)),), ()


def compacted() -> Operations:
    settings = entry_pb2.TopicSettings(cleanup=entry_pb2.CLEANUP_COMPACT)
    change = entry_pb2.ConfigureTopic(topic_id=TOPIC, settings=settings)
    return (entry_pb2.Operation(configure_topic=change),), ()


def archived(node: MachineOnLog) -> ArchivedTopic:
    topics: dict[int, ArchivedTopic] = node.machine.archives.topics
    return topics[TOPIC]


def refusal(node: MachineOnLog, operations: Operations) -> str:
    result = node.one(operations)
    assert isinstance(result, Refused), result
    return result.message


def test_each_change_follows_the_one_before(node: MachineOnLog) -> None:
    assert node.one(archive(0, 5, 7)) == (TopicArchived(TOPIC),)
    first = archived(node)
    assert (first.files, first.next_base, first.before) == ((7,), 5, None)
    assert "changed them first" in refusal(node, archive(0, 9, 8))
    assert node.one(archive(first.raft_index, 9, 7, 8)) == (TopicArchived(TOPIC),)
    assert archived(node).files == (7, 8)


def test_what_is_archived_does_not_go_back(node: MachineOnLog) -> None:
    node.one(archive(0, 9, 7))
    replaces = archived(node).raft_index
    assert "must end within entries 9 to" in refusal(node, archive(replaces, 5, 8))
    assert "must end within entries 9 to" in refusal(node, archive(replaces, 10_000, 8))


def test_bad_lists_are_refused(node: MachineOnLog) -> None:
    assert "2 files, 1 sizes" in refusal(node, archive(0, 5, 7, 8, sizes=[1]))
    assert "the limit is 65536" in refusal(node, archive(0, 5, *range(MAX_FILES + 1)))
    assert "topic id 99" in refusal(node, archive(0, 5, 7, topic_id=99))


def test_a_deleted_topic_has_no_files(node: MachineOnLog) -> None:
    node.one(archive(0, 5, 7))
    assert node.machine.may_archive((TOPIC, archived(node).raft_index))
    assert not node.machine.may_archive((TOPIC, 0))  # it was replaced
    node.one(delete(TOPIC))
    assert not node.machine.archives.topics
    assert not node.machine.may_archive((TOPIC, 10**6))
    assert node.machine.may_archive((10**6, 0))  # created by an entry that is still to be applied


def test_tombstones_are_alone_since_the_first_compaction_that_saw_them(node: MachineOnLog) -> None:
    node.one(compacted())
    node.one(archive(0, 5, 7, newest_only=True))
    first = archived(node)
    assert (first.alone_before, first.alone_since) == (5, first.raft_index)
    node.one(archive(first.raft_index, 9, 8, newest_only=True))
    second = archived(node)
    assert (second.alone_before, second.alone_since) == (5, first.raft_index)  # their time goes on
    gone = archive(second.raft_index, 9, 9, newest_only=True, tombstones_before=5, deletes_gone=[3, 0])
    node.one(gone)
    third = archived(node)
    assert (third.alone_before, third.alone_since) == (9, third.raft_index)
    assert (third.deletes_gone, third.deletes_since) == ((3, 0), first.raft_index)
    assert [third.is_deletion_gone(0, offset) for offset in (2, 3)] == [True, False]
    node.one(archive(third.raft_index, 9, 10, newest_only=True, tombstones_before=9, deletes_gone=[1, 4]))
    assert (archived(node).deletes_gone, archived(node).deletes_since) == ((3, 4), third.raft_index)


def test_a_compaction_can_be_undone_until_it_is_settled(node: MachineOnLog) -> None:
    node.one(compacted())
    node.one(archive(0, 5, 7, newest_only=True))
    assert archived(node).all_files == (7,)
    node.one(archive(archived(node).raft_index, 9, 8, newest_only=True))
    assert archived(node).before.next_base == 1  # of the first: two in a row are undone together
    before = archived(node).raft_index
    node.one(settle(undo=True))
    assert (archived(node).files, archived(node).next_base) == ((), 1)
    assert archived(node).raft_index > before  # files that were made meanwhile come too late
    topic = node.machine.topics.with_id(TOPIC)
    assert topic is not None
    assert not topic.settings.is_compacted
    assert "no compaction" in refusal(node, settle())
    assert "was turned off" in refusal(node, archive(archived(node).raft_index, 9, 9, newest_only=True))
    node.one(compacted())
    node.one(archive(archived(node).raft_index, 9, 9, newest_only=True))
    node.one(settle())
    assert (archived(node).before, archived(node).next_base) == (None, 9)


def test_a_state_has_all_of_it(node: MachineOnLog) -> None:
    node.one(compacted())
    node.one(archive(0, 5, 2**64 - 1, newest_only=True, records=5, tombstones=1))
    node.one(
        archive(archived(node).raft_index, 9, 8, newest_only=True, tombstones_before=5, deletes_gone=[1])
    )
    state = node.machine.snapshot()
    again = LogMachine(node.log.offset_indexes)
    again.restore(node.machine.applied_index + 1, state)
    assert again.archives.topics == node.machine.archives.topics
    assert again.snapshot() == state


def test_files_that_are_only_moved_keep_what_is_known_of_deletions(node: MachineOnLog) -> None:
    node.one(compacted())
    node.one(archive(0, 5, 7, newest_only=True))
    first = archived(node).raft_index
    node.one(archive(first, 5, 8, newest_only=True, tombstones_before=5, deletes_gone=[3, 0]))
    node.one(archive(archived(node).raft_index, 9, 9))
    last = archived(node)
    assert (last.alone_before, last.deletes_gone, last.deletes_since) == (0, (3, 0), first)


def test_a_move_keeps_the_undo_and_the_age_of_tombstones(node):
    node.one(compacted())
    node.one(archive(0, 5, 7, newest_only=True, records=3, tombstones=1))
    first = archived(node)
    undo = entry_pb2.UndoFiles(next_base=9, files=[20], sizes=[200])
    node.one(archive(first.raft_index, 9, 7, 8, keeps_undo=True, undo=undo, dirty_bytes=50))
    move = entry_pb2.MoveLogStart(raft_index=9, keeps_undo=True)
    node.one(((entry_pb2.Operation(move_log_start=move),), ()))
    moved = archived(node)
    assert (moved.files, moved.all_files, moved.dirty_bytes) == ((7, 8), (7, 8, 20), 50)
    assert (moved.records, moved.tombstones, moved.alone_since) == (3, 1, first.alone_since)
    assert moved.before.archived_ms == first.before.archived_ms
    node.one(settle(undo=True))
    assert (archived(node).files, archived(node).next_base) == ((20,), 9)


@pytest.mark.parametrize("level", [2])
def test_entries_of_level_2_end_an_undo_as_they_always_did(node):
    node.one(compacted())
    node.one(archive(0, 5, 7, newest_only=True))
    node.one(((entry_pb2.Operation(move_log_start=entry_pb2.MoveLogStart(raft_index=5)),), ()))
    assert archived(node).before is None
    node.one(archive(archived(node).raft_index, 9, 8, newest_only=True))
    node.one(archive(archived(node).raft_index, 9, 9))
    assert (archived(node).before, archived(node).alone_before) == (None, 0)


def test_tombstones_that_were_too_young_do_not_stand_alone(node):
    node.one(compacted())
    node.one(archive(0, 9, 7, newest_only=True, young_from=6))
    assert archived(node).alone_before == 6


@pytest.mark.parametrize(("level", "since_ms"), [(2, 1_000), (NEWEST_LEVEL, 5_000)])
def test_a_change_of_settings_restarts_the_time_of_an_undo(node, since_ms):
    node.one(compacted())
    node.one(archive(0, 5, 7, newest_only=True))
    change = entry_pb2.ConfigureTopic(topic_id=TOPIC, settings=entry_pb2.TopicSettings(delete_retention_ms=1))
    for time_ms in (5_000, 9_000):  # the second changes nothing
        node.one(((entry_pb2.Operation(configure_topic=change),), ()), time_ms=time_ms)
        assert archived(node).before.archived_ms == since_ms
