"""JSON has no NaN or infinity, so the serializers refuse them unless they may write null."""

from dataclasses import dataclass
from math import inf, nan

import pytest

from quorumlog.client import JsonSerializer, ModelSerializer


@pytest.mark.parametrize("number", [nan, inf, -inf])
def test_a_number_that_json_lacks_is_refused(number):
    with pytest.raises(ValueError, match="nan_as_null=True"):
        JsonSerializer(default=list)({"prices": iter([1, number])})


def test_the_same_words_in_a_string_are_written():
    assert JsonSerializer()(["NaN", '"-Infinity']) == rb'["NaN","\"-Infinity"]'


def test_an_option_writes_null_and_leaves_strings_alone():
    value = {"NaN": [nan, "\\", inf, '"Infinity', -inf, ""]}
    assert JsonSerializer(nan_as_null=True)(value) == rb'{"NaN":[null,"\\",null,"\"Infinity",null,""]}'


@pytest.mark.slow
def test_models_follow_the_same_rule():
    import pydantic

    @dataclass
    class Plain:
        prices: list[float | None]

    def checked(writes):
        config = {"ser_json_inf_nan": writes}
        return pydantic.create_model("Checked", __config__=config, prices=(list[float | None], ...))

    for model in Plain, checked("null"), checked("constants"):
        assert ModelSerializer(model)(model(prices=[None, 1.5])) == b'{"prices":[null,1.5]}'
        for number in nan, -inf:
            assert ModelSerializer(model, nan_as_null=True)(model(prices=[number])) == b'{"prices":[null]}'
            with pytest.raises(ValueError, match="nan_as_null=True"):
                ModelSerializer(model)(model(prices=[number]))
    model = checked("strings")
    assert ModelSerializer(model)(model(prices=[None, nan])) == b'{"prices":[null,"NaN"]}'
