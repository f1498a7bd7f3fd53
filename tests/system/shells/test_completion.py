"""Completions, and the scripts for bash, zsh and fish."""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import sys
from contextlib import redirect_stdout
from pathlib import Path

import pytest

from quorumlog.command.completion import complete
from quorumlog.command.main import build_parser
from quorumlog.command.shell import completions
from quorumlog.command.shell.profile_file import save_profiles
from quorumlog.command.shell.profiles import Profile, Profiles
from tests.support.fake_node import FakeCluster
from tests.support.waiting import UNIT_S

FORMS = ("text", "wide", "json", "pretty", "yaml")


@pytest.fixture(autouse=True)
def cluster_of_one(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Replace the names of a cluster with fixed ones, and use no profile."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(
        completions, "_look_up", lambda kind, options: [f"{kind}-of-{options.servers}-{options.ca}"]
    )


def answer(*line: str) -> dict[str, str]:
    """Return the completions of the last word, with their descriptions."""
    output = io.StringIO()
    with redirect_stdout(output):
        assert complete(build_parser(), ["words", *line]) == 0
    return {word: text for word, _, text in (each.partition("\t") for each in output.getvalue().splitlines())}


def words(*line: str) -> list[str]:
    return list(answer(*line))


def test_commands_and_their_descriptions() -> None:
    assert {"topic", "consume", "profile"} <= set(words(""))
    assert words("top") == ["topic"]
    assert words("topic", "")[:3] == ["create", "ls", "describe"]
    assert answer("topic", "l") == {"ls": "list topics"}
    assert words("-s", "a:1", "topic", "cr") == ["create"]
    assert words("-q", "topic", "cr") == ["create"]
    assert words("--servers=a:1", "topic", "cr") == ["create"]


def test_options_and_their_values() -> None:
    assert words("consume", "t", "--cons") == ["--consistency"]
    assert words("--prof") == ["--profile"]
    assert words("consume", "t", "--consistency", "") == ["session", "committed", "linearizable"]
    assert words("topic", "ls", "-o", "y") == ["yaml"]
    assert words("topic", "ls", "--output=") == [f"--output={w}" for w in FORMS]
    assert "--yes" in words("topic", "rm", "-")


def test_kinds_of_arguments() -> None:
    assert words("consume", "") == ["topics-of-None-None"]
    assert words("consume", "one", "topics") == ["topics-of-None-None"]
    assert words("produce", "tw") == []
    assert words("topic", "create", "") == []
    assert words("cluster", "remove", "") == ["nodes-of-None-None"]
    assert words("consume", "t", "--from", "n") == ["nearest", "nodes-of-None-None"]
    assert words("consume", "t", "--from", "f") == ["follower"]
    assert words("produce", "t", "-i", "") == [":files"]
    assert words("produce", "t", "--file=x") == [":files"]
    assert words("local", "-d", "") == [":directories"]


def test_profiles() -> None:
    save_profiles(Profiles({"prod": Profile("a:1"), "dev": Profile("b:1")}))
    assert words("profile", "use", "") == ["prod", "dev"]
    assert words("--profile", "p") == ["prod"]
    assert words("topic", "ls", "--profile=") == ["--profile=prod", "--profile=dev"]


def test_looking_up_names_uses_the_given_options() -> None:
    assert words("-s", "a:1", "consume", "--ca=x", "") == ["topics-of-a:1-x"]


@pytest.mark.parametrize(
    "line", [("nonsense", "-x"), ("topic", "nonsense", "x"), ("topic", "ls", "--no-such=")]
)
def test_an_invalid_line_has_no_completions(line: tuple[str, ...]) -> None:
    assert words(*line) == []


# The scripts, in the installed shells.


@pytest.fixture
def command(tmp_path: Path) -> Path:
    """A directory with `quorumlog` in it, and some files."""
    script = tmp_path / "quorumlog"
    script.write_text(f'#!/bin/sh\nexec {sys.executable} -m quorumlog.command.main "$@"\n')
    script.chmod(0o755)
    for name in ("lines.one", "lines.two"):
        (tmp_path / name).touch()
    return tmp_path


def shell(directory: Path, *arguments: str, servers: str = "127.0.0.1:1") -> list[str]:
    """Return the output of a shell, which must not print errors."""
    if shutil.which(arguments[0]) is None:
        pytest.skip(f"{arguments[0]} is not installed")
    environment = {
        **os.environ,
        "PATH": f"{directory}:{os.environ['PATH']}",
        "QUORUMLOG_SERVERS": servers,
        "XDG_CONFIG_HOME": str(directory),
        "HOME": str(directory),
    }
    done = subprocess.run(
        arguments, capture_output=True, text=True, env=environment, cwd=directory, timeout=60 * UNIT_S
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


# As bash calls it after Tab; compopt works only there.
BASH = """
compopt() { :; }
source <(quorumlog completion bash)
COMP_LINE=$1 COMP_POINT=${#1}
shift
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
$(complete -p quorumlog | sed 's/.*-F \\([^ ]*\\).*/\\1/')
printf '%s\\n' "${COMPREPLY[@]}"
"""


@pytest.mark.parametrize(
    ("line", "parts", "replies"),
    [
        ("quorumlog topic d", ["quorumlog", "topic", "d"], ["describe", "delete"]),
        ("quorumlog topic ls --output=y", ["quorumlog", "topic", "ls", "--output", "=", "y"], ["yaml"]),
        ("quorumlog -s a:1 'topic' cr", ["quorumlog", "-s", "a", ":", "1", "'topic'", "cr"], ["create"]),
        ("quorumlog produce t -i l", ["quorumlog", "produce", "t", "-i", "l"], ["lines.one", "lines.two"]),
        ("quorumlog produce t --file=", ["quorumlog", "produce", "t", "--file", "="], None),
        ("quorumlog consume ", ["quorumlog", "consume", ""], []),  # no node answers there
    ],
)
def test_bash_completes(command: Path, line: str, parts: list[str], replies: list[str] | None) -> None:
    found = shell(command, "bash", "-c", BASH, "bash", line, *parts)
    assert found == replies if replies is not None else {"lines.one", "lines.two"} <= set(found)


@pytest.mark.quick
@pytest.mark.fake_nodes
def test_bash_completes_topics_and_nodes(command: Path, distant: FakeCluster) -> None:
    servers = distant.nodes["n1"].address
    topics = shell(
        command, "bash", "-c", BASH, "bash", "quorumlog tail ", "quorumlog", "tail", "", servers=servers
    )
    assert topics == ["one", "t"]
    line = "quorumlog cluster remove n"
    assert shell(command, "bash", "-c", BASH, "bash", line, *line.split(), servers=servers) == [
        "n1",
        "n2",
        "n3",
    ]


def test_zsh_reads_the_script(command: Path) -> None:
    shell(command, "zsh", "-fc", "quorumlog completion zsh > _quorumlog && zsh -n _quorumlog")
    loaded = "autoload -U compinit && compinit -u -d dump && source <(quorumlog completion zsh)"
    assert shell(command, "zsh", "-fc", f"{loaded} && print $_comps[quorumlog]") == ["_quorumlog"]


def test_fish_completes(command: Path) -> None:
    script = "quorumlog completion fish | source; complete -C $argv[1]"
    assert shell(command, "fish", "-c", script, "quorumlog topic ls -o w") == ["wide"]
    assert shell(command, "fish", "-c", script, "quorumlog produce t --file=l") == [
        "--file=lines.one",
        "--file=lines.two",
    ]
