"""Named health checks for /livez and /readyz, in the style of Kubernetes and etcd.

    livez    ping         the process responds
    readyz   serving      the node has started, and is not stopping
             leader       it knows the leader
             caught_up    it is ready to serve reads: see reading/read_readiness.py
             member       it is a voter
             disk_space   its disk is not full
             data_intact  none of its files is corrupt

Liveness depends on no other node, because a restart does not help when the peers are down. Readiness means
that reads on this node are fresh and that writes reach the leader.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from quorumlog.node.reading.read_readiness import ReadReadiness
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.consensus import Consensus

Check = Callable[[], str]  # returns the reason for a failure, or an empty string


@dataclass(frozen=True, slots=True)
class Report:
    """The results of health checks: each check's failure reason by name, or "" if it passed."""

    path: str
    results: Mapping[str, str]
    excluded: frozenset[str]
    unknown: frozenset[str]  # excluded names that match no check

    @property
    def passed(self) -> bool:
        """Whether all checks passed, ignoring the excluded ones."""
        return not any(why for name, why in self.results.items() if name not in self.excluded)

    def lines(self) -> list[str]:
        """Return a line for each check, in the format of Kubernetes."""
        lines = [self._line(name, why) for name, why in self.results.items()]
        if self.unknown:
            lines.append(f"warn: cannot exclude unknown checks: {', '.join(sorted(self.unknown))}")
        return [*lines, f"{self.path} check {'passed' if self.passed else 'failed'}"]

    def _line(self, name: str, why: str) -> str:
        if name in self.excluded:
            return f"[+]{name} excluded: ok"
        return f"[-]{name} failed: {why}" if why else f"[+]{name} ok"


class Checks:
    """The liveness and readiness checks of one node, for /livez and /readyz."""

    def __init__(self, consensus: Consensus, readiness: ReadReadiness) -> None:
        self._consensus = consensus
        self.unready = "the node is starting"  # empty while the node is serving
        self._live: dict[str, Check] = {"ping": lambda: ""}
        self._ready: dict[str, Check] = {
            "serving": lambda: self.unready,
            "leader": self._leader,
            "caught_up": lambda: readiness.why_unready,
            "member": self._member,
            "disk_space": self._disk_space,
            "data_intact": self._data_intact,
        }

    @property
    def lacks_snapshot(self) -> bool:
        """Whether this node has lost its snapshot, and so does not know which topics exist."""
        return self._consensus.lacks_snapshot

    def live(self, excluded: Collection[str] = ()) -> Report:
        """Run the liveness checks."""
        return _run("livez", self._live, excluded)

    def ready(self, excluded: Collection[str] = ()) -> Report:
        """Run the readiness checks."""
        return _run("readyz", self._ready, excluded)

    def _leader(self) -> str:
        return "" if self._consensus.leader_id else f"no leader is known in term {self._consensus.term}"

    def _member(self) -> str:
        return self._consensus.why_not_voting or ""

    def _disk_space(self) -> str:
        return "the disk is full" if Alarm.DISK_FULL in self._consensus.alarms else ""

    def _data_intact(self) -> str:
        return ", ".join(sorted(alarm for alarm in self._consensus.alarms if alarm.startswith(Alarm.DAMAGE)))


def _run(path: str, checks: Mapping[str, Check], excluded: Collection[str]) -> Report:
    asked = frozenset(excluded)
    return Report(
        path, {name: check() for name, check in checks.items()}, asked & set(checks), asked - set(checks)
    )
