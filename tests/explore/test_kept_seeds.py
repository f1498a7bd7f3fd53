"""Repeats the searches that have found a bug: the commands in kept_seeds.txt."""

import re
import subprocess
from pathlib import Path

import pytest

from tools.ci.seed import TOP

LINES = Path(__file__).with_name("kept_seeds.txt").read_text().splitlines()
COMMANDS = [line for line in LINES if line and not line.startswith("#")]


@pytest.mark.parametrize("command", COMMANDS)
def test_a_kept_command_names_its_seed_and_what_it_found(command):
    assert re.search(r"\b(QUORUMLOG_TEST_SEED|SEED|TRACE)=\d+", command)
    assert LINES[LINES.index(command) - 1].startswith("# ")


@pytest.mark.slow
@pytest.mark.timeout(1200)  # a chaos run takes minutes
@pytest.mark.parametrize("command", COMMANDS)
def test_a_seed_that_has_found_a_bug_passes(command):
    ended = subprocess.run(command, shell=True, cwd=TOP, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout[-5000:] + ended.stderr[-5000:]
