"""Random frames and random JSON: a value stays equal, or it is refused with its column's name."""

import datetime as dt
import itertools
import json
import math
import random
import uuid
from decimal import Decimal
from fractions import Fraction
from importlib import import_module
from zoneinfo import ZoneInfo

import pytest

import quorumlog
from quorumlog.client import JsonSerializer
from quorumlog.client.base import errors
from tests.support.docs.pages import DOCS
from tests.support.seeds import seed_for

pytestmark = pytest.mark.slow  # the imports are

NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    with quorumlog.open(tmp_path_factory.mktemp("log")) as opened:
        yield opened


@pytest.fixture
def dice(request):
    return random.Random(seed_for(request.node.name))


@pytest.fixture
def columns():
    return import_module("tests.support.random_columns")


@pytest.fixture
def topic(log):
    return log.create_topic(f"topic-{next(NUMBERS)}").name


def write(log, topic, frame):
    """Return the JSON of the column x."""
    with log.producer(value_serializer=JsonSerializer(nan_as_null=True)) as producer:
        first = producer.send_frame(topic, frame, binary="base64")[0].offset
    with log.consumer(topic, start=first, end="latest") as consumer:
        return [json.loads(each.value, parse_float=Decimal)["x"] for each in consumer]


def read(log, topic, count, schema, **options):
    table = log.scan(topic, start=-count, values="json", schema=schema, **options).to_table()
    table.validate(full=True)
    return table


def test_every_family_is_generated_and_returns_with_its_own_type(log, topic, dice, columns):
    import pyarrow as pa

    from quorumlog.client.column_types.names import type_named
    from quorumlog.client.column_types.table import FAMILIES, TEXT, family_of

    assert set(map(family_of, [*columns.SCALAR_TYPES, TEXT])) == set(FAMILIES)
    assert all(family_of(type_named(each.name)) is each for each in FAMILIES)
    page = (DOCS / "reference" / "column-types.md").read_text()
    assert [each.name for each in FAMILIES if f"| `{each.name}` |" not in page] == []
    for kind in columns.SCALAR_TYPES:
        array, expected = columns.scalars(dice, 40, kind)
        assert write(log, topic, pa.table({"x": array})) == expected, kind
        back = read(log, topic, 40, {"x": kind}).select(["x"])
        assert (back["x"].type, write(log, topic, back)) == (kind, expected)


def test_nested_dictionaries_of_half_floats_keep_their_values(log, topic, dice, columns):
    import pyarrow as pa

    def halves(dice, nulls, inner):
        indices = [None if is_null else dice.randrange(2) for is_null in nulls.to_pylist()]
        values = pa.array([1.5, math.nan]).cast(pa.float16())
        array = pa.DictionaryArray.from_arrays(pa.array(indices, pa.int8()), values)
        return array, [None if at else Decimal("1.5") for at in indices]

    for _ in range(80):
        array, expected = columns.column(dice, 12, forms=[*columns.FORMS, *[halves] * 4])
        assert write(log, topic, pa.table({"x": array})) == expected, array.type


@pytest.mark.parametrize("library", ["pyarrow", "pandas", "polars"])
def test_a_frame_is_written_exactly_and_read_back_by_its_schema(log, topic, dice, columns, library):
    import pyarrow as pa

    module = pytest.importorskip(library)
    options = {}
    if library == "polars":  # what it holds without converting it
        names = (
            "null bool i1 u8 f4 f8 string binary date32 time64[ns] timestamp[ms] timestamp[ns] duration[us]"
        )
        kinds = [*map(pa.type_for_alias, names.split()), pa.decimal128(38, 18)]
        options = {"kinds": kinds, "forms": [columns.structs, columns.lists, columns.pairs]}
    for _ in range(60):
        array, expected = columns.column(dice, dice.choice([2, 3, 12]), **options)
        frame = table = pa.table({"x": array})
        if library == "pandas":
            frame = module.DataFrame({"x": module.arrays.ArrowExtensionArray(array)})
        elif library == "polars":
            frame = module.from_arrow(table.take(list(range(len(table)))))
        assert write(log, topic, frame[1:]) == expected[1:], array.type
        back = read(log, topic, len(array) - 1, dice.choice([table.schema, {"x": str(array.type)}]))
        assert write(log, topic, back.select(["x"])) == expected[1:], array.type
        if "values" not in str(array.type):  # an encoding need not return
            assert back["x"].type == array.type


def objects():
    """Return groups of objects that fit one column, and objects that may fit none."""
    import numpy as np
    import pandas as pd

    noon = dt.datetime.fromisoformat("2024-11-03 01:30:00.000001")
    york = noon.replace(tzinfo=ZoneInfo("America/New_York"))
    groups = [
        [True, False, np.True_],
        [0, 1, -(2**63), 2**53 + 1, np.int8(-3), np.int64(2**53 + 1)],
        [2**64 - 1, np.uint64(2**63), 1],
        [0.1, 1e300, 3, np.float32(0.1), np.float16(2)],
        [Decimal("1.10"), Decimal("-1e30"), Decimal("1e-30"), 7],
        ["", "é", "1", np.str_("a"), uuid.UUID(int=7)],
        [noon.date(), dt.date.min],
        [noon, dt.datetime.max, dt.datetime.min],
        [noon, pd.Timestamp(1), pd.Timestamp.min],
        [york, york.replace(fold=1), noon.replace(tzinfo=dt.UTC), pd.Timestamp(-1, tz="Asia/Tokyo")],
        [np.datetime64(1, "ns")],
        [np.datetime64(1, "s")],
        [noon.time()],
        [dt.timedelta(days=-1, microseconds=1), pd.Timedelta(-1)],
        [np.array([1, 2**53 + 1]), np.array([], int)],
        [np.array([0.1], "f4"), np.array([1, 2]), (1.5,)],
    ]
    odd = [object(), 1j, Fraction(1, 3), 2**70, math.inf, Decimal("inf"), Decimal("1e99"), {1: 2}]
    odd += [york.timetz(), dt.timedelta.max, "\udc00", np.array([True]), np.timedelta64(1, "M")]
    return groups, odd, [None, math.nan, pd.NA, pd.NaT, Decimal("NaN"), np.datetime64("NaT", "s")]


def is_equal(given, got):
    import numpy as np
    import pandas as pd

    if isinstance(given, dict):
        return given.keys() <= got.keys() and all(is_equal(given.get(name), got[name]) for name in got)
    if isinstance(given, list | tuple | np.ndarray):
        return len(given) == len(got) and all(map(is_equal, given, got))
    if pd.isna(given):
        return got is None
    if isinstance(given, dt.datetime | np.datetime64):
        given = given.astimezone(dt.UTC) if getattr(given, "tzinfo", None) else given
        return "T" in got and pd.Timestamp(got) == given
    if isinstance(given, dt.date | dt.time):
        return got == given.isoformat()
    if isinstance(given, dt.timedelta):
        return Decimal(got.replace("PT", "").rstrip("S")) * 10**9 == pd.Timedelta(given).as_unit("ns").value
    if isinstance(given, uuid.UUID):
        return got == str(given)
    given = given.item() if isinstance(given, np.generic) else given
    if isinstance(given, bool) or isinstance(got, bool):
        return given is got
    return given == (float(got) if isinstance(given, float) else got)


@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_python_objects_stay_equal_or_are_refused_by_name(log, topic, dice, library):
    module = pytest.importorskip(library)
    groups, odd, missing = objects()
    wrappers = [
        lambda each: each,
        lambda each: [each, None],
        lambda each: {"a": [each], dice.choice("bc"): 1},
    ]
    mixes = [dice.sample([*itertools.chain(*groups), *odd], 2) for _ in range(400)]
    for chosen, must_fit in [*((each, True) for each in groups), *((each, False) for each in mixes)]:
        values = list(
            map(dice.choice(wrappers), dice.sample([*chosen, dice.choice(missing)], len(chosen) + 1))
        )
        values.insert(0, None)
        frame = module.DataFrame({"x": module.Series(values, dtype=getattr(module, "Object", object))})
        try:
            outcome = write(log, topic, frame)
        except errors.InvalidRequest as error:
            outcome = error
        if isinstance(outcome, list):
            assert is_equal(values, outcome), (values, outcome)
        else:
            assert not must_fit, (values, outcome)
            assert ("column 'x" in str(outcome), outcome.metadata["rows_sent"]) == (True, "0"), values


def read_singly(kind, text):
    """Return one field by each parser: a malformed neighbour keeps it away from pyarrow's."""
    from quorumlog.client.arrow.json_parser import JsonParser
    from quorumlog.client.arrow.shapes import given_fields

    parser = JsonParser(given_fields({"x": kind}), is_selection=True, keeps_good_fields=False)
    results = []
    for neighbour in b"{}", b"malformed":
        failures = {}
        (array,) = parser.parse([b'{"x":%s}' % text.encode(), neighbour], failures.__setitem__)
        assert array[0].is_valid == (0 not in failures), (kind, text)
        results.append(array)
    assert results[0] == results[1], (kind, text)
    return results[0][0]


def test_a_decimal_is_read_if_and_only_if_it_fits(dice):
    for _ in range(400):
        precision = dice.choice([1, 9, 38, 38])
        scale = dice.choice([0, precision // 2, precision])
        whole, fraction = (
            dice.choice("1349") + dice.choice("09") * dice.randrange(dice.choice([3, 45])) for _ in "ab"
        )
        exponent = f"e{dice.choice([dice.randint(-60, 60), 308, -308])}"
        parts = ["", "-"], ["0", whole], ["", f".{fraction}", f".{fraction[::-1]}"], ["", "", exponent]
        number = "".join(map(dice.choice, parts))
        text = dice.choice([number, f'"{number}"', f'"{number}"'.replace("e", "\\u0065")])
        unscaled = Fraction(number) * 10**scale
        fits = unscaled.denominator == 1 and abs(unscaled) < 10**precision
        got = read_singly(f"decimal128({precision},{scale})", text).as_py()
        assert got == (Decimal(number) if fits else None), (precision, scale, text)


def test_a_timestamp_is_read_if_and_only_if_it_fits(dice, columns):
    for _ in range(200):
        unit, zone = dice.choice(list(columns.DIGITS)), dice.choice([0, 0, 2, -11])
        centre = dice.choice([-(2**63), 2**63, 0, -6 * 10**19, 25 * 10**19])
        ns = centre + dice.randint(-2, 2) * 10 ** dice.choice([0, 3, 8, 9, 13])
        local = columns.with_fraction(ns + zone * 3600 * 10**9, "ns", columns.iso).rstrip("0").rstrip(".")
        ticks, rest = divmod(ns, 10 ** (9 - columns.DIGITS[unit]))
        fits = not rest and -(2**63) <= ticks < 2**63
        got = read_singly(f"timestamp[{unit},UTC]", f'"{local}{zone:+03}:00"').value
        assert got == (ticks if fits else None), (unit, local, zone)


@pytest.mark.parametrize(
    ("kind", "good", "bad"),
    [
        (
            "float32",
            ["0.1", "16777216", "3.4e38"],
            ["0.123456789", "16777217", "1e39", "1e-50", '"1"', "true"],
        ),
        ("float16", ["0.5", "65504"], ["2049", "1e5"]),
        ("decimal128(9,2)", ['"10"', '" 1.5"'], ['"1_0"', '"2024_01"', '"1,5"', '"0x10"']),
        ("date32", ['"2024-02-29"', '"0000-01-01"'], ['"2023-02-29"', '"2024-01-01T10:00"', "1"]),
        (
            "timestamp[s]",
            ['"2024-02-29"', '"2024-02-29 10"'],
            ['"2024-02-29T24:00"', '"2024-02-29T10Z"', "1"],
        ),
        ("time32[s]", ['"23:59"'], ['"24:00:00"', '"01:00:00.5"', '"01:00:00Z"']),
        ("duration[s]", ['"P1DT2H"'], ['"P1M"', '"PT0.5S"', '"P"', '"PT9223372036854775808S"', "1"]),
        ("binary", ['"YQ=="', '""'], ['"YQ"', '"Y Q=="', '"é"', "1.25"]),
        ("fixed_size_binary[2]", ['"YWI="'], ['"YQ=="']),
        ("uuid", [f'"{uuid.UUID(int=7)}"'], ['"7"', "7"]),
        ("string", ['"1.5"'], ["1.5", "1", "{}"]),
        ("fixed_size_list<int8>[2]", ["[1,null]"], ["[1]", "[1,2,3]"]),
        ("map<string,int8>", ['[{"key":"a"}]'], ['[{"value":1}]', "[null]", '{"a":1}']),
    ],
)
def test_both_parsers_refuse_what_would_change(kind, good, bad):
    assert [text for text in good + bad if read_singly(kind, text).is_valid] == good
