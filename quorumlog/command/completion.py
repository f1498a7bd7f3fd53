"""`quorumlog completion bash | zsh | fish`: scripts that let a shell complete this command.

The scripts call `quorumlog __complete`, so they never lag behind the command. The completions come from
click; its own scripts fail on words with a colon (host:port) and on --option=value in bash. Each line of the
output is a word, a tab and a description; or the only line is :files or :directories, for the shell itself.
"""

from __future__ import annotations

from collections.abc import Sequence

import click
from click.shell_completion import ShellComplete, split_arg_string

from quorumlog.command.shell.parser import Argument, OneOf, Options, command

_BASH = """\
# bash completion of quorumlog. In ~/.bashrc: source <(quorumlog completion bash)
_quorumlog() {
    local answer word description
    COMPREPLY=()
    answer=$("${COMP_WORDS[0]}" __complete bash "${COMP_LINE:0:COMP_POINT}" 2>/dev/null) || return
    case $answer in
        :files|:directories)
            compopt -o filenames
            [[ $answer == :files ]] && word=-f || word=-d
            mapfile -t COMPREPLY < <(compgen "$word" -- "${COMP_WORDS[COMP_CWORD]#=}")
            ;;
        *)
            while IFS=$'\\t' read -r word description; do
                [[ -n $word ]] && COMPREPLY+=("$word")
            done <<< "$answer"
            ;;
    esac
}
complete -F _quorumlog quorumlog
"""
_ZSH = """\
#compdef quorumlog
# zsh completion of quorumlog. In a file _quorumlog in $fpath, or in ~/.zshrc after compinit:
# source <(quorumlog completion zsh)
_quorumlog() {
    local line word description
    local -a lines described
    lines=("${(@f)$(${(Q)words[1]} __complete words "${(@Q)words[2,CURRENT]}" 2>/dev/null)}")
    case $lines[1] in
        :files) compset -P '*='; _files ;;
        :directories) compset -P '*='; _files -/ ;;
        *)
            for line in $lines; do
                word=${${line%%$'\\t'*}//:/\\\\:}
                description=${line#*$'\\t'}
                [[ -n $word ]] && described+=("$word${description:+:$description}")
            done
            (( $#described )) && _describe quorumlog described
            ;;
    esac
}
if [[ $funcstack[1] == _quorumlog ]]; then
    _quorumlog "$@"
else
    compdef _quorumlog quorumlog
fi
"""
_FISH = """\
# fish completion of quorumlog. quorumlog completion fish > ~/.config/fish/completions/quorumlog.fish
function __quorumlog_complete
    set -l words (commandline -opc) (commandline -ct)
    set -l lines (command $words[1] __complete words $words[2..-1] 2>/dev/null)
    switch "$lines[1]"
        case ':files' ':directories'
            set -l option (string match -r -- '^--[^=]*=' $words[-1])
            set -l path (string replace -- "$option" '' $words[-1])
            if test $lines[1] = ':files'
                printf '%s\\n' "$option"(__fish_complete_path $path)
            else
                printf '%s\\n' "$option"(__fish_complete_directories $path)
            end
        case '*'
            printf '%s\\n' $lines
    end
end
complete -c quorumlog -f -a '(__quorumlog_complete)'
"""
_SCRIPTS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}


@command(
    "completion",
    example=(
        "source <(quorumlog completion bash)      in ~/.bashrc",
        "source <(quorumlog completion zsh)       in ~/.zshrc, after compinit",
        "quorumlog completion fish > ~/.config/fish/completions/quorumlog.fish",
    ),
)
@click.argument(
    "shell", cls=Argument, type=OneOf(tuple(_SCRIPTS)), metavar="SHELL", about="bash, zsh or fish"
)
def completion(options: Options) -> int:
    """Print a shell completion script for commands, options, topics, nodes and profiles.

    To complete topics and nodes, the script queries the cluster from -s, the environment or the profile, with
    a timeout of one second.
    """
    print(_SCRIPTS[options.shell], end="")
    return 0


def complete(parser: click.Command, arguments: Sequence[str]) -> int:
    """Print shell completions. `arguments` is ["bash", command_line] or ["words", word, word, ...]."""
    if len(arguments) < 2 and arguments[:1] != ["words"]:
        return 0
    how, *given = arguments
    words = _split(given[0])[1:] if how == "bash" else given
    *before, current = words or [""]
    found = ShellComplete(parser, {}, "quorumlog", "").get_completions(before, current)
    option, equals, _ = current.partition("=")
    prefix = option + equals if equals and option.startswith("--") else ""
    # bash replaces only the part after the last = or : of a word.
    kept = max(current.rfind("="), current.rfind(":")) + 1 if how == "bash" else 0
    for item in found:
        if item.type != "plain":
            print({"file": ":files", "dir": ":directories"}[item.type])
        else:
            print(f"{(prefix + item.value)[kept:]}\t{item.help or ''}")
    return 0


def _split(line: str) -> list[str]:
    """Split a line like a shell; after a space, the last word is empty."""
    return [*split_arg_string(line), *([""] if line[-1:].isspace() else [])]
