"""ComposeCluster as users drive it: fault calls, faults for programs, override files and new containers."""

import json
import os
import subprocess
from contextlib import ExitStack

import pytest

from quorumlog.testing.compose import ComposeCluster, ComposeError, UnsupportedFault
from quorumlog.testing.containers import PROJECT_LABEL
from tests.support.client_faults import FAULTS, check_child_and_reset, check_fault, check_slowness, connect
from tests.support.fault_calls import FAULT_CALLS, followers

pytestmark = pytest.mark.timeout(1200)

ROUTES = "print(sum(line.split()[6] == '9650' for line in open('/proc/net/route')))"
REACH = "import socket, sys; [socket.create_connection((node, 9650), 10) for node in sys.argv[1:]]"


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    """A user's directory, with an override file that has a relative path, and a .env for other purposes."""
    directory = tmp_path_factory.mktemp("shop")
    (directory / "source").mkdir()
    (directory / ".env").write_text("QUORUMLOG_LOG__RETENTION_AGE=7d\n")
    (directory / "app.yaml").write_text(json.dumps({"services": {"n1": {"volumes": ["./source:/source"]}}}))
    return directory


@pytest.fixture(scope="module")
def containers(image, directory):
    with ComposeCluster(image=image, proxied=True, overrides=[directory / "app.yaml"]) as cluster:
        yield cluster


@pytest.fixture
def cluster(containers):
    yield containers
    containers.reset()


@pytest.fixture(scope="module")
def next_image(image, docker_engine):
    docker_engine.images.get(image).tag(tag := f"{image}-next")
    yield tag
    docker_engine.images.remove(tag, force=True)


def dropped_count(cluster, node_id):
    return int(cluster.container(node_id).exec_run(["python3", "-I", "-S", "-c", ROUTES]).output)


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    "name",
    [pytest.param(each, marks=pytest.mark.long) if "nothing_to_do" in each else each for each in FAULT_CALLS],
)
def test_fault_calls(cluster, name):
    FAULT_CALLS[name](cluster)


@pytest.mark.long
@pytest.mark.parametrize(
    "fault", [each if FAULTS[each][1] else pytest.param(each, marks=pytest.mark.long) for each in FAULTS]
)
def test_no_protocol_finds_a_way_around_a_fault(cluster, fault):
    with ExitStack() as stack:
        check_fault(cluster, fault, stack)


@pytest.mark.long
def test_a_cut_of_one_node_reaches_a_child_process_until_the_reset(cluster):
    check_child_and_reset(cluster)


@pytest.mark.long
def test_a_slow_path_delays_writes(cluster):
    check_slowness(cluster)


def test_paths_are_relative_to_the_override_file_whose_env_file_is_not_read(cluster, directory):
    attributes = cluster.container("n1").attrs
    assert str(directory / "source") in [mount["Source"] for mount in attributes["Mounts"]]
    assert "QUORUMLOG_LOG__RETENTION_AGE=7d" not in attributes["Config"]["Env"]


@pytest.mark.long
@pytest.mark.parametrize("end", ["kill", pytest.param("stop", marks=pytest.mark.long)])
def test_a_cut_spares_the_next_owner_of_an_address_and_holds_across_a_restart(
    cluster, docker_engine, image, end
):
    leader, topic = cluster.wait_leader(), cluster.topic()
    victim, other = sorted(set(cluster.node_ids) - {leader})
    cluster.isolate(victim)
    cluster.pause(other)
    getattr(cluster, end)(victim)
    cluster.resume(other)
    assert [dropped_count(cluster, each) for each in (leader, other)] == [0, 0]
    (network,) = docker_engine.networks.list(filters={"label": f"{PROJECT_LABEL}={cluster.project}"})
    program = ["python3", "-I", "-S", "-c", REACH, leader, other]
    neighbour = docker_engine.containers.run(image, entrypoint=program, network=network.name, detach=True)
    try:
        assert neighbour.wait()["StatusCode"] == 0
    finally:
        neighbour.remove(v=True, force=True)

    client = cluster.client()
    client.append(topic, b"during the cut")
    cluster.start(victim)
    with pytest.raises(TimeoutError):
        cluster.wait_caught_up(timeout_s=1)
    cluster.heal()
    cluster.wait_caught_up()


@pytest.mark.long
def test_a_recreated_node_keeps_its_data_its_proxy_and_its_cut(cluster, next_image):
    node_id, topic = followers(cluster)[0], cluster.topic()
    cluster.client().append(topic, b"kept")
    cluster.wait_caught_up()
    old, address = cluster.container(node_id).id, cluster.address(node_id)
    with pytest.raises(ComposeError):
        cluster.recreate(node_id, image=f"{next_image}-missing")
    assert cluster.container(node_id).status == "running"

    cluster.isolate(node_id)
    cluster.recreate(node_id, image=next_image)
    container = cluster.container(node_id)
    assert (container.id != old, container.attrs["Config"]["Image"]) == (True, next_image)
    assert f"QUORUMLOG_CLIENT__EXTERNAL={address}" in container.attrs["Config"]["Env"]
    assert dropped_count(cluster, node_id) == 2
    cluster.heal()
    cluster.wait_caught_up()
    assert [each.value for each in cluster.client().consumer(topic, end="latest", from_node=node_id)] == [
        b"kept"
    ]
    cluster.cut_clients(node_id, reset=True)
    with pytest.raises(ConnectionResetError), connect(cluster.http_address(node_id)) as connection:
        connection.recv(1)


@pytest.mark.long
def test_a_rolling_upgrade_loses_no_write(cluster, next_image):
    topic, client = cluster.topic(), cluster.client()
    for node_id in cluster.node_ids:
        cluster.recreate(node_id, image=next_image)
        client.append(topic, node_id.encode())
        cluster.wait_caught_up()
    assert [each.value for each in client.consumer(topic, end="latest")] == [b"n1", b"n2", b"n3"]


@pytest.mark.long
def test_an_existing_project_is_followed_through_the_users_own_compose_command(cluster):
    with ComposeCluster(cluster.project) as joined:
        node_id = followers(joined)[0]
        with pytest.raises(UnsupportedFault):
            joined.recreate(node_id)
        old = joined.container(node_id).id
        joined.isolate(node_id)
        command = [*cluster._command, "up", "--detach", "--force-recreate", node_id]
        subprocess.run(command, env=os.environ | cluster._variables, check=True)
        joined.wait_leader()
        assert joined.container(node_id).id != old
        assert dropped_count(joined, node_id) == 2
        joined.kill(node_id)
        assert joined.container(node_id).status == "exited"
    cluster.wait_caught_up()
