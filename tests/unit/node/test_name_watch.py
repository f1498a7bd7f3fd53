"""The names of a new cluster's members: what the log says while the DNS does not know all of them."""

from __future__ import annotations

import logging
from collections.abc import Iterator

import pytest

from quorumlog.node.config.parse import Address
from quorumlog.node.peers.reachability import watch_names, why_unknown

MEMBERS = {f"pod-{number}": Address(f"pod-{number}.pods", 9651) for number in range(3)}


class FakeDns:
    """Knows more names each time that it is asked for the first of them."""

    def __init__(self, *known: set[int]) -> None:
        self._rounds: Iterator[set[int]] = iter(known)
        self._known: set[int] = set()

    async def why_unknown(self, host: str) -> str:
        if host == "pod-0.pods":
            self._known = next(self._rounds)
        return "" if int(host[4]) in self._known else "no such name"


async def watched(caplog: pytest.LogCaptureFixture, dns: FakeDns, *votes: bool) -> list[str]:
    caplog.set_level(logging.INFO)
    said = iter(votes)
    await watch_names(MEMBERS, lambda: next(said, False), dns.why_unknown, pause_s=0)
    return [record.getMessage() for record in caplog.records]


async def test_it_names_those_that_are_missing_until_there_are_none(caplog: pytest.LogCaptureFixture) -> None:
    assert await watched(caplog, FakeDns({0}, {0}, {0, 2}, {0, 1, 2})) == [
        "resolved the addresses of 1 of 3 members; waiting for pod-1.pods (no such name),"
        " pod-2.pods (no such name)",
        "resolved the addresses of 2 of 3 members; waiting for pod-1.pods (no such name)",
        "resolved the addresses of 3 of 3 members",
    ]


async def test_it_says_nothing_if_all_are_there(caplog: pytest.LogCaptureFixture) -> None:
    assert await watched(caplog, FakeDns({0, 1, 2})) == []


async def test_a_node_that_votes_knows_the_members_from_its_log(caplog: pytest.LogCaptureFixture) -> None:
    assert len(await watched(caplog, FakeDns({0}, {0}), False, False, True)) == 1


async def test_the_system_s_own_resolver_says_why(caplog: pytest.LogCaptureFixture) -> None:
    assert await why_unknown("localhost") == ""
    assert await why_unknown("no-such-host.invalid")
