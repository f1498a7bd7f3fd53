"""`make compare BASE=COMMIT [ROUNDS=9] [ONLY=case,...]`: this checkout beside another commit, in turns.

Each side has three nodes and one client, in an environment with only its runtime dependencies. Both get the
versions that this checkout pins, so that only the code differs. Each round runs every case on both sides, in
alternating order, so that other load affects both alike. The processes restart every few rounds, since two
clusters of the same code can differ by 5% for as long as they run.

Prints the median rates and the median of the ratios; the last line is JSON.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from quorumlog.local.addresses import free_ports

ROOT = Path(__file__).resolve().parent.parent
CHECKOUTS = ROOT / "var" / "compare"  # kept: the next run finds the environment
CONSTRAINTS = ROOT / "tools" / "ci" / "constraints.txt"
WORK = Path(__file__).with_name("usual_work.py")
START_TIMEOUT_S = 120.0
ROUNDS_PER_START = 3

_CONFIG = """\
cluster = "compare"
node_id = "n{number}"
data = "{data}"
peers = [{peers}]

[client]
listen = "127.0.0.1:{port}"

[peer]
listen = "127.0.0.1:{peer_port}"
"""
# Commits before it refuse the section.
_WIRE = """
[wire]
listen = "127.0.0.1:{wire_port}"
"""
_KAFKA = """
[kafka]
listen = "127.0.0.1:{kafka_port}"
"""


class Side:
    """Three nodes and a client of one checkout. `async with` starts them and leaves none behind."""

    def __init__(self, name: str, python: Path, directory: Path) -> None:
        self.name = name
        self._python = python
        self._has_wire = (python.parents[2] / "node" / "wire").exists()
        self._has_kafka = _has_kafka(python.parents[2])
        self._directory = directory
        self._nodes: list[asyncio.subprocess.Process] = []
        self._client: asyncio.subprocess.Process | None = None
        self.cases: list[str] = []

    async def __aenter__(self) -> Side:
        ports = free_ports(12)
        peers = ", ".join(f'"n{number}=127.0.0.1:{port}"' for number, port in enumerate(ports[3:6], 1))
        try:
            for number in range(1, 4):
                await self._start_node(number, ports[number - 1 :: 3], peers)
            async with asyncio.timeout(START_TIMEOUT_S):
                for port in ports[:3]:
                    await _listening(port)
            addresses = ",".join(f"127.0.0.1:{port}" for port in ports[:3])
            kafka_addresses = ",".join(f"127.0.0.1:{port}" for port in ports[9:] if self._has_kafka)
            self._client = await asyncio.create_subprocess_exec(
                self._python,
                WORK,
                addresses,
                kafka_addresses,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=_environment(),
            )
            async with asyncio.timeout(START_TIMEOUT_S):
                self.cases = (await self._answer()).split()
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        running = [*self._nodes, *filter(None, [self._client])]
        for process in running:
            if process.returncode is None:
                process.kill()
        await asyncio.gather(*(process.wait() for process in running))

    async def rate(self, case: str) -> float:
        """Run the case once and return its records per second."""
        assert self._client is not None
        assert self._client.stdin is not None
        self._client.stdin.write(f"{case}\n".encode())
        return float(await self._answer())

    async def _start_node(self, number: int, ports: Sequence[int], peers: str) -> None:
        config = self._directory / f"n{number}.toml"
        data = self._directory / f"n{number}"
        port, peer_port, wire_port, kafka_port = ports
        text = _CONFIG.format(number=number, data=data, peers=peers, port=port, peer_port=peer_port)
        text += _WIRE.format(wire_port=wire_port) if self._has_wire else ""
        text += _KAFKA.format(kafka_port=kafka_port) if self._has_kafka else ""
        config.write_text(text)
        with config.with_suffix(".log").open("wb") as log:
            self._nodes.append(
                await asyncio.create_subprocess_exec(
                    self._python,
                    "-P",  # or both sides would import the checkout in the working directory
                    *("-m", "quorumlog.node", "--config", config),
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=_environment(),
                )
            )

    async def _answer(self) -> str:
        assert self._client is not None
        assert self._client.stdout is not None
        line = await self._client.stdout.readline()
        if not line:
            raise RuntimeError(f"the client of {self.name} ended; the nodes' logs are in {self._directory}")
        return line.decode().strip()


async def _listening(port: int) -> None:
    """Wait for a node. An older client that fails to reach the leader keeps writing through a follower."""
    while True:
        try:
            _, writer = await asyncio.open_connection("127.0.0.1", port)
        except ConnectionRefusedError:
            await asyncio.sleep(0.05)
        else:
            writer.close()
            return


def checkout(commit: str) -> Path:
    """Return the Python of an environment that runs `commit`; made if it is not there yet."""
    resolved = _git("rev-parse", "--verify", f"{commit}^{{commit}}").strip()
    directory = CHECKOUTS / resolved[:12]
    if not directory.exists():
        directory.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["git", "clone", "--quiet", "--shared", ROOT, directory], check=True)
        subprocess.run(["git", "-C", directory, "checkout", "--quiet", resolved], check=True)
    return _runtime_python(directory, ".venv")


def _runtime_python(directory: Path, venv: str) -> Path:
    """Install a checkout's runtime dependencies in its directory `venv`, and return that interpreter."""
    command = ["make", "--silent", "-C", str(directory), f"VENV={venv}", f"{venv}/.runs"]
    subprocess.run(command, check=True, env=_environment())
    python = directory / venv / "bin" / "python"
    wanted = [".[kafka]", "confluent-kafka"] if _has_kafka(directory) else ["."]
    command = [str(python), str(ROOT / "tools" / "install.py"), "installing the pinned versions"]
    command += ["--constraint", str(CONSTRAINTS), "--editable", *wanted]
    subprocess.run(command, check=True, cwd=directory, env=_environment())
    return python


def _has_kafka(checkout: Path) -> bool:
    return (checkout / "node" / "kafka").exists()


def _git(*arguments: str) -> str:
    return subprocess.run(["git", "-C", ROOT, *arguments], check=True, capture_output=True, text=True).stdout


def _environment() -> dict[str, str]:
    # Neither settings of the caller's shell nor this checkout's code may reach the other side.
    foreign = ("QUORUMLOG_", "PYTHONPATH", "MAKE", "VIRTUAL_ENV")
    return {key: value for key, value in os.environ.items() if not key.startswith(foreign)}


def _chosen(only: list[str], this: Side, base: Side) -> list[str]:
    """Return the cases that were asked for, or all, without those that the base cannot run."""
    if unknown := [case for case in only if case not in this.cases]:
        raise SystemExit(f"ONLY: expected some of {','.join(this.cases)}, got {','.join(unknown)}")
    cases = [case for case in this.cases if not only or case in only]
    if skipped := [case for case in cases if case not in base.cases]:
        print(f"skipped, because the base lacks the feature: {', '.join(skipped)}", file=sys.stderr)
    return [case for case in cases if case not in skipped]


async def _measure(
    pythons: dict[str, Path], rounds: range, only: list[str], rates: dict[str, dict[str, list[float]]]
) -> None:
    """Start both sides, warm them up, and add their rates in these rounds to `rates`, by case and side."""
    async with AsyncExitStack() as stack:
        sides: list[Side] = []
        for name, python in pythons.items():
            directory = Path(
                stack.enter_context(tempfile.TemporaryDirectory(dir=CHECKOUTS, prefix=f"{name}-"))
            )
            sides.append(await stack.enter_async_context(Side(name, python, directory)))
        cases = _chosen(only, *sides)
        for number in (0, *rounds):
            for case in cases:
                for side in sides if number % 2 else sides[::-1]:
                    rate = await side.rate(case)
                    if number:  # the first round warms up
                        rates.setdefault(case, {}).setdefault(side.name, []).append(rate)


async def compare(base: str, rounds: int, only: list[str]) -> dict[str, float]:
    """Return the ratio of this checkout's rate to that of `base`, by case."""
    pythons = {"this": _runtime_python(ROOT, ".venv-compare"), "base": checkout(base)}
    rates: dict[str, dict[str, list[float]]] = {}
    for first in range(1, rounds + 1, ROUNDS_PER_START):
        last = min(first + ROUNDS_PER_START - 1, rounds)
        await _measure(pythons, range(first, last + 1), only, rates)
        print(f"round {last} of {rounds}", file=sys.stderr, flush=True)
    ratios = {}
    print(f"{'case':<20}{'base/s':>12}{'this/s':>12}{'ratio':>8}   quartiles")
    for case, found in rates.items():
        each = [this / other for this, other in zip(found["this"], found["base"], strict=True)]
        ratios[case] = round(statistics.median(each), 3)
        low, _, high = statistics.quantiles(each, n=4)
        medians = {name: statistics.median(each) for name, each in found.items()}
        print(
            f"{case:<20}{medians['base']:>12,.0f}{medians['this']:>12,.0f}{ratios[case]:>8.3f}"
            f"   {low:.3f} to {high:.3f}"
        )
    return ratios


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(prog="compare", description=__doc__)
    parser.add_argument("base", help="the commit to compare with")
    parser.add_argument("--rounds", type=int, default=9, help="(default: %(default)s)")
    parser.add_argument(
        "--only", action="extend", type=lambda text: text.split(","), default=[], metavar="CASE,..."
    )
    given = parser.parse_args()
    print(json.dumps(asyncio.run(compare(given.base, max(2, given.rounds), given.only))))
    return 0


if __name__ == "__main__":
    sys.exit(main())
