"""Release 0.2.0 reads what this version writes below feature level 4, and refuses its later backups."""

import os
import subprocess
import sys

import pytest

from quorumlog.client import Client
from tests.compat.previous import records
from tests.compat.previous.build import CHECKOUT, released_build
from tests.support.releases import CLI, switch
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


def test_scrub_checkpoints_verify_and_backups(start_cluster, tmp_path):
    def refuses(*words):
        command, environment = [sys.executable, *CLI, *words], {**os.environ, **release.environment}
        done = subprocess.run(
            command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=False
        )
        return done.returncode == 1 and "a newer quorumlog" in done.stderr

    release, place = released_build("f248bb0"), tmp_path / "backups"
    cluster = start_cluster(1, serving=False, settings={"log.segment_entries": 2})
    cluster["n1"].environment.update(release.environment)
    cluster.start()
    with Client(cluster.bootstrap_servers) as client:
        records.fill(client, "orders")
    servers = ("-s", cluster["n1"].client_address)
    switch(cluster, CHECKOUT, "n1")
    eventually((cluster["n1"].data / "group-0" / "scrub").exists, "the scrub saves its position")
    CHECKOUT.python(*CLI, "backup", "create", str(place), *servers)
    switch(cluster, release, "n1")
    release.python(*CLI, "restore", str(place), "--topic", "orders-None", "--as", "copy", *servers)
    assert "archive files NOT checked on n1" in CHECKOUT.python(*CLI, "verify", *servers)

    switch(cluster, CHECKOUT, "n1")
    with Client(cluster.bootstrap_servers) as client:
        client.upgrade()
        CHECKOUT.python(*CLI, "backup", "create", str(place), *servers)
        files = set(place.rglob("*"))
        assert refuses("restore", place, "--topic", "orders-None", "--as", "refused", *servers)
        assert refuses("restore", place, "--to", tmp_path / "refused")
        assert refuses("backup", "prune", place, "--keep-last", "1")
        assert "refused" not in [topic.name for topic in client.list_topics()]
    assert not (tmp_path / "refused").exists()
    assert set(place.rglob("*")) == files
