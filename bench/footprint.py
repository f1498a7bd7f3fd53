"""What clients cost a cluster, counted from outside: unary calls and connections."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from prometheus_client.parser import text_string_to_metric_families

_TIMEOUT_S = 60.0  # a node may be overloaded
_ESTABLISHED = "01"


def unary_calls(http_addresses: Iterable[str]) -> Counter[str]:
    """Return the unary calls that some nodes have served, by method. Those of other nodes count, too."""
    calls: Counter[str] = Counter()
    for address in http_addresses:
        with build_opener(ProxyHandler({})).open(f"http://{address}/metrics", timeout=_TIMEOUT_S) as response:
            text = response.read().decode()
        for family in text_string_to_metric_families(text):
            for sample in family.samples:
                if sample.name == "quorumlog_request_duration_seconds_count":
                    calls[sample.labels["method"]] += int(sample.value)
    return calls


def connections() -> set[str]:
    """Return the sockets of this process's established TCP connections."""
    own = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):  # closed meanwhile
            own.add(os.readlink(descriptor))
    tables = Path("/proc/self/net").glob("tcp*")  # grpcio reaches IPv4 addresses through IPv6 sockets
    rows = (line.split() for table in tables for line in table.read_text().splitlines())
    return own & {f"socket:[{row[9]}]" for row in rows if row[3] == _ESTABLISHED}
