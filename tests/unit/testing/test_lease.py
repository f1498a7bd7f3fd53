"""A project counts as abandoned only if its run is known to have ended."""

import shutil
import socket
import subprocess
import sys

import pytest

from quorumlog.testing.lease import Lease, new_project_name

ENGINE = "engine"
RUN = """
import sys
from quorumlog.testing.lease import Lease
lease = Lease.create(*sys.argv[1:])
print(flush=True)
sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state"


@pytest.fixture
def left():
    """The name of a project whose run has ended without removing it."""
    Lease.create(project := new_project_name(), ENGINE).release()
    assert abandoned() == [project]
    return project


def abandoned(engine=ENGINE):
    return [lease.project for lease in Lease.abandoned(engine)]


def test_a_project_is_abandoned_once_its_run_is_killed_and_until_it_is_forgotten():
    command = [sys.executable, "-c", RUN, project := new_project_name(), ENGINE]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as run:
        run.stdout.readline()
        assert abandoned() == []
        run.kill()
    assert abandoned() == [project]
    for lease in Lease.abandoned(ENGINE):
        assert abandoned() == [], "only one run at a time removes it"
        lease.forget()
    assert abandoned() == []


def test_a_lease_holds_against_its_own_process_and_while_a_child_has_it():
    lease = Lease.create(new_project_name(), ENGINE)
    assert abandoned() == []
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=lease.descriptors):
        lease.release()
        assert abandoned() == []
    assert abandoned() == [lease.project]


def test_a_run_that_has_joined_a_project_keeps_it(left):
    joined = Lease.share(left)
    assert abandoned() == []
    joined.release()


@pytest.mark.parametrize("project", ["shop", new_project_name()], ids=["shop", "like a test's"])
def test_joining_a_users_project_never_makes_it_abandoned(left, project):
    Lease.share(project).release()
    assert abandoned() == [left]


def test_a_lease_proves_nothing_on_another_engine_or_host(left, monkeypatch):
    assert abandoned("another engine") == []
    monkeypatch.setattr(socket, "gethostname", lambda: "another host with the same home")
    assert abandoned() == []


def test_a_copy_of_a_live_runs_lease_proves_nothing(state, tmp_path, monkeypatch):
    lease = Lease.create(new_project_name(), ENGINE)
    monkeypatch.setenv("XDG_STATE_HOME", str(shutil.copytree(state, tmp_path / "copy")))
    assert abandoned() == []
    lease.release()


def test_without_a_state_directory_a_run_works_and_removes_nothing(state):
    state.touch()
    lease = Lease.create(new_project_name(), ENGINE)
    assert (lease.descriptors, abandoned()) == ((), [])
    lease.forget()
    lease.release()
