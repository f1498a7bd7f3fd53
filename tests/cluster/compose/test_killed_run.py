"""What a run removes of other runs' projects. With its own state directory, a test sees only its own runs."""

import subprocess
import sys
import uuid
from contextlib import ExitStack

import pytest

from quorumlog.testing.containers import PROJECT_LABEL, remove_project
from quorumlog.testing.lease import Lease, new_project_name
from tests.support.compose import left_of

pytestmark = pytest.mark.timeout(1200)

WAITING = """
import sys
from quorumlog.testing.compose import ComposeCluster
with ComposeCluster(image=sys.argv[1]) as cluster:
    print(cluster.project, flush=True)
    sys.stdin.read()
"""
FAILING = """
import pathlib, pytest

@pytest.mark.quorumlog_proxied
def test_fails(quorumlog_cluster):
    pathlib.Path("project").write_text(quorumlog_cluster.project)
    pathlib.Path("line").write_text(quorumlog_cluster.logs().splitlines()[-1])
    assert False
"""


@pytest.mark.long(reason="it starts two clusters; tests/unit/testing/test_lease.py has the rules")
def test_the_next_run_removes_only_the_killed_runs_project(docker_engine, image, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    with ExitStack() as stack:
        # The second is that of a run on another host, or of a user who has chosen such a name.
        live, foreign = new_project_name(), new_project_name()
        lease = Lease.create(live, docker_engine.info()["ID"])
        stack.callback(lease.release)
        for each in (live, foreign):
            docker_engine.volumes.create(f"{each}_n1", labels={PROJECT_LABEL: each})
            stack.callback(remove_project, docker_engine, each)
        command = [sys.executable, "-c", WAITING, image]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as run:
            abandoned = run.stdout.readline().strip()
            assert abandoned
            stack.callback(remove_project, docker_engine, abandoned)
            run.kill()
        assert len(left_of(docker_engine, abandoned)) == 7

        (tmp_path / "test_it.py").write_text(FAILING)
        command = [sys.executable, "-m", "pytest", f"--quorumlog-image={image}"]
        report = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
        assert (tmp_path / "line").read_text() in report
        projects = abandoned, (tmp_path / "project").read_text(), live, foreign
        assert [len(left_of(docker_engine, each)) for each in projects] == [0, 0, 1, 1]
    assert [path.name for path in (tmp_path / "state").rglob("*") if path.is_file()] == [live]


def test_what_others_may_use_is_not_removed_with_a_project(docker_engine, image):
    project = new_project_name()
    labels = {PROJECT_LABEL: project}
    with ExitStack() as stack:
        stack.callback(remove_project, docker_engine, project)
        named = docker_engine.volumes.create(f"quorumlog-test-{uuid.uuid4().hex}", labels=labels)
        stack.callback(named.remove)
        own = docker_engine.volumes.create(f"{project}_n1", labels=labels)
        # A container inherits the project's label from an image that compose has built.
        other = docker_engine.containers.create(image, labels=labels, volumes=[f"{own.name}:/data"])
        try:
            assert not remove_project(docker_engine, project)
            assert set(left_of(docker_engine, project)) == {other, own, named}
        finally:
            other.remove(v=True)
        assert remove_project(docker_engine, project)
        assert left_of(docker_engine, project) == [named]
