"""Groups: all consumer groups of the state machine, by id and by name."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from quorumlog.node.machine.context import Context
from quorumlog.node.machine.group.group import FrozenGroup, Group
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.part import Handler, Part, Parts, Saved
from quorumlog.node.machine.result import GroupConfigured, GroupCreated, GroupDeleted, Refused
from quorumlog.node.machine.topics import Topic, Topics, has_controls, unknown_id
from quorumlog.proto import entry_pb2
from quorumlog.proto.invariants import checked
from quorumlog.proto.protocol import FOR_EVER_MS
from quorumlog.proto.reason import Reason

MAX_GROUPS: Final = 4_096
MAX_NAME_BYTES: Final = 249
MAX_PARTITIONS: Final = 131_072  # of all groups together: 5 MiB
MAX_ALL_METADATA: Final = 4 << 20  # characters that commits say beside their offsets
MAX_SETTINGS_BYTES: Final = 16 * 1024  # of a group
FAIR_METADATA_BYTES: Final = MAX_ALL_METADATA // MAX_PARTITIONS
ASSIGNORS: Final = ("", "sticky", "range")


@checked
class Groups(Part):
    """See the module.

    - Both tables hold the same groups, and their members own and await every partition that is not free.
    - The partitions of a group are those of topics that exist.
    """

    def __init__(self, parts: Parts) -> None:
        self._topics = parts[Topics]
        self._by_id: dict[int, Group] = {}  # ascending: ids rise
        self._by_name: dict[str, Group] = {}
        self._changed: dict[int, bool] = {}  # since take_changed()
        # What queues have settled, in order, while anyone listens: a leader's dispatchers.
        self.settles: list[entry_pb2.Settle] | None = None

    def _check(self) -> None:
        assert {group.name for group in self._by_id.values()} == self._by_name.keys(), "groups: two tables"
        for group in self._by_id.values():
            for topic_id, ownership in group.topics.items():
                assert self._topics.with_id(topic_id) is not None, f"group {group.name}: topic {topic_id}"
                named = {*ownership.owners, *ownership.pending} - {0, 2**64 - 1}
                assert named <= group.members.keys(), f"group {group.name}: {named} are no members"
            assert list(group.topics) == sorted(group.topics), f"group {group.name}: topics in any order"

    def __iter__(self) -> Iterator[Group]:
        return iter(self._by_id.values())

    def __len__(self) -> int:
        return len(self._by_id)

    def find(self, group_id: int) -> Group | Refused:
        """Return the group, or the refusal for an id that none has."""
        group = self._by_id.get(group_id)
        if group is None:
            return Refused(Reason.UNKNOWN_GROUP, f"group id {group_id}: deleted, or never created")
        return group

    def named(self, name: str) -> Group | None:
        """Return the group of that name, or None."""
        return self._by_name.get(name)

    def change(self, group: Group, *, moves: bool = True) -> None:
        """Take note that a group has changed; `moves`: more than its offsets."""
        group.frozen = None
        self._changed[group.group_id] = moves or self._changed.get(group.group_id, False)

    def take_changed(self) -> dict[int, bool]:
        """Return the groups that changed, or were deleted, since the last call, by id; True: see change()."""
        changed = self._changed
        if changed:
            self._changed = {}
        return changed

    def add_topics(self, group: Group, topic_ids: Iterable[int]) -> None:
        """Have a group keep these topics. `why_no_room` has no objection, and the topics exist."""
        added = {}
        for topic_id in topic_ids:
            if topic_id not in group.topics:
                topic = self._topics.with_id(topic_id)
                assert topic is not None, f"topic {topic_id} was checked"
                added[topic_id] = Ownership(len(topic.partitions))
        if added:  # ascending, as a snapshot has them: a loop must take the same way on every node
            group.topics = dict(sorted((group.topics | added).items()))

    def set_metadata(self, changes: Iterable[tuple[Ownership, int, str]]) -> None:
        """Keep what a commit says beside the offset of each partition, as far as there is room."""
        total: int | None = None  # of all groups; counted at most once, when it is needed
        for ownership, partition, text in changes:
            before = ownership.metadata.pop(partition, "")
            if total is not None:
                total -= len(before)
            size = len(text.encode())
            if size > FAIR_METADATA_BYTES:  # else all of them fit
                if total is None:
                    total = self.metadata_size()
                if size + total > MAX_ALL_METADATA:
                    continue
            if text:
                ownership.metadata[partition] = text
                if total is not None:
                    total += len(text)

    def metadata_size(self) -> int:
        """Return the characters of all commit metadata."""
        kept = (each.metadata.values() for group in self for each in group.topics.values())
        return sum(sum(map(len, texts)) for texts in kept)

    def why_no_room(self, group: Group, topic_ids: Iterable[int]) -> Refused | None:
        """Return why the group cannot keep these topics, too, or None."""
        added = 0
        for topic_id in dict.fromkeys(topic_ids):
            topic = self._topics.with_id(topic_id)
            if topic_id not in group.topics and topic is not None:
                added += len(topic.partitions)
        return self._why_full(added, f"group {group.name}")

    def why_not_grow(self, topic: Topic, partitions: int) -> Refused | None:
        """Return why the groups that read a topic have no room for so many partitions more, or None."""
        readers = sum(topic.topic_id in group.topics for group in self)
        return self._why_full(readers * partitions, f"topic {topic.name}")

    def _why_full(self, added: int, what: str) -> Refused | None:
        if not added or sum(each.partition_count for each in self) + added <= MAX_PARTITIONS:
            return None
        problem = f"groups keep at most {MAX_PARTITIONS} partitions, {added} more do not fit"
        return Refused(Reason.BAD_REQUEST, f"{what}: {problem}: delete a group")

    # Hooks ------------------------------------------------------------------------------------

    def forget_topic(self, topic_id: int, context: Context) -> None:
        """See Part."""
        for group in self:
            settings = group.settings
            is_for_dead = settings.dead_letters == topic_id
            if is_for_dead:  # records would be tried for ever, or be lost
                settings.dead_letters, settings.paused_for_ms = 0, FOR_EVER_MS
                settings.pause_reason = "the topic of its dead letters was deleted"
            if group.topics.pop(topic_id, None) is not None or is_for_dead:
                self.change(group)

    def rewind_time(self, context: Context) -> None:
        """See Part."""
        for group in self:
            if group.emptied_ms > context.time_ms:
                group.emptied_ms, group.frozen = context.time_ms, None

    def lift_starts(self, topic_ids: Collection[int], context: Context) -> None:
        """See Part: an offset whose record is gone moves to the first one there is, or the group stops."""
        topics = list(filter(None, map(self._topics.with_id, dict.fromkeys(topic_ids))))
        order = {topic.topic_id: position for position, topic in enumerate(topics)}
        for group in self:
            if group.is_classic:  # `auto.offset.reset` decides
                continue
            for position in sorted(order[each] for each in order.keys() & group.topics.keys()):
                topic = topics[position]
                ownership = group.topics[topic.topic_id]
                for number, each in enumerate(topic.partitions):
                    offset = ownership.offset(number)
                    if offset is not None and offset < each.start_offset:
                        self._lift(group, topic.topic_id, number, each.start_offset, context)

    def add_partitions(self, topic: Topic, context: Context) -> None:
        """A topic has more partitions: each group that reads it begins there with the first record."""
        for group in self:
            ownership = group.topics.get(topic.topic_id)
            if ownership is not None:
                first = len(ownership)
                ownership.grow(len(topic.partitions))
                for partition in range(first, len(ownership)):
                    if not group.is_classic:
                        ownership.set_offset(partition, 0, context.time_ms)
                    ownership.grant(partition, 0, context.stamp)
                group.regroup(context)
                self.change(group)

    def _lift(self, group: Group, topic_id: int, partition: int, start: int, context: Context) -> None:
        ownership = group.topics[topic_id]
        gone = start - (ownership.offset(partition) or 0)
        settled = ownership.settled.get(partition)
        if settled is not None:
            gone -= settled.count_below(start)
            start = settled.lift(start)
        lost = f"{gone} records are gone"
        if group.kind == entry_pb2.GROUP_ORDERED and group.settings.on_gap == entry_pb2.GAP_STOP:
            ownership.stopped_at.setdefault(partition, ownership.offset(partition) or 0)
            ownership.grant(partition, 0, context.stamp)
            group.tell(context, "stopped", topic_id=topic_id, partition=partition, partitions=1, reason=lost)
            group.regroup(context)
        else:
            group.tell(context, "skipped", topic_id=topic_id, partition=partition, partitions=1, reason=lost)
        ownership.offsets[partition] = start + 1
        self.change(group)

    def _why_bad(self, settings: entry_pb2.GroupSettings) -> Refused | None:
        if settings.assignor not in ASSIGNORS:
            problem = f"assignor: expected one of {', '.join(ASSIGNORS[1:])}, got {settings.assignor[:40]!r}"
            return Refused(Reason.BAD_REQUEST, problem)
        if settings.dead_letters and self._topics.with_id(settings.dead_letters) is None:
            return unknown_id(settings.dead_letters)
        if settings.ByteSize() > MAX_SETTINGS_BYTES:
            return Refused(Reason.BAD_REQUEST, f"settings: at most {MAX_SETTINGS_BYTES} bytes")
        return None

    # Operations -------------------------------------------------------------------------------

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        """See Part."""
        return {
            "create_group": Handler(self._check_creation, self._create, level=2),
            "configure_group": Handler(self._check_settings, self._configure, level=2),
            "delete_group": Handler(self._check_deletion, self._delete, level=2),
        }

    def _check_creation(self, creation: entry_pb2.CreateGroup, _context: Context) -> Refused | None:
        name = creation.name
        if not 1 <= len(name.encode()) <= MAX_NAME_BYTES or has_controls(name):
            problem = f"group name: expected 1 to {MAX_NAME_BYTES} bytes without control characters"
            return Refused(Reason.BAD_NAME, problem)
        existing = self._by_name.get(name)
        if existing is not None:
            metadata = (("group_id", str(existing.group_id)),)
            return Refused(Reason.GROUP_EXISTS, f"group {name} exists", metadata)
        if len(self._by_id) >= MAX_GROUPS:
            problem = f"groups: there are {MAX_GROUPS}, as many as may be: delete some"
            return Refused(Reason.BAD_REQUEST, problem)
        if creation.kind not in (
            entry_pb2.GROUP_ORDERED,
            entry_pb2.GROUP_QUEUE,
        ):  # sync_group makes classic ones
            return Refused(Reason.UNSUPPORTED, f"group {name}: kind {creation.kind} is not in this version")
        return self._why_bad(creation.settings)

    def _create(self, creation: entry_pb2.CreateGroup, _finding: None, context: Context) -> GroupCreated:
        settings = entry_pb2.GroupSettings()
        settings.CopyFrom(creation.settings)
        group = Group(
            context.stamp, creation.name, creation.kind, settings, creation.creator, epoch=context.stamp
        )
        group.emptied_ms = context.time_ms
        group.tell(context, "created")
        self._add(group)
        self.change(group)
        return GroupCreated(group.group_id)

    def _check_settings(self, request: entry_pb2.ConfigureGroup, _context: Context) -> Group | Refused:
        return self._why_bad(request.settings) or self.find(request.group_id)

    def _configure(
        self, request: entry_pb2.ConfigureGroup, group: Group, context: Context
    ) -> GroupConfigured:
        group.settings.CopyFrom(request.settings)
        group.emptied_ms = context.time_ms
        group.tell(context, "configured")
        group.regroup(context)  # another assignor may decide otherwise
        self.change(group)
        return GroupConfigured(group.group_id)

    def _check_deletion(self, deletion: entry_pb2.DeleteGroup, _context: Context) -> Group | Refused:
        group = self.find(deletion.group_id)
        if isinstance(group, Refused):
            return group
        if group.members:
            problem = f"group {group.name} has {len(group.members)} members: stop them first"
            return Refused(Reason.GROUP_NOT_EMPTY, problem)
        if deletion.emptied_ms not in (0, group.emptied_ms):
            return Refused(Reason.STALE_EPOCH, f"group {group.name}: used since it was to be deleted")
        return group

    def _delete(self, _deletion: entry_pb2.DeleteGroup, group: Group, _context: Context) -> GroupDeleted:
        del self._by_id[group.group_id]
        del self._by_name[group.name]
        self._changed[group.group_id] = True
        return GroupDeleted(group.group_id)

    def _add(self, group: Group) -> None:
        self._by_id[group.group_id] = group
        self._by_name[group.name] = group

    # Snapshots --------------------------------------------------------------------------------

    def save(self) -> Saved:
        """See Part. Only groups that changed since the last call are copied: 40 bytes a partition."""
        return partial(_write, [group.freeze() for group in self])

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        """See Part."""
        return partial(self._adopt, [Group.of(state) for state in snapshot.groups])

    def _adopt(self, groups: Sequence[Group]) -> None:
        self._changed.update(dict.fromkeys(self._by_id, True))
        self._by_id.clear()
        self._by_name.clear()
        for group in groups:
            self._add(group)
            self._changed[group.group_id] = True


def _write(groups: Sequence[FrozenGroup], _snapshot: entry_pb2.StateSnapshot) -> Iterable[bytes]:
    return [group.fragment() for group in groups]
