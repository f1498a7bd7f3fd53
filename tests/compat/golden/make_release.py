"""Packs a data directory written by a release, which every later build must open.

    python -m tests.compat.golden.make_release 42e0e66e tests/compat/golden/format-4.tar.gz

It has several segments, snapshots and archive files, and the state of the programs in tests/compat/previous.
From feature level 4 it also has Kafka transactions and stubs, whose objects are in the folder `bucket`.
From level 5 that folder has a manifest.
Packing those needs SeaweedFS (tests/support/object_store.py); reading them does not.
"""

from __future__ import annotations

import sys
import tarfile
import tempfile
from dataclasses import replace
from pathlib import Path

from tests.compat.golden import make_tiered
from tests.compat.previous.build import CHECKOUT, Build, released_build
from tests.support.object_store import Seaweed
from tests.support.releases import written


def add_level_4(release: Build, data: Path, objects: Path) -> None:
    """The release's wheel comes first on the path, so the checkout supplies only `tests`."""
    with tempfile.TemporaryDirectory() as name, Seaweed(Path(name)) as store, store.in_environment():
        bucket = store.new_bucket()
        with_tests = replace(release, path=(*release.path, CHECKOUT.source))
        with_tests.python("-m", make_tiered.__name__, str(data), f"s3://{bucket}")
        for key, _ in store.versions(bucket):
            (objects / key).parent.mkdir(parents=True, exist_ok=True)
            (objects / key).write_bytes(store.client.get_object(Bucket=bucket, Key=key)["Body"].read())


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name, tarfile.open(sys.argv[2], "w:gz") as packed:
        release, data = released_build(sys.argv[1]), Path(name) / "data"
        with written(release, str(data), data, {"log.segment_bytes": "128KiB"}) as writer:
            writer.communicate()
        if release.level >= 4:
            add_level_4(release, data, Path(name) / "bucket")
        for folder in sorted(Path(name).iterdir()):
            packed.add(folder, folder.name)
