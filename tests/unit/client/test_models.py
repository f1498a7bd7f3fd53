"""Records as instances of dataclasses, pydantic models and msgspec structs."""

from __future__ import annotations

import datetime as dt
import sys
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Literal

import msgspec
import pydantic
import pytest

from quorumlog.client import Client, MissingExtra, ModelDeserializer, ModelSerializer, WrongType
from tests.support.client.clusters import RealCluster, addresses


class Size(Enum):
    SMALL = "s"
    LARGE = "l"


@dataclass
class Drink:
    name: str
    size: Size = Size.SMALL
    milk: Literal["none", "oat"] = "none"


@dataclass
class Order:
    table: int
    drinks: list[Drink]
    at: dt.datetime
    price: float = 0.0
    paid: bool = False
    note: str | None = None
    tags: frozenset[str] = frozenset()
    counts: dict[str, int] = field(default_factory=dict)
    route: tuple[int, ...] = ()
    split: list[Order] = field(default_factory=list)  # a class may contain itself
    anything: Any = None


class Model(pydantic.BaseModel):
    table: int


class Struct(msgspec.Struct):
    table: int


NOON = dt.datetime(2026, 1, 2, 12, tzinfo=dt.UTC)
FULL = Order(
    7, [Drink("espresso"), Drink("latte", Size.LARGE, "oat")], NOON, 7.5, True, "füße", frozenset({"a"}),
    {"a": 1}, (1, 2), [Order(8, [], NOON)], [1, {"a": None}],
)  # fmt: skip


@pytest.mark.parametrize("value", [FULL, Order(1, [], NOON), Model(table=3), Struct(4)])
def test_what_is_written_is_read(value: Any) -> None:
    written = ModelSerializer(type(value))(value)
    assert ModelDeserializer(type(value))(written) == value


def test_records_of_a_model_through_a_cluster(distant: RealCluster) -> None:
    with Client(addresses(distant)) as client:
        with client.producer(value_serializer=ModelSerializer(Order)) as producer:
            producer.send("one", FULL)
            with pytest.raises(WrongType, match="expected an instance of Order, got Drink"):
                producer.send("one", Drink("tea"))  # type: ignore[arg-type]
        consumer = client.consumer("one", value_deserializer=ModelDeserializer(Order))
        assert consumer.getone().value == FULL


def test_a_class_may_be_older_than_its_records() -> None:
    assert ModelDeserializer(Drink)(b'{"name": "tea", "sugar": 2}') == Drink("tea")


@pytest.mark.parametrize(
    "content",
    [
        b"[]",
        b'{"size": "s"}',
        b'{"name": 5}',
        b'{"name": "tea", "size": "m"}',
        b'{"name": "tea", "milk": "cow"}',
    ],
)
def test_what_a_dataclass_cannot_be_made_of(content: bytes) -> None:
    with pytest.raises(ValueError, match=r"Expected|Invalid|missing required"):
        ModelDeserializer(Drink)(content)


@dataclass
class Meeting:
    at: dt.datetime | str  # JSON has no way to tell


@pytest.mark.parametrize("model", [Meeting, int, 5, Drink("tea")])
def test_other_classes_are_refused_at_once(model: Any) -> None:
    with pytest.raises(WrongType, match=r"Meeting cannot be decoded|expected a dataclass"):
        ModelDeserializer(model)


def test_a_dataclass_without_msgspec_gets_the_line_that_installs_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "msgspec", None)
    with pytest.raises(MissingExtra, match=r"Drink: dataclasses require msgspec.*pip install msgspec"):
        ModelSerializer(Drink)
