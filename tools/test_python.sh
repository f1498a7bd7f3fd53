#!/usr/bin/env bash
# Runs the tests that depend on the version of Python under PYTHON, in an environment of their own
# (.venv-<version>). Its arguments go to pytest. `make test-pythons` calls it.
#
# With OPTIONAL set, it skips an interpreter that is missing, or that .venv has. It also finds those of pyenv. It
# leaves out process clusters, the simulation and the pages, which take long and do not depend on the version.
# With QUICK=1 it runs only formats, machine and the embedded log, which has a whole client and node.
set -euo pipefail
cd "$(dirname "$0")/.."
wanted=${PYTHON:?set it, as in PYTHON=python3.13}
limit=30m # it takes some four minutes on an idle machine

find_python() {
    local each
    for each in "$wanted" "${PYENV_ROOT:-$HOME/.pyenv}"/versions/"${wanted#python}"*/bin/python; do
        # A shim of pyenv may exist without its interpreter.
        if "$each" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
            echo "$each"
            return
        fi
    done
}

version_of() { "$1" -c 'import sys; print("%d.%d" % sys.version_info[:2])'; }

python=$(find_python)
if [ -z "$python" ]; then
    echo "$wanted is not installed" >&2
    [ -n "${OPTIONAL:-}" ] && exit 0 || exit 1
fi
version=$(version_of "$python")
if [ -n "${OPTIONAL:-}" ] && [ "$version" = "$(version_of .venv/bin/python)" ]; then
    echo "$wanted: skipped, make test uses it" >&2
    exit 0
fi

venv=.venv-$version
if [ ! "$venv/.installed" -nt pyproject.toml ]; then
    "$python" tools/make_venv.py "$venv"
    # Compiling takes most of the time, and the tests import few of the packages.
    "$venv/bin/python" tools/install.py "installing for Python $version" --no-compile --editable '.[dev]'
    touch "$venv/.installed"
fi
tests=(tests/unit/proto tests/unit/machine tests/unit/embedded tests/unit/project/test_packages.py)
[ -n "${QUICK:-}" ] || tests+=(
    tests/unit/client tests/unit/node tests/cluster/testing
    tests/unit/storage/test_{files,parts,threads,platform,log,offset_index,deleted}.py
    tests/unit/raft/test_{transport,transport_tls,recent,outcomes,hardstate,accepting}.py
)
exec timeout "$limit" "$venv/bin/python" -m pytest -q -p no:cacheprovider -m 'not cluster' \
    --numprocesses auto --dist worksteal "${tests[@]}" "$@"
