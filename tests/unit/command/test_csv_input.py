"""`produce -f csv` gives exactly the rows of a table, or stops with advice that works."""

import csv
import io
import itertools
import json
import random
import re
import shlex

import pytest

from quorumlog.proto.protocol import BATCH_BYTES_MAX
from tests.support.command.input_files import attempt, convert, parse
from tests.support.seeds import seed_for

CUTS = pytest.mark.parametrize(
    "cut",
    [{}, {"chunk_size": 1}, {"chunk_size": 1, "pauses": True}],
    ids=["file", "fast pipe", "slow pipe"],
)
CLEAN = [{"item": "tea", "count": "3"}, {"item": "milk", "count": "2"}]
FILLER = 700  # rows of 100 characters, which are more than the sample


def table(text, flags="", **cut):
    return parse(text, f"-f csv {flags}", **cut)


def stop(text, flags="", **cut):
    """Return the message of a stop that has stored nothing."""
    parsed = attempt(text, f"-f csv {flags}", **cut)
    assert (parsed.records, bool(parsed.error)) == ([], True)
    return str(parsed.error)


def written(rows, **dialect):
    csv.writer(file := io.StringIO(), **dialect).writerows(rows)
    return file.getvalue()


def objects(rows):
    return [dict(zip(rows[0], row, strict=True)) for row in rows[1:]]


def long_table(delimiter, last):
    return f"id{delimiter}item\n" + f"1{delimiter}{'x' * 97}\n" * FILLER + last


def continuation(error):
    return str(error).partition("also pass ")[2]


@CUTS
@pytest.mark.parametrize("delimiter", ",;\t|")
def test_values_stay_strings(delimiter, cut):
    text = 'id~"a,\nb"~100%s\n\n007~"x~""y""\n\nz"~5" disk\n~~\n'.replace("~", delimiter)
    expected = {"id": "007", "a,\nb": f'x{delimiter}"y"\n\nz', "100%s": '5" disk'}
    assert table(text, **cut).pairs == [(None, json.dumps(expected).encode())]


@CUTS
@pytest.mark.parametrize(
    "text",
    [
        "item;count\ntea;3\nmilk;2",
        "item\tcount\ntea\t3\nmilk\t2\n",
        '"item";"count"\n"tea";3\n"milk";2\n',
        "\ufeffitem,count\r\ntea,3\r\nmilk,2\r\n",
        "item,count\rtea,3\rmilk,2\r",
        "\n,\nitem,count\n\ntea,3\n,\n  \nmilk,2\n\n",
        "\ufeffsep=:\r\nitem:count\r\ntea:3\r\nmilk:2\r\n",
        "item,count,\ntea,3,\nmilk,2\n",
        "item ,count \ntea,3\nmilk,2\n",
        ",item,,,count\n,tea,,,3\n,milk,,,2\n",
    ],
)
def test_usual_variants_need_no_option(text, cut):
    parsed = table(text, "--key-field item", **cut)
    assert (parsed.rows, parsed.skipped, parsed.warnings) == (CLEAN, {}, [])
    assert [each.key for each in parsed.records] == [b"tea", b"milk"]


@CUTS
@pytest.mark.parametrize("text", ["", "\n,\n", "item,count", "item,count\n\n"])
def test_a_table_may_have_no_rows(text, cut):
    assert table(text, **cut).records == []


@CUTS
@pytest.mark.parametrize("delimiter", ",;|")
@pytest.mark.parametrize(
    "rows",
    [
        [["name", "address"], ["Ada", "1 High St\nLeeds, LS1"], ["Bo", "a\r\nb\rc"]],
        [["name", "Unit\nprice, net"], ["tea", "3"]],
        [["comment"], ["Fast.\nWould order again."], ["comment"], [" fine "]],
        [["# of items", "name"], ["3", "tea"], ["# 4", " cups "], ["", "x"], [" ", " "]],
        [["plan", "price"], ["-", "EUR"], ["a", "1"], ["b", "2"], ["c", "3"], ["PLAN", "PRICE"]],
        [["", "pm2.5", "2026", "Sales 2026-03-04"], ["0", "1.5", "2", "3"]],
    ],
)
def test_well_formed_csv_is_stored_as_written(rows, delimiter, cut):
    assert table(written(rows, delimiter=delimiter), **cut).rows == objects(rows)


@pytest.mark.parametrize("delimiter", ";\t")
def test_commas_do_not_outvote_another_delimiter(delimiter):
    rows = [["Item", "Size (w, h, d)"], ["tea", "1,5"]]
    assert table(written(rows, delimiter=delimiter)).rows == objects(rows)


@pytest.mark.parametrize(
    ("text", "choices"),
    [
        ("a,b;c\n1,2;3\n", {"-D ,": {"a": "1", "b;c": "2;3"}, "-D ';'": {"a,b": "1,2", "c": "3"}}),
        ("a, b\n1, 2\n", {"-D ,": {"a": "1", "b": " 2"}, "-D ', '": {"a": "1", "b": "2"}}),
        (
            'a\tb\n1\t"x"\n',
            {
                r"-D '\t' --quoting csv": {"a": "1", "b": "x"},
                r"-D '\t' --quoting none": {"a": "1", "b": '"x"'},
            },
        ),
        (
            '"a\tb"\n"1\t2"\n',
            {"-D ,": {"a\tb": "1\t2"}, r"-D '\t' --quoting none": {'"a': '"1', 'b"': '2"'}},
        ),
    ],
)
def test_readings_that_differ_are_shown_with_their_options(text, choices):
    shown = dict(re.findall(r"(?:pass|or) (-D .*?) for (\[.*?\])", stop(text)))
    assert (shown.keys(), len(set(shown.values()))) == (choices.keys(), 2)
    for flags, row in choices.items():
        assert table(text, flags).rows == [row]


@pytest.mark.parametrize(
    "items",
    [['12" pizza', "tea"], ['"Grande size', "tea"], ['"Low"', '"House" blend', '""'], ['{"note":""}']],
)
def test_tsv_that_fits_only_without_quoting_is_read_as_it_is(items):
    text = "id\titem\n" + "".join(f"{at}\t{item}\n" for at, item in enumerate(items))
    assert [row["item"] for row in table(text).rows] == items


@CUTS
@pytest.mark.parametrize("item", ["a\tb", "a\nb", "a\n\nb\nc\nd"])
def test_tsv_that_fits_only_with_quoting_is_unquoted(item, cut):
    rows = [["id", "item"], ["1", item], ["2", '"tea"']]
    assert table(written(rows, delimiter="\t"), **cut).rows == objects(rows)


@pytest.mark.parametrize("delimiter", ",;|")
@pytest.mark.parametrize("rows", ['1,"House" blend,7\n', '1,"Grande,7\n2,tea,8"\n', '1,"Grande,7\n2,tea,8\n'])
def test_without_tabs_quotes_are_data_only_on_request(rows, delimiter):
    text = f"id,item,stock\n{rows}".replace(",", delimiter)
    assert re.match(r"line 2: .*quote.* --quoting none", stop(text))
    assert len(table(text, "--quoting none").rows) == rows.count("\n")


@pytest.mark.parametrize("text", ["note\na;b\nc\n", "a;b\nc\n", "note\n;\nc\n"])
def test_one_column_with_a_delimiter_needs_the_option(text):
    assert "for one column, pass -D ," in stop(text)
    assert table(text, "-D ,").rows == objects([[line] for line in text.split()])


def test_rows_of_another_width_are_skipped_only_on_request():
    text = 'a,b\n1,"x\ny"\n2\n4,5,6\n7,8\n'
    assert "line 4: expected 2 fields, got 1; to skip such rows, pass -D , --first-row header" in stop(text)
    assert stop(text, "-D ,")
    parsed = table(text, "-D , --first-row header")
    assert ([row["a"] for row in parsed.rows], list(parsed.skipped)) == (["1", "7"], [4, 5])


@pytest.mark.parametrize(
    ("delimiter", "last", "cause", "flags", "items"),
    [
        ("\t", '2\t"Low"\n', "begins with a quote.* --quoting csv", "--quoting csv", ["Low"]),
        (
            "\t",
            '2\t"Low" (live)\n',
            "begins with a quote.* --quoting none",
            "--quoting none",
            ['"Low" (live)'],
        ),
        (",", '2,"Low\n', "not closed.* --quoting none", "--quoting none", ['"Low']),
        (";", "2\n", "expected 2 fields", "", []),
        (",", "item,id\n", "in another order", "", ["id"]),
        (",", "2,K\udcf6ln\n", "not UTF-8.* --encoding", "--encoding cp1252", ["Köln"]),
    ],
)
def test_a_later_contradiction_stops_at_its_row_however_the_input_is_cut(
    delimiter, last, cause, flags, items
):
    content = long_table(delimiter, f"{last}3{delimiter}tea\n").encode(errors="surrogateescape")
    for cut in {}, {"chunk_size": 999}, {"chunk_size": 50, "pauses": True}:
        parsed = attempt(content, "-f csv", **cut)
        assert (len(parsed.records), parsed.line) == (FILLER, FILLER + 1)
        assert re.match(f"line {FILLER + 2}\\b.*{cause}", str(parsed.error))
    rest = table(content, f"{flags} {continuation(parsed.error)}")
    assert [row["item"] for row in rest.rows] == [*items, "tea"]


@pytest.mark.parametrize(
    ("last", "flags", "encoding"),
    [
        *((f"a{each}", "", "utf-8") for each in ",;\t|"),
        ("a|b", "--encoding cp037", "cp037"),  # EBCDIC has other bytes for the delimiters
    ],
)
def test_one_column_stops_at_its_first_delimiter_after_the_sample(last, flags, encoding):
    text = "item\n" + f"{'x' * 99}\n" * FILLER + f"{last}\n"
    parsed = attempt(text.encode(encoding), f"-f csv {flags}", chunk_size=999)
    assert (len(parsed.records), f"line {FILLER + 2}:" in str(parsed.error)) == (FILLER, True)


def test_the_sample_is_the_same_however_the_input_is_cut():
    text = long_table("\t", '2\t"House" blend\n').replace("\n", '\n1\t"Low"\n', 1)
    assert stop(text) == stop(text, chunk_size=7) == stop(text, chunk_size=65_536)


def test_a_slow_pipe_sends_each_row_before_it_reads_on():
    sent = []

    def chunks():
        yield from (b"id,item\n", None, b'1,tea\n2,"a\n', None)
        assert sent == [2]
        yield from (b'b"\n3,mi', None)
        assert sent == [2, 3]
        yield b"lk"

    convert(chunks(), "-f csv", lambda rows: sent.extend(rows.numbers))
    assert sent == [2, 3, 5]


@CUTS
@pytest.mark.parametrize("again", ["item,count\n", '\ufeff"item","count"\n'])
def test_an_exact_repeat_of_the_header_is_dropped_and_counted(again, cut):
    parsed = table(f"item,count\ntea,3\n{again}milk,2\n{again}", **cut)
    assert (parsed.rows, parsed.repeats) == (CLEAN, [3, 5])


@CUTS
@pytest.mark.parametrize(
    ("second", "row"),
    [
        ("count,item\n2,milk\n", CLEAN[1]),
        ("Count,Item\n2,milk\n", {"Item": "milk", "Count": "2"}),
        ("\ufeffa,b\n1,2\n", {"a": "1", "b": "2"}),
    ],
)
def test_another_header_stops_the_command_which_says_how_to_continue(second, row, cut):
    parsed = attempt(text := f"item,count\ntea,3\n{second}", "-f csv", **cut)
    assert parsed.rows == CLEAN[:1]
    assert "if it is a header, continue with --skip-lines 2" in str(parsed.error)
    assert table(text, "--skip-lines 2").rows == [row]


@pytest.mark.parametrize(
    "value",
    [
        *("2026-03-04", "2026-03-04T10:00:00Z", "04.03.2026", "3/4/26", "20260304", "04 Mar 2026"),
        *("04-Mar-26", "4. März 2026", "Mar 4, 2026", "Wed, 4 Mar 2026"),
        *("-12.50", "12,50", ".5", "1,234.50", "1 234,50 €", "$3.20", "(3.20)", "3.20 EUR", "1.5e-3"),
    ],
)
def test_a_first_row_with_a_date_or_a_decimal_number_needs_the_users_word(value):
    text = f"tea;{value}\nbus;{value}\n"
    assert re.search("looks like data.*no header.*--columns .*--first-row header", stop(text))
    assert "looks like data" in stop(f"Bank\n{text}", "--skip-lines 1")
    assert table(text, "--columns a,b -D ';'").rows == [{"a": "tea", "b": value}, {"a": "bus", "b": value}]
    for flags in "--first-row header", "--skip-lines 0":
        assert table(text, f"{flags} -D ';'").rows == [{"tea": "bus", value: value}]


def test_the_stop_quotes_the_date_itself_if_a_decimal_comma_also_splits_the_row():
    assert "as it has '04.03.2026';" in stop("04.03.2026;tea;-12,50\n05.03.2026;bus;-2,80\n")


@CUTS
def test_columns_name_a_table_without_a_header(cut):
    assert table("tea;3\n\ufeffmilk;2\n", "--columns item,count", **cut).rows == CLEAN
    assert "--columns needs a name for each field" in stop("tea;3;x\n", "--columns item,count", **cut)


@pytest.mark.parametrize(("header", "cause"), [("a,a", "several columns have"), ("a,", "but no name")])
def test_columns_replace_a_header_with_repeated_or_missing_names(header, cause):
    text = f"{header}\ntea,3\n{header}\nmilk,2\n"
    assert re.search(f"{cause}.* --first-row header --columns", stop(text))
    assert "--first-row header or --first-row data" in stop(text, "--columns item,count")
    assert table(text, "--columns item,count --first-row header").rows == CLEAN
    assert len(table(text, "--columns item,count --first-row data").rows) == 4


def test_a_later_value_without_a_name_is_not_dropped():
    text = long_table(",", "2,tea,hot\n").replace("item", "item,", 1)
    error = attempt(text, "-f csv").error
    assert "column 3 has a value, but no name; add its name to --columns" in str(error)
    rest = table(text, continuation(error).replace("id,item", "id,item,note"))
    assert rest.rows == [{"id": "2", "item": "tea", "note": "hot"}]


@pytest.mark.parametrize(
    ("above", "delimiter"),
    [
        ("Stock list\n", ","),
        ("Stock list,\n,\n", ","),
        ("# Exported 2026-03-04\n# Till 7\n", "\t"),
        ("# exported by till 7, do not edit\n", ","),
        ("Stock, 4 March 2026\n", ";"),
        ("Stock,4 March 2026\n", ","),
        ('"Source","Till 7","x"\n\n"Updated","2026-03-04","y"\n\n', ","),
    ],
)
@pytest.mark.parametrize("flags", ["", "--key-field item"])
def test_a_title_is_named_unless_it_is_skipped(above, delimiter, flags):
    text = above + "item,count\ntea,3\nmilk,2\n".replace(",", delimiter)
    title = above.splitlines()[0]
    assert f"{title!r} is a title, skip the lines above the header with --skip-lines" in stop(text, flags)
    assert table(text, f"{flags} --skip-lines {len(above.splitlines())}").rows == CLEAN


@pytest.mark.parametrize(
    ("start", "piece", "advice"),
    [
        (b"a,b\n", b"x" * 65_536, "skip it with --skip-lines 2"),
        (b'a,b\n1,"', b"x" * 65_535 + b"\n", "--quoting none"),
        (b'a,b\n1,"', b"x" * 65_532 + b'","\n', "--quoting none"),
    ],
    ids=["line", "field", "row"],
)
def test_an_endless_row_does_not_fill_the_memory(start, piece, advice):
    pieces = itertools.repeat(piece, limit := 4 * BATCH_BYTES_MAX // len(piece))
    with pytest.raises(ValueError, match=f"line 2: the row is longer .*{advice}"):
        convert(itertools.chain([start], pieces), "-f csv", print)
    assert len(list(pieces)) > limit // 4


def test_an_overlong_line_can_be_skipped_and_a_row_may_exceed_the_sample():
    text = "x" * (BATCH_BYTES_MAX + 5) + "\n" + written(rows := [["a", "b"], ["1", "y\n" * 100_000]])
    assert table(text, "--skip-lines 1").rows == objects(rows)


CELLS = ["a", "b c", " d", "é", "7", "1,5", "2.50", "2026-03-04", "#", '"', '"q"', *",;\t|\n", "\r\n", ""]
DIALECTS = [
    {"delimiter": delimiter, "quoting": quoting}
    for delimiter in ",;\t|"
    for quoting in (csv.QUOTE_MINIMAL, csv.QUOTE_ALL)
] + [{"delimiter": "\t", "quoting": csv.QUOTE_NONE, "quotechar": None}]


def random_table(chance, width, cells):
    """Return a header with different names, and rows that are neither empty nor like the header."""

    def cell():
        return "".join(chance.choices(cells, k=chance.randint(1, 3)))

    # One column with a delimiter in each line would be the same bytes as a wider table of another dialect.
    starts = ["n", "1.", f"{cell()}n".strip() if width > 1 else "#"]
    header = [f"{chance.choice(starts)}{at}" for at in range(width)]
    rows = ([cell() for _ in header] for _ in range(chance.randint(1, 5)))
    return [header, *(row for row in rows if "".join(row).strip())]


def read_with_advice(text, dialect, cut):
    """Follow each stop's advice as a user does who knows the dialect. Return all rows, and the stops."""
    delimiter = shlex.quote(dialect["delimiter"].replace("\t", r"\t"))
    true = {"--quoting": "none" if dialect["quoting"] == csv.QUOTE_NONE else "csv", "--first-row": "header"}
    true["-D"] = delimiter
    flags, resumed, rows = {}, "", []
    for stops in range(5):
        parsed = attempt(text, f"-f csv {' '.join(map(' '.join, flags.items()))} {resumed}", **cut)
        rows += parsed.rows
        assert not parsed.skipped
        if not parsed.error:
            return rows, stops
        named = {flag: value for flag, value in true.items() if f"{flag} " in str(parsed.error)}
        assert named.keys() - flags.keys(), parsed.error
        flags |= named
        if continuation(parsed.error):
            resumed = re.sub(r" -D .*? --columns", " --columns", continuation(parsed.error), count=1)
    raise AssertionError(parsed.error)


@pytest.mark.parametrize("dialect", DIALECTS, ids=lambda each: f"{each['delimiter']!r}-{each['quoting']}")
def test_what_the_csv_module_writes_is_read_back_or_the_advice_works(dialect):
    chance, unaided = random.Random(seed_for(f"csv {dialect}")), 0
    is_unquoted = dialect["quoting"] == csv.QUOTE_NONE
    for _ in range(40):
        cells = [each for each in CELLS if not (is_unquoted and each in ("\t", "\n", "\r\n", ""))]
        rows = random_table(chance, chance.randint(1 + is_unquoted, 4), chance.sample(cells, 5))
        text = written(rows, lineterminator=chance.choice(["\n", "\r\n"]), **dialect)
        slowly, _ = read_with_advice(text, dialect, {"chunk_size": 3, "pauses": True})
        found, stops = read_with_advice(text, dialect, {})
        assert found == slowly == objects(rows), text
        assert read_with_advice(text, dialect, {"chunk_size": chance.randint(1, 9)}) == (found, stops), text
        unaided += not stops
    assert unaided
