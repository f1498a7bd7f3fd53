"""Random Arrow columns, each with the values that json.loads() must find, computed in plain Python."""

import base64
import datetime as dt
import math
import struct
import uuid
from decimal import Decimal
from itertools import accumulate, pairwise

import pyarrow as pa

DIGITS = {"s": 0, "ms": 3, "us": 6, "ns": 9}
EPOCH = dt.datetime.fromisoformat("1970-01-01")
SCALAR_TYPES = [
    *map(
        pa.type_for_alias,
        ["null", "bool", "i1", "u2", "i4", "i8", "u8", "f2", "f4", "f8", "date32", "date64"],
    ),
    *(pa.string(), pa.large_string(), pa.string_view(), pa.uuid()),
    *(pa.binary(), pa.large_binary(), pa.binary_view(), pa.binary(3)),
    *(pa.decimal32(9, 2), pa.decimal64(18, 18), pa.decimal256(76, 20)),
    *(pa.decimal128(38, 18), pa.decimal128(9, 2), pa.decimal128(38), pa.decimal128(5, -3)),
    *(pa.time32("s"), pa.time32("ms"), pa.time64("us"), pa.time64("ns")),
    *(pa.timestamp(unit, zone) for unit in DIGITS for zone in (None, "UTC")),
    *map(pa.duration, DIGITS),
]


def between(dice, least, most):
    return dice.choice([least, most, 0, 1, max(least, -1), dice.randint(least, most)])


def with_fraction(ticks, unit, whole):
    seconds, rest = divmod(ticks, 10 ** DIGITS[unit])
    return whole(seconds) + (f".{rest:0{DIGITS[unit]}}" if unit != "s" else "")


def iso(seconds):
    return (EPOCH + dt.timedelta(seconds=seconds)).isoformat()


def temporal(dice, kind):
    if pa.types.is_date(kind):
        days = between(dice, -719_162, 2_932_896)
        return days * (1 if kind == pa.date32() else 86_400_000), iso(days * 86_400)[:10]
    per_s = 10 ** DIGITS[kind.unit]
    if pa.types.is_time(kind):
        ticks = between(dice, 0, 86_400 * per_s - 1)
        return ticks, with_fraction(ticks, kind.unit, iso)[11:]
    if pa.types.is_duration(kind):
        ticks = between(dice, -(2**63) + 1, 2**63 - 1)
        return ticks, f"{'-' * (ticks < 0)}PT{with_fraction(abs(ticks), kind.unit, str)}S"
    ticks = between(dice, max(-(2**63) + 1, -62_135_596_800 * per_s), min(2**63, 253_402_300_800 * per_s) - 1)
    return ticks, with_fraction(ticks, kind.unit, iso) + "Z" * bool(kind.tz)


def scalar(dice, kind):
    """Return a value for pyarrow, and its JSON. Fractions are Decimals there."""
    if kind == pa.null() or dice.random() < 0.2:
        return None, None
    if pa.types.is_temporal(kind):
        return temporal(dice, kind)
    if pa.types.is_floating(kind):
        (value,) = struct.unpack({2: "e", 4: "f", 8: "d"}[kind.byte_width], dice.randbytes(kind.byte_width))
        value = dice.choice([value, value, -0.0, 2.0, math.nan])
        return (value, Decimal(repr(value))) if math.isfinite(value) else (math.nan, None)
    if kind == pa.uuid():
        value = dice.randbytes(16)
        return value, str(uuid.UUID(bytes=value))
    if "binary" in str(kind):
        value = dice.randbytes(3 if kind == pa.binary(3) else dice.randrange(20))
        return value, base64.b64encode(value).decode()
    if pa.types.is_integer(kind):
        least = -(2 ** (kind.bit_width - 1)) * pa.types.is_signed_integer(kind)
        value = between(dice, least, least + 2**kind.bit_width - 1)
    elif pa.types.is_decimal(kind):
        value = Decimal(f"{between(dice, 1 - 10**kind.precision, 10**kind.precision - 1)}e{-kind.scale}")
    elif kind == pa.bool_():
        value = dice.random() < 0.5
    else:
        value = "".join(dice.choices('a"\\\n\0é😀}{', k=dice.randrange(20)))
    return value, value


def scalars(dice, count, kind):
    pairs = [scalar(dice, kind) for _ in range(count)]
    return pa.array([given for given, _ in pairs], kind), [expected for _, expected in pairs]


def column(dice, count, kinds=SCALAR_TYPES, forms=None, depth=3):
    """Return an array and its JSON values. It is a slice at every level, and its nulls hide other values."""
    skipped = dice.choice([0, 0, 1, 9])
    size = skipped + count + dice.randrange(2)
    if depth == 0 or dice.random() < 0.35:
        array, values = scalars(dice, size, dice.choice(kinds))
    else:
        nulls = [dice.random() < 0.2 for _ in range(size)]
        array, values = dice.choice(forms or FORMS)(
            dice, pa.array(nulls, pa.bool_()), lambda count: column(dice, count, kinds, forms, depth - 1)
        )
        if not pa.types.is_run_end_encoded(array.type):
            values = [None if is_null else value for value, is_null in zip(values, nulls, strict=True)]
    return array.slice(skipped, count), values[skipped : skipped + count]


def structs(dice, nulls, inner):
    (first, firsts), (second, seconds) = inner(len(nulls)), inner(len(nulls))
    rows = [{"a": a, "b c": b} for a, b in zip(firsts, seconds, strict=True)]
    return pa.StructArray.from_arrays([first, second], ["a", "b c"], mask=nulls), rows


def offsets_for(dice, nulls):
    return list(accumulate((dice.randrange(3) for _ in nulls), initial=0))


def lists(dice, nulls, inner):
    offsets = offsets_for(dice, nulls)
    items, values = inner(offsets[-1])
    array = dice.choice([pa.ListArray, pa.LargeListArray]).from_arrays(offsets, items, mask=nulls)
    return array, [values[start:end] for start, end in pairwise(offsets)]


def views(dice, nulls, inner):
    items, values = inner(4)
    starts, sizes = ([dice.randrange(3) for _ in nulls] for _ in range(2))
    array = dice.choice([pa.ListViewArray, pa.LargeListViewArray]).from_arrays(
        starts, sizes, items, mask=nulls
    )
    return array, [values[start : start + size] for start, size in zip(starts, sizes, strict=True)]


def pairs(dice, nulls, inner):
    items, values = inner(2 * len(nulls))
    rows = [values[at : at + 2] for at in range(0, len(values), 2)]
    return pa.FixedSizeListArray.from_arrays(items, 2, mask=nulls), rows


def maps(dice, nulls, inner):
    offsets = offsets_for(dice, nulls)
    items, values = inner(offsets[-1])
    entries = [{"key": dice.choice("xy"), "value": value} for value in values]
    keys = pa.array([each["key"] for each in entries], pa.string())
    rows = [entries[start:end] for start, end in pairwise(offsets)]
    return pa.MapArray.from_arrays(offsets, keys, items, mask=nulls), rows


def dictionaries(dice, nulls, inner):
    items, values = scalars(dice, 3, dice.choice([pa.string(), dice.choice(SCALAR_TYPES)]))
    indices = [None if is_null else dice.randrange(3) for is_null in nulls.to_pylist()]
    return pa.DictionaryArray.from_arrays(pa.array(indices, pa.int8()), items), [
        values[at or 0] for at in indices
    ]


def runs(dice, nulls, inner):
    kinds = [each for each in SCALAR_TYPES if each != pa.uuid()]  # Arrow cannot join runs of those
    items, values = scalars(dice, len(nulls) // 2 + 1, dice.choice(kinds))
    array = pa.RunEndEncodedArray.from_arrays(list(range(2, 2 * len(values) + 1, 2)), items)
    return array[: len(nulls)], [values[at // 2] for at in range(len(nulls))]


FORMS = [structs, structs, lists, views, pairs, maps, dictionaries, runs]
