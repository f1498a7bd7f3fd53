"""Fills the tables of the performance page, the README and bench/results/README.md from bench/results/.

A row that begins with the name of a case keeps its description; its other cells are generated. The page and
the README use latest.json, which must come from an unchanged commit and an optimized Python. The ratios of
settings are in settings.json, the tails of delivery in tail.json, the streams with keys in key-streams.json,
the calls for a key in key-reads.json and key-appends.json, and the other files have the minor cases. A text
file is a command's output, whose table fills its section.

    python -m tools.generate.performance [--cases]
"""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

from tools.generate import ROOT, CannotGenerate, Files, refresh

PAGE = ROOT / "docs" / "reference" / "performance.md"
README = ROOT / "README.md"
RESULTS = ROOT / "bench" / "results" / "latest.json"
MINOR_PAGE = RESULTS.with_name("README.md")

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
_GRPC_CASES = ("grpc-leader-64", "grpc-follower-64", "grpc-leader-1", "grpc-read-stale", "stream-leader")
_PARTITION_COSTS = {
    "keyed-send-100": "awaited writes",
    "keyed-submit-100": "pipelined writes",
    "keyed-replay-100": "a short replay",
    "keyed-history-100": "a long replay",
}
_SETTING_WORKS = {"send": "64 awaiting writers", "submit": "Pipelined writes", "replay": "Replay"}
_HEADLINES = {
    "Writes and reads": {
        "produce-per-record": "pipelined writes, one call per record",
        "produce-concurrent": "64 coroutines that each await their write",
        "produce-awaited": "one write at a time",
        "replay-singles": "replay of records that were written one at a time",
        "failover-frozen": "pause of writes when the leader freezes",
        "memory-idle": "memory of an idle node",
    },
    "Keys": {
        "key-reads-1e6-python": "a key's 20 records among a million",
        "key-reads-5e6-python": "the same among 5 million",
        "key-appends-python": "16 callers that each read a key, and append if it is unchanged",
    },
    "Queues and event streams": {
        "queue-jobs": "10 workers that await each acknowledgement",
        "event-streams-1000": "median delivery to 1,000 event streams",
    },
}
_KEY_RUNS = ("key-reads", "key-appends")  # prefixes of cases, each with its own file
_INTERFACES = {"python": "Python", "grpc": "gRPC", "http": "HTTP"}
# By the case's name without its interface: the work, and what it is compared with.
_KEY_CALLS = {
    "key-reads-1e6": ("a key's 20 records among a million", "NATS's filtered consumer"),
    "key-reads-5e6": ("the same among 5 million", "PostgreSQL"),
    "key-reads-restarted": ("the same after a restart of all nodes", "PostgreSQL"),
    "key-reads-growth": ("the same among 5 million", "100,000 records"),
    "key-reads-unknown": ("an unknown key among 5 million", "100,000 records"),
    "key-reads-files": ("20 records among a million, in a thousand segments", "a few segments"),
    "key-reads-small": ("20 records among 100,000, in batches of four", "PostgreSQL"),
    "key-reads-entity": ("200 records among 100,000", "PostgreSQL"),
    "key-reads-newest": ("a key's newest record among a million", "NATS's direct get"),
    "key-appends": ("16 callers that each read their key, and append if it is unchanged", "NATS"),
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
        if systems and "client_cores" in each["figures"] and not case.startswith(("memory", "failover"))
    ]
    cells = [f"`{case}`", work, ours, "; ".join(others), "; ".join(loads)]
    while not cells[-1]:  # so that a table can omit columns that none of its cases fills
        cells.pop()
    return f"| {' | '.join(cells)} |"


def headline(result: dict[str, Any], work: str) -> str:
    """Return the README's row of one case, with the best value in bold."""
    values = [result["value"], *(result["peers"].get(name, {}).get("value") for name in _SYSTEMS)]
    best = number((max if result["better"] == "higher" else min)(filter(None, values)))
    shown = [number(each) if each else "" for each in values]
    cells = [f"**{each}**" if each == best else each for each in shown]
    return f"| {work}, {result['unit']} | {' | '.join(cells)} |"


def headlines(results: dict[str, Any]) -> str:
    """Return the README's table."""
    lines = ["| | quorumlog | NATS JetStream | etcd | PostgreSQL |", "|---|--:|--:|--:|--:|"]
    for title, works in _HEADLINES.items():
        lines.append(f"| **{title}** | | | | |")
        lines += [headline(results[case], work) for case, work in works.items()]
    return "\n".join([*lines, ""])


def keys_table(runs: list[dict[str, Any]]) -> str:
    """Return the calls for a key through each interface, with their times as ratios to the other side's."""
    results = by_case(*runs)
    lines = [f"| Work | Compared with | {' | '.join(_INTERFACES.values())} |", "|---|---|--:|--:|--:|"]
    for case, (work, other) in _KEY_CALLS.items():
        own = [results[f"{case}-{each}"] for each in _INTERFACES]
        cells = [f"{number(each['value'])} (**{1 / each['ratio']:.2g}**)" for each in own]
        lines.append(f"| {work}, {own[0]['unit']} | {other} | {' | '.join(cells)} |")
    return "\n".join([*lines, "", *dict.fromkeys(map(source_of, runs)), ""])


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
    """Return the rates of plain gRPC calls, each with its ratio to etcd's."""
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
    return "\n".join(lines) + "\n"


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


def partition_costs(results: dict[str, Any]) -> str:
    """Return the rates over 100 partitions as ratios to one. No other place states that cost."""
    ratios = [
        f"**{results[case]['value'] / results[case]['peers']['one partition']['value']:.2f}**"
        for case in _PARTITION_COSTS
    ]
    return (
        f"| | {' | '.join(_PARTITION_COSTS.values())} |\n|---|{'--:|' * len(ratios)}\n"
        f"| rate over 100 partitions, as a ratio to one | {' | '.join(ratios)} |\n"
    )


def settings_table(run: dict[str, Any]) -> str:
    """Return the rates with each setting as ratios to the defaults, and where they come from."""
    ratios: dict[str, dict[str, float]] = defaultdict(dict)
    for result in run["cases"]:
        ratios[result["conditions"].partition(";")[0]][result["case"].rpartition("-")[2]] = result["ratio"]
    lines = [f"| Setting | {' | '.join(_SETTING_WORKS.values())} |", "|---|" + "--:|" * len(_SETTING_WORKS)]
    for setting, by_work in ratios.items():
        lines.append(f"| {setting} | {' | '.join(f'{by_work[work]:.2f}' for work in _SETTING_WORKS)} |")
    return "\n".join([*lines, "", source_of(run), ""])


def tails_table(run: dict[str, Any]) -> str:
    """Return the tails of delivery, and where they come from. The keyed streams state the median."""
    lines = ["| Case | System | p99 | p99.9 |", "|---|---|--:|--:|"]
    for result in run["cases"]:
        for name, side in {"quorumlog": result, "NATS": result["peers"]["nats"]}.items():
            p999 = number(side["figures"]["p999_ms"])
            p99 = f"**{number(side['value'])}** ({number(side['min'])} to {number(side['max'])})"
            lines.append(f"| {result['case']} | {name} | {p99} | {p999} |")
    repeated = sum(result["figures"]["repeated_rounds"] for result in run["cases"])
    (nats,) = {each for result in run["cases"] for each in _VERSION.findall(result["conditions"])}
    return "\n".join([*lines, "", source_of(run), f"The peer is {nats}. Repeated rounds: {repeated}.", ""])


def key_streams_table(run: dict[str, Any]) -> str:
    """Return delivery, a bystander's writes and the leader's CPU for each load, and where they come from."""
    lines = [
        "| Streams | Records per second | Delivery: median | p99 | longest "
        "| Bystander: median | p99 | Leader CPU |",
        "|---|" + "--:|" * 7,
    ]
    for result in run["cases"]:
        figures = result["figures"]
        delivery = [figures.get(f"delivery_{each}_ms") for each in ("median", "p99", "longest")]
        cells = [
            result["conditions"].partition(";")[0],
            number(figures["records_per_s"]),
            *(number(each) if each else "" for each in delivery),
            f"{number(result['value'])} ({number(result['min'])} to {number(result['max'])})",
            number(figures["bystander_p99_ms"]),
            f"{figures['leader_cores']:.0%}",
        ]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join([*lines, "", source_of(run), ""])


def source_of(run: dict[str, Any]) -> str:
    """Return where the figures of a separate run come from."""
    return f"Commit {run['commit']}, measured on {run['measured'][:10]} on {run['machine']}."


def provenance(run: dict[str, Any]) -> str:
    """Return where the figures come from."""
    peers = sorted({each for result in run["cases"] for each in _VERSION.findall(result["conditions"])})
    return (
        f"Commit {run['commit']}, measured on {run['measured'][:10]} on {run['machine']}, beside\n"
        f"{', '.join(peers)}. An fdatasync took {run['limits']['fdatasync_ms']:.2f} ms.\n"
    )


def runs_table(runs: dict[str, Any]) -> str:
    """Return where each file of results comes from."""
    lines = ["| File | Commit | Machine |", "|---|---|---|"]
    lines += [f"| [{name}]({name}) | {run['commit']} | {run['machine']} |" for name, run in runs.items()]
    return "\n".join(lines) + "\n"


def why_unpublishable(run: dict[str, Any], cases: list[str]) -> str:
    """Return what is wrong with the run of the main cases, or ""."""
    if missing := {*cases} - {*by_case(run)}:
        return f"no result for {', '.join(sorted(missing))}"
    if not re.fullmatch("[0-9a-f]+", run["commit"]):
        return f"expected the results of an unchanged commit, got {run['commit']}"
    if "without" in run["machine"]:
        return "expected the results of an optimized Python"
    return ""


def cases() -> list[str]:
    """Return the cases of the page and the README that belong to the main run."""
    rows = (match["case"] for match in _ROW.finditer(PAGE.read_text()))
    headline_cases = (case for works in _HEADLINES.values() for case in works)
    named = dict.fromkeys((*rows, *_GRPC_CASES, *headline_cases))
    return [case for case in named if not case.startswith(_KEY_RUNS)]


def by_case(*runs: dict[str, Any]) -> dict[str, Any]:
    """Return the results of these runs. Raises CannotGenerate if a case has two."""
    results: dict[str, Any] = {}
    for result in (each for run in runs for each in run["cases"]):
        if result["case"] in results:
            raise CannotGenerate(f"bench/results has two results for {result['case']}; delete the older one")
        results[result["case"]] = result
    return results


def filled(page: Path, sections: dict[str, str], results: dict[str, Any]) -> str:
    """Return a page with these sections, and with these results in its rows."""
    text = _SECTION.sub(lambda match: match[1] + sections[match[2]] + match[3], page.read_text())
    return _ROW.sub(lambda match: row(results[match["case"]], match["work"]), text) if results else text


def files() -> Files:
    """Yield the three pages with their figures."""
    runs = {path.name: json.loads(path.read_text()) for path in sorted(RESULTS.parent.glob("*.json"))}
    results = by_case(*runs.values())
    run = runs[RESULTS.name]
    if problem := why_unpublishable(run, cases()):
        raise CannotGenerate(f"{RESULTS.name}: {problem}; run `make bench PUBLISH=1`")
    sections = {"grpc": grpc_table(run), "streams": streams_table(run), "provenance": provenance(run)}
    sections["partitions"] = partition_costs(by_case(run))
    key_runs = [runs[f"{name}.json"] for name in _KEY_RUNS]
    sections["keys"] = keys_table(key_runs)
    sections["settings"] = settings_table(runs["settings.json"])
    sections["tails"] = tails_table(runs["tail.json"])
    sections["key_streams"] = key_streams_table(runs["key-streams.json"])
    yield PAGE, filled(PAGE, sections, by_case(run, *key_runs))
    yield README, filled(README, {"headlines": headlines(by_case(run, *key_runs))}, {})

    sections = {"minor_grpc": grpc_table(runs["grpc.json"]), "runs": runs_table(runs)}
    for path in RESULTS.parent.glob("*.txt"):
        sections[path.stem] = "".join(re.findall(r"(?m)^\|.*\n", path.read_text()))
    sections["sick_nodes"] = longest_pauses(sections["sick_nodes"])
    yield MINOR_PAGE, filled(MINOR_PAGE, sections, results)


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m tools.generate.performance")
    parser.add_argument("--cases", action="store_true", help="only print the cases of the page")
    if parser.parse_args().cases:
        print(",".join(cases()))
    else:
        sys.exit(refresh([files]))
