#!/usr/bin/env bash
# Builds the image without a package index in the container: this script makes the wheels and copies them in.
#
# Usage: deploy/build_image.sh [TAG [OPTION...]]      (default quorumlog:latest; options go to `docker build`)
#
# quorumlog:latest also gets the tag that deploy/compose.yaml runs.
#
# BASE     base image with python3 >= 3.11 (default python:3.12-slim; deploy/make_base_image.sh makes another)
# PYTHON   interpreter with pip, for the wheels (default .venv/bin/python, else python3)
# WHEEL    a wheel of quorumlog to install (default: build one from this checkout)
#
# Dependencies get the versions that CI tests, unless PIP_CONSTRAINT names another file.
set -euo pipefail

tag=${1:-quorumlog:latest}
base=${BASE:-python:3.12-slim}
top=$(cd "$(dirname "$0")/.." && pwd)
python=${PYTHON:-$([ -x "$top/.venv/bin/python" ] && echo "$top/.venv/bin/python" || echo python3)}

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT

# Build from a copy: it has no old build directory, and leaves none behind.
mkdir "$stage/source"
for name in pyproject.toml README.md LICENSE quorumlog proto storage raft node; do
    if [ -e "$top/$name" ]; then cp -R "$top/$name" "$stage/source/"; fi
done
mkdir "$stage/source/deploy"
cp -R "$top/deploy/systemd" "$stage/source/deploy/"

# A copy, because pip splits this variable at spaces.
cp "$top/tools/ci/constraints.txt" "$stage/"
export PIP_CONSTRAINT=${PIP_CONSTRAINT:-$stage/constraints.txt}

pip() { "$python" -m pip --quiet --disable-pip-version-check "$@"; }

# The Dockerfile needs pip, too. Packages that exist only as source (pysyncobj) become wheels here.
pip wheel --wheel-dir "$stage/made" "${WHEEL:-$stage/source}[server,cli,kafka,otel,s3]" pip

# Compiled wheels match only this version of Python; the image may have another.
version='import sys; print("%d.%d" % sys.version_info[:2])'
wanted=$(docker run --rm --entrypoint python3 "$base" -c "$version")
if [ "$wanted" = "$("$python" -c "$version")" ]; then
    mv "$stage/made" "$stage/wheels"
else
    machine=$(uname -m)
    pip download --dest "$stage/wheels" --find-links "$stage/made" --only-binary :all: --python-version "$wanted" \
        --platform "manylinux_2_28_$machine" --platform "manylinux_2_17_$machine" \
        --platform "manylinux2014_$machine" "$(echo "$stage"/made/quorumlog-*.whl)[server,cli,kafka,otel,s3]" pip
fi

mkdir -p "$stage/context/deploy"
mv "$stage/wheels" "$stage/context/wheels"
cp "$top/deploy/healthcheck.py" "$stage/context/deploy/"
docker build --quiet --force-rm --build-arg "BASE=$base" --tag "$tag" --file "$top/deploy/Dockerfile" "${@:2}" \
    "$stage/context" >/dev/null
if [ "$tag" = quorumlog:latest ]; then
    docker tag "$tag" "$(sed -n 's/.*QUORUMLOG_IMAGE:-\(.*\)}/\1/p' "$top/deploy/compose.yaml")"
fi
# The engine refuses this while another build prunes; the next build then removes what is left.
docker image prune --force --filter label=quorumlog.stage=build >/dev/null || true
echo "$tag"
