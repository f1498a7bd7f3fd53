"""A node finds its memory and CPU limits, and sizes its budgets and caches from them."""

import pytest

from quorumlog.node.config.memory_sizes import MemorySizes
from quorumlog.node.config.node_config import ConfigError
from quorumlog.node.config.resources import AMPLE, Resources, detect_resources
from quorumlog.proto.protocol import MESSAGE_BYTES_MAX, MIB
from quorumlog.raft.config import IN_FLIGHT_BYTES, QUEUE_BYTES, RECENT_BYTES
from quorumlog.raft.proposals import ProposalSet
from quorumlog.storage.lifecycle.log_options import LogOptions
from tests.support.local_node import config_for

V1 = "4:memory:/docker/1\n2:cpu,cpuacct:/docker/1\n1:name=systemd:/\n0::/"


def detected(root, cgroups, files):
    files = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in (files | {"proc/self/cgroup": cgroups}).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")
    return detect_resources(root)


@pytest.mark.parametrize(
    ("cgroups", "files"),
    [
        ("0::/", {"memory.max": MIB, "cpu.max": "50 100"}),
        ("0::/a/b", {"a/memory.max": MIB, "a/b/memory.max": 2 * MIB, "a/cpu.max": "50 100"}),
        ("0::/a:b", {"a:b/memory.high": MIB, "a:b/memory.max": "max", "a:b/cpu.max": "50 100"}),
        (V1, {"memory/memory.limit_in_bytes": MIB, "cpu/cpu.cfs_quota_us": 50, "cpu/cpu.cfs_period_us": 100}),
        (
            V1,
            {
                "memory/docker/memory.limit_in_bytes": MIB,
                "cpu/docker/cpu.cfs_quota_us": 50,
                "cpu/docker/cpu.cfs_period_us": 100,
                "cpu/docker/1/cpu.cfs_quota_us": -1,
                "cpu/docker/1/cpu.cfs_period_us": 100,
            },
        ),
    ],
)
def test_the_lowest_limit_of_a_cgroup_and_its_ancestors_counts(tmp_path, cgroups, files):
    assert detected(tmp_path, cgroups, files) == Resources(MIB, 0.5)


def test_a_v1_memory_limit_counts_although_its_pod_is_not_mounted(tmp_path):
    stat = f"cache 5\nhierarchical_memory_limit {MIB}\nhierarchical_memsw_limit 7\ntotal_cache 5"
    files = {"memory/memory.limit_in_bytes": 2**63 - 4096, "memory/memory.stat": stat}
    assert detected(tmp_path, V1, files).memory_bytes == MIB


def test_without_a_limit_the_machine_counts(tmp_path):
    machine = detect_resources(tmp_path)
    files = {"memory.max": "max", "cpu.max": "max 100", "memory/memory.limit_in_bytes": 2**63 - 4096}
    files["memory/memory.stat"] = f"hierarchical_memory_limit {2**63 - 4096}"
    assert (
        detected(tmp_path, V1, files | {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 100}) == machine
    )


def test_the_setting_overrides_the_cgroup(tmp_path):
    assert config_for(tmp_path, limits__memory="256MiB").limits.sizes.requests == 32 * MIB
    with pytest.raises(ConfigError):
        config_for(tmp_path, limits__memory="0B")


@pytest.mark.parametrize(("megabytes", "cpus", "count"), [(256, 0.5, 0), (255, 0.5, 1), (256, 0.4, 1)])
def test_less_than_the_minimum_is_a_shortage(megabytes, cpus, count):
    assert len(Resources(megabytes * 10**6, cpus).shortages) == count


def test_ample_memory_gives_the_defaults_of_the_lower_layers():
    sizes = MemorySizes.of(AMPLE.memory_bytes)
    assert (sizes.raft_queue, sizes.raft_in_flight) == (QUEUE_BYTES, IN_FLIGHT_BYTES)
    assert (sizes.raft_recent, sizes.segment_indexes) == (RECENT_BYTES, LogOptions().index_bytes)


def test_the_smallest_node_can_queue_the_largest_request():
    assert ProposalSet(MemorySizes.of(1).raft_queue).has_capacity("client", MESSAGE_BYTES_MAX)
