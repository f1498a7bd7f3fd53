"""Named checks of this node's health, as Kubernetes and etcd have them, for /livez and /readyz.

    livez    ping         the process answers
    readyz   serving      it has started, and is not stopping
             leader       it knows the leader
             caught_up    it is fit to serve reads: see raft_group/read_fitness.py
             member       its votes and copies count
             disk_space   its disk is not full
             data_intact  nothing that it stores is damaged

Being alive depends on no other node: a restart because the peers are away helps no caller. Ready means
that reads here are fresh and writes find their way.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from quorumlog.node.raft_group.read_readiness import ReadReadiness
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.consensus import Consensus

Check = Callable[[], str]  # why not; empty: it is well


@dataclass(frozen=True, slots=True)
class Report:
    """The results of checks: by name why one failed, or nothing. Those in `excluded` do not count."""

    path: str
    results: Mapping[str, str]
    excluded: frozenset[str]
    unknown: frozenset[str]  # asked to be excluded, and there is no such check

    @property
    def passed(self) -> bool:
        """Whether all that count are well."""
        return not any(why for name, why in self.results.items() if name not in self.excluded)

    def lines(self) -> list[str]:
        """Return a line for each check, in the words of Kubernetes."""
        lines = [self._line(name, why) for name, why in self.results.items()]
        if self.unknown:
            lines.append(f"warn: cannot exclude unknown checks: {', '.join(sorted(self.unknown))}")
        return [*lines, f"{self.path} check {'passed' if self.passed else 'failed'}"]

    def _line(self, name: str, why: str) -> str:
        if name in self.excluded:
            return f"[+]{name} excluded: ok"
        return f"[-]{name} failed: {why}" if why else f"[+]{name} ok"


class Checks:
    """The checks of one node."""

    def __init__(self, consensus: Consensus, readiness: ReadReadiness) -> None:
        self._consensus = consensus
        self.unready = "the node is starting"  # set at start and stop; empty: it serves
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
    def lacks_state(self) -> bool:
        """Does this node know no topic, since its state is lost?"""
        return self._consensus.lacks_state

    def live(self, excluded: Collection[str] = ()) -> Report:
        """Is the process alive?"""
        return _run("livez", self._live, excluded)

    def ready(self, excluded: Collection[str] = ()) -> Report:
        """Should this node be sent requests?"""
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
