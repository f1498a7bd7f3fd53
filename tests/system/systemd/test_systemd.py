"""deploy/systemd: the unit is valid, leaves little to an intruder, and is installed with the package."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorumlog.node.__main__ import EXIT_USAGE
from quorumlog.raft.base.errors import EXIT_DAMAGED, EXIT_DIRECTORY_GONE, EXIT_SYNC_FAILED

SYSTEMD = Path(__file__).parents[3] / "deploy" / "systemd"
UNIT = SYSTEMD / "quorumlog@.service"
# In tenths, of 100; systemd calls anything below 20 "OK". What is left: it uses the network.
EXPOSURE_MAX = 15


@pytest.fixture
def analyze() -> str:
    """The path of systemd-analyze; skips if it is missing."""
    path = shutil.which("systemd-analyze")
    if path is None:
        pytest.skip("there is no systemd-analyze")
    return path


@pytest.mark.quick
def test_systemd_understands_the_unit(analyze: str, tmp_path: Path) -> None:
    unit = tmp_path / UNIT.name
    command = Path(sys.executable).with_name("quorumlog")
    unit.write_text(UNIT.read_text().replace("/opt/quorumlog/bin/quorumlog", str(command)))
    done = subprocess.run([analyze, "verify", "--man=no", str(unit)], capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


def test_the_unit_may_do_little(analyze: str) -> None:
    arguments = ["security", "--offline=yes", f"--threshold={EXPOSURE_MAX}", "--no-pager", "--json=short"]
    done = subprocess.run([analyze, *arguments, str(UNIT)], capture_output=True, text=True)
    exposed = [each["name"] for each in json.loads(done.stdout) if each.get("exposure")]
    assert done.returncode == 0, exposed


@pytest.mark.quick
def test_a_node_that_needs_a_person_is_not_started_again() -> None:
    (line,) = (line for line in UNIT.read_text().splitlines() if line.startswith("RestartPreventExitStatus="))
    codes = sorted(map(int, line.partition("=")[2].split()))
    assert codes == sorted([EXIT_USAGE, EXIT_DIRECTORY_GONE, EXIT_SYNC_FAILED, EXIT_DAMAGED])


def test_a_frozen_node_is_killed_within_15_seconds() -> None:
    settings = dict(line.partition("=")[::2] for line in UNIT.read_text().splitlines())
    assert int(settings["WatchdogSec"]) + int(settings["TimeoutAbortSec"]) <= 15
    assert int(settings["WatchdogSec"]) >= 10, "an election on a slow disk blocks the event loop for seconds"


def test_the_unit_leaves_proc_stat_for_the_process_metrics() -> None:
    assert not any(line.startswith("ProcSubset=") for line in UNIT.read_text().splitlines())


def test_a_node_can_get_credentials_and_reach_the_object_store() -> None:
    settings = dict(line.partition("=")[::2] for line in UNIT.read_text().splitlines())
    assert settings["EnvironmentFile"] == "-/etc/quorumlog/%i.env", "the dash makes it optional"
    assert {"AF_INET", "AF_INET6"} <= set(settings["RestrictAddressFamilies"].split())
    assert not settings.keys() & {"PrivateNetwork", "IPAddressDeny"}
