"""An empty value, as from an unset shell variable, never aims a command at a default."""

from __future__ import annotations

import click
import pytest

from quorumlog.backup.__main__ import _outcome_of
from quorumlog.command.main import build_parser, main
from quorumlog.command.shell.parser import Command
from tests.support.command.running import all_commands

# Each command that deletes, restores, repairs or backs up, with arguments that it accepts.
DESTRUCTIVE = {
    "accept-directory": "data --because=moved",
    "backup create": "backups",
    "backup prune": "backups --keep-last 1",
    "cluster config set": "log.retention_age 1d",
    "cluster remove": "n1",
    "cluster reset": "data --to new",
    "cluster rewind-time": "",
    "cluster undo-clean": "orders",
    "copy": "old orders",
    "dev purge": "",
    "grant rm": "1",
    "group delete": "billing",
    "group redrive": "billing",
    "group seek": "billing",
    "producer forget": "relay",
    "profile delete": "prod",
    "quota rm": "alice",
    "redact": "orders 0 0",
    "restore": "backups",
    "role delete": "reader",
    "tiering adopt": "",
    "tiering purge": "",
    "tiering repair": "",
    "topic alter": "orders",
    "topic delete": "orders",
    "topic trim": "orders --before 1",
    "user delete": "alice",
}
COMMANDS = all_commands()
RAN = 77


@pytest.fixture(autouse=True)
def commands_do_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """A missed refusal must not reach the default cluster or the default directory of this machine."""
    for each in COMMANDS.values():
        monkeypatch.setattr(each, "callback", lambda options: RAN)


def options_with_values(command: click.Command) -> list[str]:
    options = [each for each in command.params if isinstance(each, click.Option) and not each.is_flag]
    return [flag for each in options for flag in each.opts if flag not in ("--profile", "--because")]


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_refuses_an_empty_value_of_an_option_that_selects_something(name: str) -> None:
    command = COMMANDS[name]
    meaningful = {"profile", "key", "value", "values", "dead_letters", "reason", "because"}
    for parameter in [each for each in command.params if each.name not in meaningful]:
        context = click.Context(command, click.Context(build_parser(), info_name="quorumlog"), name)
        context.params[parameter.name] = ""
        context.set_parameter_source(parameter.name, click.core.ParameterSource.COMMANDLINE)
        with pytest.raises(click.BadParameter, match="is a shell variable unset"):
            command.invoke(context)


@pytest.mark.parametrize("name", DESTRUCTIVE)
def test_an_empty_value_of_any_option_or_argument_is_a_usage_error(name: str) -> None:
    path, words = name.split(), DESTRUCTIVE[name].split()
    assert main([*path, *words]) == RAN

    lines = [[*path, *words, flag, ""] for flag in options_with_values(COMMANDS[name])]
    places = [place for place, word in enumerate(words) if not word.startswith("-")]
    lines += [[*path, *words[:place], "", *words[place + 1 :]] for place in places]
    if any(isinstance(each, click.Argument) and each.nargs == -1 for each in COMMANDS[name].params):
        lines.append([*path, *words, ""])
    before_the_command = set(options_with_values(build_parser())) & set(options_with_values(COMMANDS[name]))
    lines += [[flag, "", *path, *words] for flag in before_the_command]

    assert [line for line in lines if main(line) != 2] == []


@pytest.mark.parametrize(
    "line",
    [
        ["topic", "rm", "orders", "--servers="],
        ["backup", "a/b", "--data", ""],
        ["produce", "orders", "value", "-s", ""],
        ["produce", "", "value"],
        ["topic", "ls", "-s", ""],
        ["local", "-d", ""],
        ["-s", "a:1", "topic", "delete", "orders", "-s", ""],
    ],
)
def test_other_spellings_are_refused_too(line: list[str]) -> None:
    assert main(line) == 2


@pytest.mark.parametrize(
    "line",
    [
        ["topic", "delete", "orders", "--profile", ""],
        ["--profile", "", "topic", "delete", "orders"],
        ["group", "set", "billing", "--dead-letters", ""],
        ["produce", "orders", "", "--key", ""],
        ["accept-directory", "data", "--because", ""],
        ["consume", "orders", "--key", ""],
        ["group", "pause", "billing", "--reason", ""],
        ["-s", "", "topic", "delete", "orders", "-s", "a:1"],
        ["-s", "", "dev", "purge"],
    ],
)
def test_documented_and_harmless_empty_values_are_accepted(line: list[str]) -> None:
    assert main(line) == RAN


def test_empty_environment_variables_are_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SERVERS", "PROFILE", "CA", "USER"):
        monkeypatch.setenv(f"QUORUMLOG_{name}", "")
    assert main(["topic", "delete", "orders"]) == RAN


def test_a_new_command_refuses_empty_values() -> None:
    new = Command("shred", params=[click.Option(["--where"])], callback=lambda options: RAN)
    with pytest.raises(click.BadParameter), new.make_context("shred", ["--where", ""]) as context:
        new.invoke(context)


@pytest.mark.parametrize(
    "job",
    [
        {"do": "make", "target": ""},
        {"do": "prune", "target": ""},
        {"do": "restore", "target": "backups", "directory": ""},
        {"do": "reset", "target": "backups", "directory": "", "to": "new"},
        {"do": "reset", "target": "backups", "directory": "data", "to": ""},
    ],
)
def test_the_backup_process_never_takes_an_empty_path_for_the_working_directory(job, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (field,) = [name for name, value in job.items() if not value]
    assert _outcome_of(job)["error"].startswith(f"{field}:")
    assert not list(tmp_path.iterdir())
