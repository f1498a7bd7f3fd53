"""A node tells systemd that it serves, lives and stops."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import UNIT_S


@pytest.mark.parametrize("watchdog_s", [0.2, 3600])
@pytest.mark.long
def test_systemd_hears_of_a_node_s_life(tmp_path: Path, watchdog_s: float) -> None:
    """Notifications are frequent even with a long timeout, so a stall of almost that length is tolerated."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(60 * UNIT_S)
        more = {"NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": str(int(watchdog_s * 1e6))}
        arguments = ["--node-id=n1", f"--data={tmp_path / 'n1'}", "--client-listen=127.0.0.1:0"]
        node = subprocess.Popen(
            [sys.executable, "-m", "quorumlog.node", *arguments, "--peer-listen=127.0.0.1:0"],
            env={**os.environ, **more},
            stdout=subprocess.DEVNULL,
        )
        try:
            ready = systemd.recv(4096).decode()
            assert ready.startswith("READY=1\nSTATUS=serving clients at 127.0.0.1:")
            assert [systemd.recv(4096) for _ in range(3)] == [b"WATCHDOG=1"] * 3
            node.send_signal(signal.SIGTERM)
            while (said := systemd.recv(4096)) == b"WATCHDOG=1":
                pass
            assert said == b"STOPPING=1\nSTATUS=stopping"
            assert node.wait(60 * UNIT_S) == 0
        finally:
            node.kill()
            node.wait()
