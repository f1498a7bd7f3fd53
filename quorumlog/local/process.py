"""NodeProcess: a restartable node process on this machine."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.local.addresses import Addresses
from quorumlog.proto.child import python_child
from quorumlog.proto.extras import require
from quorumlog.proto.text import toml_setting

STOP_TIMEOUT_S = 15.0
_LOG_LINES_SHOWN = 15
_READY = b'{"node_id": '  # the prefix of the line that a node prints once it is serving

# Runs in the child before the node, and makes Linux kill it when this process dies. A preexec_fn would make
# Python fork, which gRPC's threads do not survive.
_LAUNCHER = """
import ctypes, os, signal, sys
if sys.platform == "linux":
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)
if os.getppid() != int(sys.argv[1]):
    sys.exit("the parent process has exited")
os.execv(sys.argv[2], sys.argv[2:])
"""


class NodeEnded(QuorumlogError):
    """A node process exited unexpectedly."""

    code = "NODE_ENDED"

    @property
    def lacks_port(self) -> bool:
        """Whether the node exited because one of its addresses was in use."""
        # After a wrong match, a test cluster merely starts again.
        return "cannot be bound" in self.message  # by text: only the node's log tells why it has exited


class UnknownNode(ValueError):
    """A node id that the cluster does not have."""

    def __init__(self, unknown: Iterable[str], known: Iterable[str]) -> None:
        super().__init__(sorted(map(str, unknown)), list(known))

    def __str__(self) -> str:
        unknown, known = map(", ".join, self.args)
        return f"unknown nodes: {unknown}; expected {known}"


class NodeProcess:
    """One node. Its data, configuration, log and addresses are kept across restarts."""

    def __init__(self, node_id: str, directory: Path, addresses: Addresses) -> None:
        self.node_id = node_id
        self.addresses = addresses
        self.data = directory / node_id
        self.config = directory / f"{node_id}.toml"
        self.log = directory / f"{node_id}.log"
        self.settings: dict[str, object] = {}  # more settings of this node alone, by dotted key
        self.environment: dict[str, str] = {}  # more variables for the next starts
        self.entry_point = ["quorumlog.node"]  # the module to run, and its first arguments
        self.is_paused = False
        self._process: subprocess.Popen[bytes] | None = None
        self._log_start = 0  # bytes of the log that earlier starts have written
        self._may_end = False

    @property
    def client_address(self) -> str:
        """The address that clients connect to."""
        return self.addresses.client

    @property
    def peer_address(self) -> str:
        """The address on which the node listens for its peers."""
        return self.addresses.peer

    @property
    def pid(self) -> int:
        """The id of the node's most recently started process."""
        return self._started().pid

    @property
    def is_running(self) -> bool:
        """Whether the node's process is alive. A paused process counts as alive."""
        return self._process is not None and self._process.poll() is None

    def own_settings(self) -> dict[str, object]:
        """Return the node's id, directory and addresses as settings, by dotted key."""
        own: dict[str, object] = {
            "node_id": self.node_id,
            "data": str(self.data.absolute()),
            "client.listen": self.addresses.client,
            "peer.listen": self.addresses.peer,
        }
        if self.addresses.http:
            own["http.listen"] = self.addresses.http
        if self.addresses.wire:
            own["wire.listen"] = self.addresses.wire
        if self.addresses.kafka:
            own |= {"kafka.listen": self.addresses.kafka, "kafka.auto_create_topics": "true"}
        return own | self.settings

    def configure(self, settings: Mapping[str, object]) -> None:
        """Write the configuration file: the node's own settings, plus `settings` by dotted key."""
        merged = {**self.own_settings(), **settings}
        lines = [f"# Start this node alone with: quorumlog serve --config {self.config}"]
        lines += [toml_setting(key, value) for key, value in merged.items()]
        self.config.write_text("\n".join(lines) + "\n", "utf-8")

    def start(self) -> None:
        """Start the node's process, without waiting until it serves. Raises MissingExtra.

        The node gets its own Unix session, so Ctrl-C reaches only the parent, which then stops the node.
        """
        require("server", "a node")
        if self.addresses.kafka:
            require("kafka", "the Kafka listener")
        assert not self.is_running, f"{self.node_id} is running already"
        child = python_child(*self.entry_point, "--config", str(self.config))
        launcher = [child.command[0], "-I", "-S", "-c", _LAUNCHER, str(os.getpid())]
        with self.log.open("ab") as log:
            self._log_start = log.tell()
            self._process = subprocess.Popen(
                [*launcher, *child.command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**_without_settings(child.environment), **self.environment},
                start_new_session=True,
            )
        self._may_end = self.is_paused = False

    def ready(self) -> dict[str, str] | None:
        """Return the addresses that the node prints once it is serving, or None before that."""
        with self.log.open("rb") as log:
            log.seek(self._log_start)
            for line in log:
                if line.startswith(_READY) and line.endswith(b"\n"):
                    ready: dict[str, str] = json.loads(line)
                    return ready
        return None

    def check(self) -> None:
        """Raise NodeEnded, with the end of its log, if the process has exited unexpectedly."""
        if self.is_running or self._may_end:
            return
        raise NodeEnded(
            f"node {self.node_id} exited with code {self._started().returncode}; {end_of_log(self.log)}",
            hint="if another cluster runs in the same directory, choose a different --directory",
        )

    def kill(self) -> None:
        """Send SIGKILL to simulate a crash. This also works on a paused process."""
        self._may_end = True
        self._started().kill()

    def terminate(self) -> None:
        """Send SIGTERM: the node transfers leadership and exits. A paused node is resumed for that."""
        self._may_end = True
        self._started().terminate()
        if self.is_paused:
            self.resume()

    def pause(self) -> None:
        """Send SIGSTOP: the node keeps its connections but does not respond."""
        self._started().send_signal(signal.SIGSTOP)
        self.is_paused = True

    def resume(self) -> None:
        """Send SIGCONT."""
        self._started().send_signal(signal.SIGCONT)
        self.is_paused = False

    def wait(self, timeout_s: float) -> int | None:
        """Wait until the process exits, and return its exit code; None on a timeout."""
        try:
            return self._started().wait(timeout_s)
        except subprocess.TimeoutExpired:
            return None

    async def ended(self, timeout_s: float) -> bool:
        """Wait until the process exits; return False on a timeout."""
        return await asyncio.to_thread(self.wait, timeout_s) is not None

    def _started(self) -> subprocess.Popen[bytes]:
        assert self._process is not None, f"{self.node_id} was never started"
        return self._process


def end_of_log(log: Path, line_count: int = _LOG_LINES_SHOWN) -> str:
    """Return the last lines of a log, for an error message."""
    lines = log.read_text(errors="replace").splitlines()[-line_count:]
    return "\n  ".join([f"the end of {log}:", *lines])


def _without_settings(environment: Mapping[str, str]) -> dict[str, str]:
    """Return an environment without QUORUMLOG_*, which would override the configuration file."""
    return {name: value for name, value in environment.items() if not name.startswith("QUORUMLOG_")}
