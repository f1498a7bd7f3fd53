"""The rules that make a shell block safe to paste. They match text: mishap tests show that the checks work.

- A loop ends: `while` and `until` run under `timeout`, read their input, or compare a counter.
- A block that deletes or replaces data stops at its first failure: it is one command, one chain of `&&`, or a
  subshell that begins with `set -e`.
- A check precedes a command such as `rm`. quorumlog's own commands check for themselves.
- `set -e` and `exit` stand only in a subshell, because they would close the reader's shell.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.support.docs.pages import Block
from tests.support.docs.shell import commands

_START = r"""(?:^|[;&|({'"]|\b(?:do|then|else|sudo|xargs)\b|\b(?:ssh|exec) \S+(?: --)?) *"""  # of a command
_LOOP = re.compile(rf"{_START}(?:(?:while|until) |for \(\([^;]*; *;)")
_BOUND = re.compile(
    r"""\btimeout \d+ (?:ba)?sh -c ['"]|while (?:IFS= )?read |(?:while|until) \[ .* -[lg][te] """
)
_UNCHECKED = re.compile(
    rf"{_START}(?:rm|mv|scp|rsync|dd|truncate|shred|sed -i\S*|cat >) "
    r"|\bvolume (?:rm|prune)\b|\b(?:down|rm) .*(?<!\S)--volumes|\bdown -v\b"
    r"|kubectl delete|helm uninstall| -delete\b",
    re.MULTILINE,
)
_SELF_CHECKING = re.compile(
    r"\b(?:(?:topic|group) (?:delete|trim)|cluster (?:remove|reset)|backup prune"
    r"|tiering (?:adopt|purge|repair)|accept-directory)\b| (?:restore|redact) \S| --rewrite\b"
)
_CHECK = re.compile(r"\b(?:verify|check-stop|health|cluster remove|is-active|test|cmp|grep)[ ']")
_ENDS_THE_SHELL = re.compile(rf"{_START}(?:set -\w*e|set -o errexit|exit\b)", re.MULTILINE)
# Nothing may follow the parenthesis: before `&&` or `||`, the shell ignores `set -e`.
_SUBSHELL = re.compile(r"\(\nset -e.*\n(?:(?!\)|set \+e).*\n)*\)")


def violations(block: Block) -> Iterator[str]:
    """Yield the rules that a block of `sh` or `console` breaks."""
    lines = _typed_lines(block)
    text = "\n".join(lines)
    if any(_LOOP.search(line) and not _BOUND.search(line) for line in lines):
        yield "a loop may never end"

    unchecked = _UNCHECKED.search(text)
    if block.kind == "file":  # a script has a shell of its own
        stops = text.startswith("set -e")
    else:
        is_subshell = _SUBSHELL.fullmatch(text) is not None
        stops = is_subshell or not re.search(r"[\n;]|\|\|", re.sub(r"'[^']*'", "", text))
        if not is_subshell and _ENDS_THE_SHELL.search(text):
            yield "it can close the reader's shell"
        if unchecked and not _CHECK.search(text, 0, unchecked.start()):
            yield "it deletes or replaces data without a check"
    if (unchecked or _SELF_CHECKING.search(text)) and not stops:
        yield "it continues after a failure"


def _typed_lines(block: Block) -> list[str]:
    """Return the commands, one per line, without output, comments and exports of constants."""
    typed = commands(block.text, block.line, console=block.language == "console")
    text = re.sub(r"(?m)(^| )#.*|^export [^(`;&|\n]*$", "", "\n".join(each.text for each in typed))
    text = re.sub(r"\\\n|(?<=&&) *\n", " ", text)
    return [line.strip() for line in text.splitlines() if line.strip()]
