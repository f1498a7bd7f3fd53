"""Messages for usage errors, with a suggestion."""

from __future__ import annotations

from collections.abc import Iterable

import click

_EVERY_NODE = "omit it, because every node has a replica of every topic"

# Options of Kafka's commands, rpk and kcat that have another name here, or do not exist.
_ELSEWHERE = {
    "--bootstrap-server": "use -s",
    "--broker-list": "use -s",
    "--brokers": "use -s",
    "-b": "use -s",
    "-X": "use -s for the servers, and --ca, --cert and --cert-key for TLS",
    "--topic": "give the topic as a positional argument",
    "-t": "give the topic as a positional argument",
    "--isolation-level": "consumers only ever read committed records",
    "--replicas": _EVERY_NODE,
    "--replication-factor": _EVERY_NODE,
}
# The same for rpk's commands, and for options that mean something else in other commands.
_ELSEWHERE_IN = {
    ("quorumlog topic create", "-r"): _EVERY_NODE,
    ("quorumlog topic", "consume"): "use quorumlog consume",
    ("quorumlog topic", "produce"): "use quorumlog produce",
    ("quorumlog", "status"): "use quorumlog cluster status",
    ("quorumlog cluster", "info"): "use quorumlog cluster status",
    ("quorumlog cluster", "metadata"): "use quorumlog cluster status",
    ("quorumlog cluster", "health"): "use quorumlog doctor",
}


def explain(error: click.UsageError) -> str:
    """Reword a click usage error as one sentence, without a full stop."""
    match error:
        case click.NoSuchOption():
            return _no_such_option(error)
        case click.BadOptionUsage():
            return _bad_usage(error)
        case click.MissingParameter(param=click.Parameter() as parameter):
            return f"expected {_name(parameter)}{_metavar(parameter)}"
        case click.BadParameter(param=click.Parameter() as parameter):
            return f"{_name(parameter)}: {error.message}"
    return error.message


def no_such_command(parent: str, word: str, known: Iterable[str]) -> str:
    """Return the message for an unknown subcommand of `parent`."""
    if advice := _ELSEWHERE_IN.get((parent, word)):
        return f"unknown command {word!r}: {advice}"
    return f"unknown command {word!r}{nearest(word, known)}"


def nearest(word: str, known: Iterable[str]) -> str:
    """Return "; did you mean X?", or an empty string if no name is similar."""
    import difflib

    found = difflib.get_close_matches(word, list(known), n=1)
    return f"; did you mean {found[0]}?" if found else ""


def _no_such_option(error: click.NoSuchOption) -> str:
    name = error.option_name
    path = error.ctx.command_path if error.ctx is not None else ""
    if advice := _ELSEWHERE_IN.get((path, name), _ELSEWHERE.get(name)):
        return f"unknown option {name}: {advice}"
    if name == "-=":
        return "short options take their value without '=': -o json"
    if name[1:2].isdigit():
        return f"unknown option {name}; put -- before arguments that begin with '-'"
    options = error.ctx.command.params if error.ctx is not None else []
    return f"unknown option {name}{nearest(name, (each for option in options for each in option.opts))}"


def _bad_usage(error: click.BadOptionUsage) -> str:
    options = error.ctx.command.params if error.ctx is not None else []
    option = next((each for each in options if error.option_name in each.opts), None)
    if isinstance(option, click.Option) and not option.is_flag:
        return f"{error.option_name}: expected a value{_metavar(option)}"
    return f"{error.option_name} takes no value"


def _name(parameter: click.Parameter) -> str:
    """Return the long name of an option, or an argument's name in the help."""
    if isinstance(parameter, click.Option):
        own = f"--{parameter.name}"  # --servers, rather than its longer alias
        return own if own in parameter.opts else max(parameter.opts, key=len)
    return str(parameter.metavar or parameter.human_readable_name)


def _metavar(parameter: click.Parameter) -> str:
    is_shown = isinstance(parameter, click.Option) and parameter.metavar
    return f" {parameter.metavar}" if is_shown else ""
