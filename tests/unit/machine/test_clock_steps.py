"""Forward jumps of the cluster's clock do not count as elapsed time."""

from quorumlog.node.machine import clock_changes
from quorumlog.node.machine.machine import LogMachine
from quorumlog.proto.entry import entry_parts
from quorumlog.proto.entry_pb2 import EntryHeader
from quorumlog.storage.format import KIND_COMMANDS
from quorumlog.storage.format.frame import Frame
from tests.support.commands import create, machine_on_log


def test_steps_shift_earlier_times_are_merged_and_survive_a_snapshot(tmp_path, monkeypatch):
    monkeypatch.setattr(clock_changes, "MAX_STEPS", 2)
    with machine_on_log(tmp_path) as node:
        node.entry(create("orders"))
        for time_ms in (10_000, 20_000, 30_000):
            header = EntryHeader(step_ms=5_000, commands=[{}]).SerializeToString()
            parts, log = entry_parts(time_ms, node.machine.feature_level, [header], []), node.log
            node.take(Frame.build(log.last_index + 1, 1, KIND_COMMANDS, parts, 0, log.last_chain))
        restored = LogMachine(node.log.offset_indexes)
        restored.restore(node.machine.applied_index + 1, node.machine.snapshot())
    for changes in (node.machine.clock_changes, restored.clock_changes):
        assert changes.steps == [(20_000, 10_000), (30_000, 5_000)]
        assert [changes.after_steps_ms(each) for each in (1_000, 21_000, 31_000)] == [16_000, 26_000, 31_000]
