"""Every JSON key, table column and metric of the last release still exists. New columns go last."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from quorumlog.local.addresses import free_addresses
from tests.compat.previous.build import CHECKOUT, Build, released_build
from tests.compat.release import accepted
from tests.compat.release.surfaces import output
from tests.support.releases import flags


def output_of(build: Build, directory: Path) -> output.Surface:
    given = flags(directory / "n1")
    if build is CHECKOUT:  # it accepts grants only if some port identifies its clients
        given = [*given, f"--kafka-listen={free_addresses(1)[0].client}", "--set=kafka.sasl_plaintext=true"]
    address = dict(flag.split("=", 1) for flag in given)
    with build.running("-m", "quorumlog.node", *given) as node:
        assert node.stdout.readline()
        printed = build.python(
            output.__file__, address["--client-listen"], address["--http-listen"], str(directory)
        )
    return json.loads(printed)


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory) -> output.Surface:
    found = output_of(CHECKOUT, tmp_path_factory.mktemp("checkout"))
    asked = (*output.COMMANDS, *output.TABLES, *output.LAST_COMMANDS, *output.ROUTES)
    assert [request for request in asked if request not in found["keys"]] == []
    assert {table.partition(" -o ")[0] for table in found["columns"]} == set(output.TABLES)
    return found


@pytest.mark.slow
def test_the_keys_and_columns_of_the_last_release_are_intact(new: output.Surface, tmp_path: Path) -> None:
    old = output_of(released_build(), tmp_path)
    assert ".nodes[].node_id" in old["keys"]["cluster status"]
    assert "topic ls -o wide: TOPIC" in old["columns"]
    accepted.check(output.breaks(old, new), accepted.OUTPUT)


def surface_of(value: object, table: str) -> output.Surface:
    (titles,) = output.tables(f"{table}\norders  3")
    return {"keys": {"ls": list(output.paths(value))}, "columns": {"ls": titles}}


@pytest.mark.parametrize(
    ("value", "table", "count"),
    [
        ({"topics": [{"id": 1, "size": 0}], "more": 1}, "TOPIC  TOPIC ID  SIZE", 0),
        ({"topics": [{"topic_id": 1}]}, "TOPIC  TOPIC ID", 1),
        ({"topics": [{"id": 1}]}, "TOPIC  SIZE  TOPIC ID", 1),
        ({"topics": [{"id": 1}]}, "TOPIC  ID", 1),
    ],
)
def test_a_break_is_found_and_an_addition_at_the_end_is_none(value: object, table: str, count: int) -> None:
    old = surface_of({"topics": [{"id": 1}]}, "TOPIC  TOPIC ID")
    assert len(output.breaks(old, surface_of(value, table))) == count


def metrics_of(build: Build) -> set[tuple[str, ...]]:
    """Return each metric with its type, alone and with each label.

    The pages also have those that only a cluster, a fault or TLS exposes. They are generated from the
    catalogues, which the tests of the node and the client compare with what is exported.
    """
    found = set()
    for page in (build.source / "docs").rglob("*metrics.md"):
        row = r"^\| `(\w+)` \|(?: `([\w.]+)` \|)? (counter|gauge|histogram) \|([\w, ]*)\|"
        for *metric, labels in re.findall(row, page.read_text(), re.MULTILINE):
            found |= {(*metric, label) for label in ("", *labels.replace(",", " ").split())}
    return found


@pytest.mark.slow
def test_the_metrics_of_the_last_release_keep_their_names_types_and_labels() -> None:
    old = metrics_of(released_build())
    assert ("quorumlog_alarm", "", "gauge", "alarm") in old
    assert old - metrics_of(CHECKOUT) == set()
