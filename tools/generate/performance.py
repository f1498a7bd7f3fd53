"""Fills the tables of docs/performance.md and README.md from bench/results/.

A row of the page that begins with the name of a case keeps its description; its other cells are generated.
Those of latest.json must come from one run of one commit, with an optimized Python. The other JSON files have
the long cases, which run separately. A text file is a command's output, whose table fills its section.

    python -m tools.generate.performance [--cases]
"""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections import defaultdict
from typing import Any

from tools.generate import ROOT, CannotGenerate, Files, refresh

PAGE = ROOT / "docs" / "performance.md"
README = ROOT / "README.md"
RESULTS = ROOT / "bench" / "results" / "latest.json"
GRPC_RESULTS = RESULTS.with_name("grpc.json")
READ_RESULTS = RESULTS.with_name("random-reads.json")

_ROW = re.compile(r"^\| `(?P<case>[a-z0-9-]+)` \| (?P<work>[^|]+) \|.*$", re.MULTILINE)
_SECTION = re.compile(r"(<!-- begin (\w+):.*?-->\n).*?(<!-- end \2 -->)", re.DOTALL)
_PEERS = {
    "nats": "NATS",
    "nats-memory": "NATS without fsync",
    "postgres": "PostgreSQL",
    "valkey-memory": "Valkey",
}
_SYSTEMS = ("nats", "etcd", "postgres")  # the peers with the same durability, as in the README's columns
_LIMITS = {"produce-pipelined-1k": "plain files", "failover-frozen": "the election alone"}
_FLOOR = "plain asyncio"  # ends the description of a limit that bench/floor.py has measured
_VERSION = re.compile(r"\b(?:nats-server|etcd|PostgreSQL|Valkey) \d[\d.]*")
_SET_UPS = ("direct", "balancer", "forked", "login", "kafka")
_HEADLINES = {
    "produce-per-record": "pipelined writes, one call per record",
    "replay-singles": "replay of records that were written one at a time",
    "produce-concurrent": "64 coroutines that each await their write",
    "grpc-leader-64": "64 writers over [plain gRPC](docs/performance.md#plain-grpc), with h2load",
    "stream-leader": "one [gRPC stream](docs/performance.md#grpc-streams) of single records (etcd: 64 calls)",
    "produce-awaited": "one write at a time, over the [fast wire](docs/wire.md)",
    "failover-frozen": "pause of writes when the leader freezes",
    "memory-idle": "memory of an idle node",
}


def number(value: float) -> str:
    """Return a value with three significant digits."""
    return f"{float(f'{value:.3g}'):,.10g}"


def row(result: dict[str, Any], work: str) -> str:
    """Return the page's row of one case."""
    case, peers = result["case"], result["peers"]
    ours = f"**{number(result['value'])}** {result['unit']}"
    if len(result["values"]) > 1:
        ours += f" ({number(result['min'])} to {number(result['max'])})"
    others = [f"{_PEERS.get(name, name)}: {number(each['value'])}" for name, each in peers.items()]
    if case in _LIMITS:
        others.append(f"{_LIMITS[case]}: {number(result['limit'])}")
    elif (result["limit_is"] or "").endswith(_FLOOR):
        others.append(f"{_FLOOR}: {number(result['limit'])}")
    systems = {_PEERS.get(name, name): peers[name] for name in _SYSTEMS if name in peers}
    loads = [
        f"{name} {each['figures']['client_cores']:.0%}".lstrip()
        for name, each in {"": result, **systems}.items()
        if systems and not case.startswith(("memory", "failover"))
    ]
    cells = [f"`{case}`", work, ours, "; ".join(others), "; ".join(loads)]
    while not cells[-1]:  # so that a table can omit columns that none of its cases fills
        cells.pop()
    return f"| {' | '.join(cells)} |"


def headlines(results: dict[str, Any]) -> str:
    """Return the README's table, with the best value of each row in bold."""
    lines = ["| | quorumlog | NATS JetStream | etcd | PostgreSQL |", "|---|--:|--:|--:|--:|"]
    for case, work in _HEADLINES.items():
        result = results[case]
        values = [result["value"], *(result["peers"].get(name, {}).get("value") for name in _SYSTEMS)]
        best = number((max if result["better"] == "higher" else min)(filter(None, values)))
        shown = [number(each) if each else "" for each in values]
        cells = [f"**{each}**" if each == best else each for each in shown]
        lines.append(f"| {work}, {result['unit']} | {' | '.join(cells)} |")
    short, long, embedded = (
        number(results[f"random-reads-{size}"]["value"]) for size in ("1e4", "1e7", "embedded-1e7")
    )
    by_offset = (
        f"`read()` of one record takes {short} ms at a follower in a log of 10,000 records, and {long} ms in "
        f"one of 10 million.\nAn embedded log of 10 million records needs {embedded} ms."
    )
    return "\n".join([*lines, "", by_offset, ""])


def longest_pauses(table: str) -> str:
    """Reduce the pauses beside a sick node to one row per fault, with the longest of each set-up."""
    titles, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines())
    pauses: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for set_up, fault, node, *cells in rows:
        for client, cell in zip(titles[3:], cells, strict=True):
            if cell:
                column = client if client == "kafka" else set_up
                pauses[f"{node}: {fault}"][column].append(float(cell))
    lines = [f"| fault | {' | '.join(_SET_UPS)} |", "|---|" + "--:|" * len(_SET_UPS)]
    for fault, by_column in pauses.items():
        longest = [str(max(by_column[column])) for column in _SET_UPS]
        lines.append(f"| {fault} | {' | '.join(longest)} |")
    return "\n".join(lines) + "\n"


def grpc_table(run: dict[str, Any]) -> str:
    """Return the rates of plain gRPC calls, each with its ratio to etcd's, and where they come from."""
    lines = ["| Requests per second | etcd | Log | Records | Empty grpcio server |", "|---|--:|--:|--:|--:|"]
    for result in run["cases"]:
        peers = result["peers"]
        if "Records" not in peers:
            continue
        etcd = peers["etcd"]["value"]
        work = result["conditions"].partition(";")[0]
        cells = [f"{work} (`{result['case']}`)", number(etcd)]
        for side in (result, peers["Records"], peers.get("empty grpcio")):
            cells.append(f"{number(side['value'])} (**{side['value'] / etcd:.2f}**)" if side else "")
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join([*lines, "", provenance(run)])


def streams_table(run: dict[str, Any]) -> str:
    """Return the rates of one gRPC stream, each with its ratio to etcd's."""
    results = [each for each in run["cases"] if each["case"].startswith("stream-")]
    peers = results[0]["peers"]
    rates = {f"{each['conditions'].partition(';')[0]} (`{each['case']}`)": each["value"] for each in results}
    rates["an empty grpcio server"] = peers["empty grpcio"]["value"]
    etcd = rates["etcd, with 64 calls in flight on one connection"] = peers["etcd"]["value"]
    lines = ["| Stream | Records per second | Ratio to etcd |", "|---|--:|--:|"]
    lines += [f"| {work} | {number(rate)} | **{rate / etcd:.2f}** |" for work, rate in rates.items()]
    return "\n".join(lines) + "\n"


def provenance(run: dict[str, Any]) -> str:
    """Return where the figures come from."""
    peers = sorted({each for result in run["cases"] for each in _VERSION.findall(result["conditions"])})
    return (
        f"Commit {run['commit']}, measured on {run['measured'][:10]} on {run['machine']}, beside\n"
        f"{', '.join(peers)}. An fdatasync took {run['limits']['fdatasync_ms']:.2f} ms.\n"
    )


def why_unpublishable(run: dict[str, Any], cases: list[str]) -> str:
    """Return what is wrong with a run, or ""."""
    if missing := {*cases, *_HEADLINES} - {*separate_results()} - {each["case"] for each in run["cases"]}:
        return f"no result for {', '.join(sorted(missing))}"
    if not re.fullmatch("[0-9a-f]+", run["commit"]):
        return f"expected the results of an unchanged commit, got {run['commit']}"
    return "expected the results of an optimized Python" if "without" in run["machine"] else ""


def cases() -> list[str]:
    """Return the cases of the main run that the page has a row for."""
    separate = separate_results()
    return [match["case"] for match in _ROW.finditer(PAGE.read_text()) if match["case"] not in separate]


def separate_results() -> dict[str, Any]:
    """Return the results of the long cases."""
    runs = (json.loads(path.read_text()) for path in RESULTS.parent.glob("*.json") if path != RESULTS)
    return {each["case"]: each for run in runs for each in run["cases"]}


def files() -> Files:
    """Yield the page and the README with the figures of the latest run."""
    run = json.loads(RESULTS.read_text())
    if problem := why_unpublishable(run, cases()):
        raise CannotGenerate(f"{RESULTS.name}: {problem}; run `make bench PUBLISH=1`")
    results = separate_results() | {each["case"]: each for each in run["cases"]}
    sections = {"provenance": provenance(run), "headlines": headlines(results)}
    grpc_run = json.loads(GRPC_RESULTS.read_text())
    sections |= {"grpc": grpc_table(grpc_run), "streams": streams_table(grpc_run)}
    sections["random_reads"] = provenance(json.loads(READ_RESULTS.read_text()))
    for path in RESULTS.parent.glob("*.txt"):
        sections[path.stem] = "".join(re.findall(r"(?m)^\|.*\n", path.read_text()))
    sections["sick_nodes"] = longest_pauses(sections["sick_nodes"])
    for path in (PAGE, README):
        text = _SECTION.sub(lambda match: match[1] + sections[match[2]] + match[3], path.read_text())
        if path == PAGE:
            text = _ROW.sub(lambda match: row(results[match["case"]], match["work"]), text)
        yield path, text


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m tools.generate.performance")
    parser.add_argument("--cases", action="store_true", help="only print the cases of the page")
    if parser.parse_args().cases:
        print(",".join(cases()))
    else:
        sys.exit(refresh([files]))
