"""The steps of a CI run, cheapest first."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from tools.ci.needs import PYTHONS

_COMPILER: Final = ("gcc", "libc6-dev")
_DOCKER: Final = ("debootstrap", "base-image", "docker-compose", "compose-plugin", "iptables", "iproute2")
_PROMETHEUS: Final = ("prometheus", "prometheus-alertmanager")
_GUIDES: Final = ("uv", "curl", "jq", *_PROMETHEUS)
_GO: Final = (
    "golang-go",
    "golang-google-grpc-dev",
    "golang-github-golang-protobuf-1-5-dev",
    "protoc-gen-go",
    "protoc-gen-go-grpc",
)
_JAVA: Final = (
    "default-jdk-headless",
    "libgeronimo-annotation-1.3-spec-java",
    "libgrpc-java",
    "libguava-java",
    "libnetty-java",
    "libperfmark-java",
    "libprotobuf-java",
    "protobuf-compiler-grpc-java-plugin",
)

# The folders of tests/system, and what each needs.
SUITES: Final = {
    "abuse": (),
    "aged": (),
    "browser": ("chromium", "haproxy", "nginx", "curl", "jq"),
    "docs": ("python3-venv", "curl", "jq", "docker-compose", "seaweedfs", *_PROMETHEUS),
    "install": ("python3-venv",),
    "kafka_suites": ("python3-venv",),
    "kubernetes": (*_DOCKER, "kubernetes", "containernetworking-plugins"),
    "languages": (*_GO, *_JAVA, "protobuf-compiler", "nodejs", "grpcurl"),
    "monitoring": (*_COMPILER, *_PROMETHEUS, "helm"),
    "openapi": (),
    "postgres": ("postgresql",),
    "shells": ("zsh", "fish"),
    "sick_nodes": ("haproxy",),
    "systemd": (*_DOCKER, "systemd"),
    "tables": (),
    "typing": (),
}
# These have no quick case, and run only in `all`.
_ONLY_IN_ALL: Final = ("kafka_suites", "languages")
_IN_GATE: Final = tuple(suite for suite in SUITES if suite not in _ONLY_IN_ALL)
# What the quick cases of the other suites need.
_QUICK_CASES: Final = (*_GUIDES, "helm", "chromium", "postgresql", "python3-venv", "systemd")
# A node serves gRPC, the client uses it, and an embedded log stores records.
_SMOKE: Final = (
    "unit/node/test_server.py::test_what_was_written_is_there_after_a_restart "
    "unit/node/test_wire.py::test_a_client_goes_over_it_with_tls "
    "unit/client/test_client.py::test_topics_come_and_go "
    "unit/embedded/test_log.py::test_what_was_sent_is_read_and_is_there_when_it_is_opened_again"
)
# What depends on the version of Python.
_CORE: Final = "unit/proto unit/machine unit/embedded unit/project/test_packages.py"
_PLATFORM: Final = (
    "unit/client unit/embedded cluster/testing unit/storage/test_files.py unit/storage/test_parts.py "
    "unit/storage/test_deleted.py unit/storage/test_threads.py unit/storage/test_platform.py"
)
_RUNTIME: Final = (
    f"{_CORE} {_PLATFORM} unit/node unit/storage/test_log.py unit/storage/test_offset_index.py "
    "unit/raft/test_transport.py unit/raft/test_transport_tls.py unit/raft/test_recent.py "
    "unit/raft/test_outcomes.py unit/raft/test_hardstate.py unit/raft/test_accepting.py "
    "explore/simulation/test_replay.py"
)
# Together, these use each package that users get. The slowest file is first, so that no core waits for it.
_DEPENDENCIES: Final = (
    "cluster/tiering/test_s3_backups.py "
    "unit/client/test_frame_properties.py unit/client/test_scans.py unit/client/test_frames.py "
    "unit/proto/test_batch.py unit/proto/test_kafka_batch.py unit/node/test_server.py unit/node/test_tls.py "
    "unit/node/test_call_limit.py unit/node/test_encryption.py unit/node/test_http_metrics.py "
    "unit/node/test_http_api.py unit/node/test_tracing.py unit/command/test_output.py "
    "unit/client/test_client.py unit/embedded/test_log.py "
    "unit/command/test_top.py unit/client/test_forking.py "
    "cluster/kafka/test_transactions.py::test_admin_clients_see_open_and_ended_transactions"
)
# A chaos round has ten busy processes, and deadlines for recovery. It runs alone: beside other clusters,
# its client proxy gets too little CPU to keep up.
_CHAOS_ROUNDS: Final = "cluster/chaos/test_chaos.py"


@dataclass(frozen=True, slots=True)
class Step:
    """A command. If it runs pytest, `options_as` says how it takes further options."""

    name: str
    program: tuple[str, ...]
    needs: tuple[str, ...] = ("venv",)
    options_as: str | None = None  # "arguments", or the name of a make variable
    variables: tuple[tuple[str, str], ...] = ()

    @property
    def may_be_empty(self) -> bool:
        """The other tiers may have left no test of a folder."""
        return self.name.endswith("-rest")

    def command(self, pytest_options: Sequence[str]) -> list[str]:
        """Return the command line."""
        if self.options_as is None:
            return list(self.program)
        if self.options_as == "arguments":
            return [*self.program, *pytest_options]
        return [*self.program, f"{self.options_as}={shlex.join(pytest_options)}"]


def _pytest(
    name: str,
    folders: str,
    tiers: str,
    *needs: str,
    workers: str = "auto",
    by: str = "loadfile",
    venv: str = ".venv",
    variables: tuple[tuple[str, str], ...] = (),
    without: str = "",
) -> Step:
    program = (
        *(f"{venv}/bin/python", "-m", "pytest", "--quiet", f"--numprocesses={workers}", f"--dist={by}"),
        *(f"--tier={tier}" for tier in tiers.split()),
        *(f"--ignore=tests/{path}" for path in without.split()),
        *(f"tests/{folder}" for folder in dict.fromkeys(folders.split())),
    )
    return Step(name, program, ("venv", *needs), "arguments", variables)


def _python(name: str, version: str, folders: str, tiers: str, *needs: str) -> Step:
    needs = f"python{version}", *_COMPILER, *needs
    return _pytest(name, folders, tiers, *needs, by="worksteal", venv=f".venv-{version}")


def _smoke(name: str, need: str, venv: str) -> Step:
    return _pytest(name, _SMOKE, "quick slow", need, workers="0", by="no", venv=venv)


def _cluster(name: str, tier: str) -> Step:
    needs = *_COMPILER, *_DOCKER, *_GO, "protobuf-compiler", "grpcurl", "history", "kcat", "seaweedfs", "uv"
    return _pytest(
        name, "cluster", tier, *needs, "curl", "haproxy", "nginx", workers="4", without=_CHAOS_ROUNDS
    )


def _chaos(name: str, tier: str) -> Step:
    return _pytest(name, _CHAOS_ROUNDS, tier, *_COMPILER, *_DOCKER, workers="0", by="no")


def _suite(suite: str, tiers: str, suffix: str = "") -> Step:
    return _pytest(f"{suite}{suffix}", f"system/{suite}", tiers, *SUITES[suite], workers="2")


def _platform(name: str, *needs: str, workers: str = "0") -> Step:
    file = f"system/platforms/test_{name}.py"
    return _pytest(name, file, "quick slow rest", "uv", *needs, workers=workers, by="worksteal")


LEFTOVERS: Final = Step("leftovers", (sys.executable, "-m", "tools.ci.leftovers"), ())


def _always() -> Iterator[Step]:
    yield Step("check", ("make", "check"), ("venv", "make"))
    yield Step("run", ("make", "run", "ONCE=1"), ("venv", "make"))
    yield Step("test", ("make", "test"), ("venv", "make", "history", *_COMPILER), "PYTEST_ARGS")
    yield Step("workflows", ("actionlint",), ("actionlint",))
    yield _smoke("newest-python", "newest-python", ".venv-newest")
    yield _smoke("lowest-grpcio", "lowest-versions", ".venv-lowest")
    yield _pytest("compat", "compat", "slow", "history", *_COMPILER, workers="3", by="worksteal")
    # The longest tests are in explore. At the end, they would leave a core idle.
    yield _pytest("unit", "explore simulated unit", "slow", *_COMPILER, workers="3", by="worksteal")
    yield _cluster("cluster", "slow")
    yield _chaos("chaos", "slow")
    suites = " ".join(f"system/{suite}" for suite in _IN_GATE)
    yield _pytest("system", suites, "quick", *_QUICK_CASES, workers="3", by="worksteal")


def gate_steps() -> list[Step]:
    """Return the steps of `.ci/run`."""
    return [*_always(), LEFTOVERS]


def all_steps() -> list[Step]:
    """Return the steps of `.ci/run all`. They include those of the gate, under the same names."""
    plain = (("PYTHONPATH", "tests/support/plain_posix"),)
    return [
        *_always(),
        _pytest(
            "lowest-versions",
            _DEPENDENCIES,
            "quick slow",
            "lowest-versions",
            "seaweedfs",
            venv=".venv-lowest",
        ),
        _pytest("newest-versions", "system/newest_versions", "quick slow rest", *_GUIDES, by="worksteal"),
        _platform("wheels", workers="auto"),
        _platform("arm64", "arm64-python", "qemu-user", "libc6-arm64-cross", "libstdc++6-arm64-cross"),
        _platform("windows", "windows-python", "wine", "wine64"),
        *(_suite(suite, "quick slow") for suite in _IN_GATE),
        _pytest("compat-rest", "compat", "rest", "history", *_COMPILER, by="worksteal"),
        _pytest("unit-rest", "unit", "rest", *_COMPILER, by="worksteal"),
        _pytest("explore-rest", "explore simulated", "rest", by="worksteal"),
        _cluster("cluster-rest", "rest"),
        _chaos("chaos-rest", "rest"),
        _pytest("plain-posix", _PLATFORM, "quick slow", "seaweedfs", by="worksteal", variables=plain),
        *(_python(f"python{version}", version, _RUNTIME, "quick slow", "seaweedfs") for version in PYTHONS),
        *(_suite(suite, "rest", "-rest") for suite in _IN_GATE),
        *(_suite(suite, "quick slow rest") for suite in _ONLY_IN_ALL),
        LEFTOVERS,
    ]
