"""No name, number or type of the last release has changed, on the wire or on disk."""

from __future__ import annotations

from importlib import resources
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet

import quorumlog.proto
from tests.compat.previous.build import released_build
from tests.compat.release import accepted
from tests.compat.release.surfaces.descriptors import breaks

SAMPLE = """
syntax = "proto3";
package shop;
service Till { rpc Pay(Order) returns (stream Receipt); }
message Receipt {}
enum Size { SMALL = 0; LARGE = 1; reserved 2; }
message Order {
  message Line { string item = 1; }
  uint64 id = 1;
  repeated Line lines = 2;
  optional uint32 tip = 3;
  oneof by { string card = 4; bool cash = 5; }
  map<string, bytes> notes = 6;
  reserved 7;
}
"""


def compiled(folder: Path, output: Path) -> FileDescriptorSet:
    protoc = pytest.importorskip("grpc_tools.protoc", reason="grpcio-tools needs Python 3.14 or older")
    paths = [f"-Iquorumlog/proto={folder}", f"-I{resources.files('grpc_tools') / '_proto'}"]
    names = [f"quorumlog/proto/{file.relative_to(folder)}" for file in folder.rglob("*.proto")]
    assert protoc.main(["protoc", *paths, f"--descriptor_set_out={output}", *names]) == 0
    return FileDescriptorSet.FromString(output.read_bytes())


def edited(old: str, new: str, folder: Path) -> FileDescriptorSet:
    assert old in SAMPLE
    (folder / "shop.proto").write_text(SAMPLE.replace(old, new))
    return compiled(folder, folder / "set")


def breaks_of_edit(old: str, new: str, folder: Path) -> list[str]:
    return breaks(edited(old, old, folder), edited(old, new, folder))


@pytest.mark.slow
def test_the_checkout_is_compatible_with_the_last_release(tmp_path: Path) -> None:
    released = compiled(released_build().path[0] / "quorumlog" / "proto", tmp_path / "set")
    today = compiled(Path(quorumlog.proto.__file__).parent, tmp_path / "set")
    accepted.check(breaks(released, today), accepted.PROTOS)


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ("id = 1", "id = 9", "shop.Order.id: was uint64 id = 1, is uint64 id = 9"),
        ("uint64 id", "sint64 id", "shop.Order.id:"),
        ("uint64 id", "uint64 key", "shop.Order.id:"),
        ("id = 1", 'id = 1 [json_name = "key"]', "shop.Order.id:"),
        ("uint64 id = 1", "reserved 1", "shop.Order.id:"),
        ("repeated Line", "Line", "shop.Order.lines:"),
        ("repeated Line", "repeated Receipt", "shop.Order.lines:"),
        ("optional ", "", "shop.Order.tip:"),
        ("bool cash = 5; }", "} bool cash = 5;", "shop.Order.cash:"),
        ("string, bytes", "string, string", "shop.Order.NotesEntry.value:"),
        ("item = 1", "item = 2", "shop.Order.Line.item:"),
        ("reserved 7", "bool paid = 7", "shop.Order number 7:"),
        ("LARGE = 1", "LARGE = 3", "shop.Size.LARGE:"),
        ("reserved 2", "HUGE = 2", "shop.Size number 2:"),
        ("stream ", "", "shop.Till.Pay:"),
        ("Pay", "Charge", "shop.Till.Pay:"),
        ("Receipt", "Bill", "shop.Receipt:"),
        ("package shop", "package store", "shop.Receipt:"),
    ],
)
def test_a_break_is_found(old: str, new: str, found: str, tmp_path: Path) -> None:
    assert breaks_of_edit(old, new, tmp_path)[0].startswith(found)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("uint64 id", "oneof at { uint32 table = 8; } uint64 id"),
        ("LARGE = 1;", "LARGE = 1; HUGE = 3;"),
        ("rpc Pay", "rpc Refund(Receipt) returns (Receipt); rpc Pay"),
        ("reserved 7", "reserved 7 to max"),
    ],
)
def test_an_addition_is_no_break(old: str, new: str, tmp_path: Path) -> None:
    assert breaks_of_edit(old, new, tmp_path) == []
