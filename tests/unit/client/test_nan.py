"""What the serializers write for NaN and infinity."""

from dataclasses import dataclass
from math import inf, nan

import pytest

from quorumlog.client import JsonSerializer, ModelSerializer
from tests.support.waiting import eventually


def test_nan_is_written_as_released_with_one_warning(caplog, monkeypatch):
    monkeypatch.setattr(JsonSerializer, "_has_warned", False)
    assert JsonSerializer()(["NaN"]) == b'["NaN"]'
    assert not JsonSerializer._has_warned
    for _ in range(2):
        assert JsonSerializer(default=list)([iter([1]), nan, -inf]) == b"[[1],NaN,-Infinity]"
    eventually(lambda: caplog.text.count("nan_as_null") == 1)


def test_an_option_writes_null_and_leaves_strings_alone():
    value = {"NaN": [nan, "\\", inf, '"Infinity', -inf, ""]}
    assert JsonSerializer(nan_as_null=True)(value) == rb'{"NaN":[null,"\\",null,"\"Infinity",null,""]}'


@pytest.mark.slow
def test_models_write_null():
    import pydantic

    @dataclass
    class Plain:
        price: float

    for model in Plain, pydantic.create_model("Checked", price=(float, ...)):
        assert ModelSerializer(model)(model(price=nan)) == b'{"price":null}'
