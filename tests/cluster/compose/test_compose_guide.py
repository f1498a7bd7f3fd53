"""The compose guide's procedures, typed in a user's repository."""

import os
import re
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from quorumlog import Client, __version__
from tests.compat.previous import LAST, RELEASES
from tests.compat.previous.build import CHECKOUT, released_wheel
from tests.support.compose import DEPLOY, NODES, build_image
from tests.support.compose_guide import Repository, orders_on
from tests.support.docs.pages import TOP

pytestmark = pytest.mark.timeout(1200)

RESTORE = "restore /backups"
UNDO = "mv old/"
DELETE_OLD = "rm -rf old"
BACKED_UP = [b"before the backup"]
WRITTEN = [*BACKED_UP, b"after the backup"]


@pytest.fixture
def old_image(docker_engine, tmp_path_factory):
    """The image of the last release's wheel, whose dependencies may differ from the checkout's."""
    tag = build_image(released_wheel(RELEASES[LAST].commit, tmp_path_factory.mktemp("release")))
    yield tag
    docker_engine.images.remove(tag)


@contextmanager
def repository(compose, image, first_image, tmp_path):
    if os.geteuid() != 0:
        pytest.skip("needs root")
    (tmp_path / "quorumlog").symlink_to(TOP)
    directory = tmp_path / f"quorumlog-test-{uuid.uuid4().hex[:8]}"
    directory.mkdir()
    idle = ["entrypoint: [sleep, infinity]", "stop_signal: SIGKILL", "healthcheck: {test: 'true'}"]
    # Without the tmpfs, each `down` would leave the image's anonymous volume behind.
    app = "\n    ".join([image, *idle, "tmpfs: ['/var/lib/quorumlog:uid=9650']"])
    images = {"quorumlog:latest": first_image, "quorumlog:next": image, "my-app:latest": app}
    shop = Repository(directory, compose, images)
    shop.run(shop.block("cp ../quorumlog"))
    (directory / "compose.yaml").write_text(shop.block("include:"))
    try:
        yield shop
    finally:
        shop.run("docker compose down --volumes --timeout 0")


@pytest.fixture
def shop(compose, image, old_image, tmp_path):
    """A repository that starts on the last release, with that release's compose file."""
    with repository(compose, image, old_image, tmp_path) as shop:
        shop.run(f"git -C {TOP} show {RELEASES[LAST].commit}:quorumlog/testing/compose.yaml > quorumlog.yaml")
        yield shop


@pytest.fixture
def backed_up(compose, image, tmp_path):
    """A running cluster with one record that its backup lacks, which tells old data from restored data."""
    with repository(compose, image, image, tmp_path) as shop:
        shop.run("docker compose up --wait n1 n2 n3")
        with Client(shop.servers, connect_timeout_ms=60_000) as client:
            client.create_topic("orders")
        shop.write(WRITTEN[0])
        shop.run(shop.block("backup create"))
        shop.write(WRITTEN[1])
        yield shop


@pytest.mark.long(reason="it takes minutes, and has no mishap")
def test_a_cluster_is_upgraded_repaired_and_restored(shop, old_image):
    shop.run("docker compose up --wait")
    shop.run("docker compose exec app quorumlog topic create orders")
    with Client(shop.servers, connect_timeout_ms=60_000) as client, client.producer() as producer:
        producer.send("orders", b"old")
        assert __version__ not in {node.version for node in client.status().nodes}

        shop.run("cp ../quorumlog/quorumlog/testing/compose.yaml quorumlog.yaml")
        shop.run("echo QUORUMLOG_HTTP__RECORDS=true >> .env")
        client.create_topic("load")
        with ThreadPoolExecutor(1) as pool:
            upgrade, offsets = pool.submit(shop.run, shop.block("check-stop")), []
            while not upgrade.done():
                offsets.append(producer.send("load", b"during the upgrade").offset)
            upgrade.result()
        assert offsets == list(range(client.end_offsets("load")[0]))
        assert old_image not in shop.run("docker compose config --images")
        shop.run("curl --fail localhost:$QUORUMLOG_HTTP_PORT_N1/v1/topics/orders/records")
        producer.send("orders", b"new")
        shop.run("docker compose exec n1 quorumlog cluster upgrade")
        assert [client.status(node=node).node(node).version for node in NODES] == [__version__] * 3
        assert client.status().feature_level == CHECKOUT.level

        shop.run(shop.block("cluster remove"))
        assert orders_on(client, "n3") == [b"old", b"new"]

        shop.run(shop.block("backup create"))
        producer.send("orders", b"after the backup")

    assert shop.paste(RESTORE) == 0
    assert shop.orders() == [b"old", b"new"]


def test_the_old_data_survives_an_unusable_backup_and_an_unwritable_volume(backed_up):
    backups = backed_up.directory / "backups"
    moved = backups.rename(backed_up.directory / "moved")
    assert backed_up.paste(RESTORE) != 0
    assert backed_up.orders() == WRITTEN

    backups.mkdir(exist_ok=True)
    assert backed_up.paste(RESTORE) != 0
    assert backed_up.orders() == WRITTEN

    moved.replace(backups)
    (records,) = backups.rglob("*.data")
    intact = records.read_bytes()
    records.write_bytes(bytes(len(intact)))
    assert backed_up.paste(RESTORE) != 0
    assert backed_up.orders() == WRITTEN

    records.write_bytes(intact)
    backed_up.in_volume("n3", "chmod u-w .")
    assert backed_up.paste(RESTORE) != 0
    backed_up.in_volume("n2", "test -e new/node-id")  # the restore came as far as n3
    backed_up.in_volume("n3", "chmod u+w .")
    backed_up.run("docker compose up --wait n1 n2 n3")
    assert backed_up.orders() == WRITTEN


@pytest.mark.long(reason="it takes minutes; the gate has three cheaper mishaps")
def test_the_old_data_survives_further_pastes_after_a_failure(backed_up):
    backed_up.in_volume("n2", "chmod u-w .")
    assert backed_up.paste(RESTORE) != 0

    backed_up.in_volume("n2", "chmod u+w .")
    assert backed_up.paste(RESTORE) == 0
    assert backed_up.paste(RESTORE) != 0
    assert backed_up.orders() == BACKED_UP

    assert backed_up.paste(UNDO) == 0
    assert backed_up.orders() == WRITTEN


@pytest.mark.parametrize("node", ["n2", "n3"])
@pytest.mark.long(reason="it takes minutes; the gate has three cheaper mishaps")
def test_a_restore_that_has_reached_only_some_nodes_is_undone(backed_up, node):
    backed_up.run("docker compose kill")
    backed_up.in_volume(node, "chmod u-w group-0")  # a read-only directory cannot move to another parent
    assert backed_up.paste(RESTORE) != 0

    backed_up.in_volume(node, "chmod u+w group-0")
    assert backed_up.paste(RESTORE) != 0
    assert backed_up.paste(UNDO) == 0
    assert backed_up.orders() == WRITTEN


@pytest.mark.long(reason="it takes minutes; the gate has three cheaper mishaps")
def test_lost_volumes_are_restored(backed_up):
    backed_up.run("docker compose down --volumes")
    assert backed_up.paste(RESTORE) == 0
    assert backed_up.orders() == BACKED_UP


@pytest.mark.long(reason="it takes minutes; the gate has three cheaper mishaps")
def test_deleting_the_old_data_keeps_the_restored_data_and_allows_the_next_restore(backed_up):
    assert backed_up.paste(RESTORE) == 0
    backed_up.write(b"after the restore")
    assert backed_up.paste(DELETE_OLD) == 0
    assert backed_up.paste(RESTORE) == 0
    assert backed_up.orders() == BACKED_UP
    assert backed_up.paste(UNDO) == 0
    assert backed_up.orders() == [*BACKED_UP, b"after the restore"]


def test_a_node_that_cannot_be_removed_keeps_its_volume(backed_up):
    backed_up.run("docker compose kill n1 n2")
    assert backed_up.paste("cluster remove") != 0
    backed_up.run("docker compose up --wait n1 n2 n3")
    assert backed_up.orders() == WRITTEN


@pytest.mark.long(reason="an upgrade deletes nothing")
def test_an_upgrade_changes_nothing_with_an_invalid_setting_or_a_node_down(backed_up):
    env = backed_up.directory / ".env"
    valid, containers = env.read_text(), backed_up.run("docker compose ps --all --quiet")
    env.write_text(f"{valid}QUORUMLOG_LOG__RETENTION_AGE=soon\n")
    assert backed_up.paste("check-stop") != 0

    env.write_text(changed := f"{valid}QUORUMLOG_LOG__RETENTION_AGE=7d\n")
    backed_up.run("docker compose kill n3")
    assert backed_up.paste("check-stop") != 0
    assert env.read_text() == changed
    assert backed_up.run("docker compose ps --all --quiet") == containers


def test_an_undo_without_a_restore_stops_no_node(backed_up):
    containers = backed_up.run("docker compose ps --quiet")
    assert backed_up.paste(UNDO) != 0
    assert backed_up.run("docker compose ps --quiet") == containers


@pytest.mark.long(reason="it takes minutes; the gate has three cheaper mishaps")
def test_the_old_data_is_not_deleted_without_a_backup_or_with_a_node_down(backed_up):
    assert backed_up.paste(RESTORE) == 0
    backups = backed_up.directory / "backups"
    moved = backups.rename(backed_up.directory / "moved")
    assert backed_up.paste(DELETE_OLD) != 0

    moved.replace(backups)
    backed_up.run("docker compose kill n3")
    assert backed_up.paste(DELETE_OLD) != 0
    assert backed_up.paste(UNDO) == 0
    assert backed_up.orders() == WRITTEN


@pytest.mark.long(reason="it deletes nothing")
def test_a_new_cluster_takes_its_settings_and_fails_over(compose, image, tmp_path):
    with repository(compose, image, image, tmp_path) as shop:
        for line in ("LOG__RETENTION_AGE=7d", "LOG__RETENTION=1d", "DATA=/tmp/elsewhere"):
            shop.run(f"echo QUORUMLOG_{line} >> .env")
        checked = shop.run(shop.block("not for the nodes"))
        assert re.findall(r"not for the nodes: (\w+)", checked) == ["QUORUMLOG_LOG__RETENTION"]
        assert "elsewhere" not in checked

        shop.run(shop.block("quorumlog doctor"))
        assert "7d" in shop.run("docker compose exec n2 quorumlog cluster config get log.retention_age")
        assert re.findall(r"(\w+) is ignored", shop.run("docker compose logs n2 2>&1")) == ["QUORUMLOG_DATA"]
        assert shop.run(shop.block("--from follower")).splitlines()[-2:] == ["espresso", "tea"]


def test_the_check_of_variable_names_also_works_in_a_checkout(tmp_path):
    (tmp_path / "deploy").symlink_to(DEPLOY)
    (tmp_path / ".env").write_text("QUORUMLOG_LOG__RETENTION_AGE=7d\nQUORUMLOG_LOG__RETENTION=1d\n")
    checkout = Repository(tmp_path, ["true"], {})  # only the names are checked here, which needs no engine
    checked = checkout.run(checkout.block("not for the nodes"))
    assert re.findall(r"not for the nodes: (\w+)", checked) == ["QUORUMLOG_LOG__RETENTION"]
