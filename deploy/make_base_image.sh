#!/usr/bin/env bash
# Creates a base image for deploy/Dockerfile from Debian's packages, without an image registry.
#
# Usage: deploy/make_base_image.sh [TAG]      (default quorumlog-base:bookworm)
#
# Does nothing if the image exists. Needs root (for debootstrap), a Docker engine and a Debian mirror; takes about
# a minute. MIRROR sets another mirror. The image has Debian's minimal system with python3 (3.11), without
# documentation, translations and package lists: about 120 MB.
set -euo pipefail

tag=${1:-quorumlog-base:bookworm}
suite=bookworm
mirror=${MIRROR:-http://deb.debian.org/debian}

if docker image inspect "$tag" >/dev/null 2>&1; then
    echo "$tag exists already" >&2
    exit 0
fi
if [ "$(id -u)" -ne 0 ]; then
    echo "creating $tag needs root: run 'sudo $0 $tag' once" >&2
    exit 1
fi
if ! command -v debootstrap >/dev/null; then
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends debootstrap >/dev/null
fi

umask 022  # the image's users must be able to read what debootstrap creates
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

echo "creating $tag from $mirror" >&2
debootstrap --variant=minbase --include=python3 "$suite" "$work/root" "$mirror" >"$work/log" 2>&1 || {
    tail -n 20 "$work/log" >&2
    exit 1
}
# More than half of the files, and not needed at run time.
rm -rf "$work"/root/var/cache/apt/* "$work"/root/var/lib/apt/lists/* "$work"/root/var/log/* \
    "$work"/root/usr/share/{doc,info,locale,man}/*
tar --create --numeric-owner --directory "$work/root" --exclude './dev/*' . |
    docker import --change 'CMD ["python3"]' - "$tag" >/dev/null
echo "created $tag" >&2
