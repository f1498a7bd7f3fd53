"""Each extra, installed alone from the wheel, runs the first command that the docs give for it."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest
import yaml

from quorumlog.testing.cluster import LocalCluster
from tests.support.docs.pages import DOCS, TOP, blocks
from tests.support.nodes import usual_ports
from tests.support.object_store import Seaweed
from tests.support.otlp import receiving
from tests.support.wheel import Environment, build_wheel
from tools.ci.needs import DEVELOPER_EXTRAS

pytestmark = pytest.mark.timeout(1200)

# It tests `docker`. Here, one more pytest worker would have to build the image.
WITH_THE_IMAGE = TOP / "tests" / "cluster" / "compose" / "test_compose_commands.py"


@pytest.mark.quick
def test_each_extra_has_a_test_and_a_row_in_the_docs() -> None:
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"].keys() - DEVELOPER_EXTRAS
    tests = Path(__file__).read_text() + WITH_THE_IMAGE.read_text()
    assert set(re.findall(r'"{wheel}\[(\w+)]"', tests)) == extras
    page = (DOCS / "start" / "install.md").read_text()
    assert set(re.findall(r'(?m)^\| `pip install "quorumlog\[(\w+)]"`', page)) == extras


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(tmp_path_factory.mktemp("dist"))


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with LocalCluster(tmp_path_factory.mktemp("node"), 1) as cluster:
        cluster.topic()
        yield cluster.servers


@pytest.mark.long
def test_server(wheel: Path, tmp_path: Path) -> None:
    alone = Environment(tmp_path, f"{wheel}[server]")
    with usual_ports():
        alone.output("quorumlog", "local", "--once", f"--input={__file__}")


@pytest.mark.long
def test_kafka(wheel: Path, tmp_path: Path) -> None:
    alone = Environment(tmp_path, f"{wheel}[kafka]")
    with usual_ports():
        alone.output("quorumlog", "local", "--kafka", "--once", f"--input={__file__}")


@pytest.mark.long
def test_compression(wheel: Path, servers: str, tmp_path: Path) -> None:
    alone = Environment(tmp_path, f"{wheel}[compression]")
    value = "espresso" * 100
    alone.output("quorumlog", "topic", "create", "packed", "-s", servers)
    for codec in ("lz4", "zstd"):
        alone.output("quorumlog", "produce", "packed", value, "-z", codec, "-s", servers)
    assert alone.output("quorumlog", "consume", "packed", "--exit", "-s", servers).split() == [value, value]


@pytest.mark.long
def test_cli(wheel: Path, servers: str, tmp_path: Path) -> None:
    alone = Environment(tmp_path, f"{wheel}[cli]")
    assert "n1" in alone.output("quorumlog", "cluster", "top", "--iterations=1", "-s", servers)
    assert isinstance(yaml.safe_load(alone.output("quorumlog", "version", "-o", "yaml")), dict)


@pytest.mark.long
def test_arrow(wheel: Path, servers: str, tmp_path: Path) -> None:
    alone = Environment(tmp_path, f"{wheel}[arrow]")  # without numpy and pandas
    write = """if True:
        import sys, pyarrow
        from quorumlog.client import Client
        with Client(sys.argv[1]) as client, client.producer() as producer:
            client.create_topic("prices", partitions=2)
            producer.send_frame("prices", pyarrow.table({"drink": ["tea"], "price": [2.5]}), key="drink")
    """
    alone.python(write, servers)
    alone.output("quorumlog", "export", "prices", "prices.parquet", "--values=json", "-s", servers)
    read = "import pyarrow.parquet as p; print(p.read_table('prices.parquet')['price'].to_pylist())"
    assert alone.python(read) == "[2.5]"


@pytest.mark.long
def test_s3(wheel: Path, servers: str, seaweed: Seaweed, tmp_path: Path) -> None:
    alone = Environment(tmp_path, f"{wheel}[s3]")
    bucket = seaweed.new_bucket()
    with seaweed.in_environment():
        alone.output("quorumlog", "backup", "create", f"s3://{bucket}/backups", "-s", servers)
    assert seaweed.versions(bucket)


@pytest.mark.long
def test_otel(wheel: Path, servers: str, tmp_path: Path) -> None:
    alone = Environment(tmp_path, f"{wheel}[otel]")
    (shop,) = (each for each in blocks(DOCS / "operate" / "monitor.md") if each.argument == "shop.py")
    with receiving() as receiver, patch.dict(os.environ, receiver.environment):
        alone.python(shop.text.replace("127.0.0.1:9650", servers))
        receiver.wait_for("send orders")
