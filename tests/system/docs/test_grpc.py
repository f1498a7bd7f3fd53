"""The example of docs/grpc.md, with code that protoc generates from the shipped .proto files."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.docs.pages import DOCS, TOP, blocks


def test_plain_grpcio_writes_and_reads_through_a_follower(cluster, tmp_path):
    commands, program, *_ = blocks(DOCS / "grpc.md")
    (tmp_path / program.argument).write_text(program.text + "assert sys.path[0] in batch_pb2.__file__\n")
    (protos := tmp_path / "protos/quorumlog/proto").mkdir(parents=True)
    for each in (TOP / "proto").glob("*.proto"):
        shutil.copy(each, protos)
    follower = next(node for node in cluster if node.node_id != cluster.wait_for_leader())
    script = commands.text.replace("localhost:9650", follower.client_address)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    printed = subprocess.check_output(["bash", "-ec", script], cwd=tmp_path, env=os.environ | {"PATH": path})
    assert printed == b"0 espresso\n"
