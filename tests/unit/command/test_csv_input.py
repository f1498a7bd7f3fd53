"""`produce -f csv` gives exactly the rows of a file, or a message that names the cause."""

import csv
import io
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.proto.text import BadText
from tests.support.command.input_files import parse

CHUNKS = pytest.mark.parametrize("chunk_size", [1, 1000])
CLEAN = [{"item": "tea", "count": "3"}, {"item": "milk", "count": "2"}]


def table(text, flags="", chunk_size=1 << 20):
    return parse(text, f"-f csv {flags}", chunk_size)


@CHUNKS
@pytest.mark.parametrize("delimiter", ",;\t|")
def test_values_stay_strings(delimiter, chunk_size):
    text = 'id~"a,\nb"~100%s\n\n007~"x~""y""\n\nz"~5" disk\n~~\n'.replace("~", delimiter)
    expected = {"id": "007", "a,\nb": f'x{delimiter}"y"\n\nz', "100%s": '5" disk'}
    assert table(text, "", chunk_size).pairs == [(None, json.dumps(expected).encode())]


@CHUNKS
@pytest.mark.parametrize(
    "text",
    [
        "item;count\ntea;3\nmilk;2",
        "item\tcount\ntea\t3\nmilk\t2\n",
        '"item"\t"count"\n"tea"\t3\n"milk"\t2\n',
        "\ufeffitem,count\r\ntea,3\r\nmilk,2\r\n",
        "item,count\rtea,3\rmilk,2\r",
        "\n,\nitem,count\n\ntea,3\n,\n  \nmilk,2\n\n",
        "sep=;\nitem;count\ntea;3\nmilk;2\n",
        "item,count,\ntea,3,\nmilk,2\n",
        ",item,,,count\n,tea,,,3\n,milk,,,2\n",
        "item,count\ntea,3\nitem,count\nmilk,2\n",
        '\ufeffitem,count\ntea,3\n\ufeff"item","count"\nmilk,2\n',
        "item,count\ntea,3\nCount,Item\n2,milk\n",
    ],
)
def test_usual_variants_need_no_option(text, chunk_size):
    parsed = table(text, "--key-field item", chunk_size)
    assert (parsed.rows, parsed.skipped) == (CLEAN, {})
    assert [each.key for each in parsed.records] == [b"tea", b"milk"]


@CHUNKS
@pytest.mark.parametrize(
    "items",
    [
        ['12" pizza', "tea"],
        ['"Grande size', "tea", 'pizza 12"', "milk"],
        ['"Grande size', 'pizza 12"'],
        ['"Grande size', "tea", '12" pizza', "milk"],
        ['"Grande size', "tea"],
        ['"House" blend', '"a, b"', '""'],
        ['"House"', "tea"],
    ],
)
def test_unquoted_tsv_is_read_as_it_is(items, chunk_size):
    text = "id\titem\n" + "".join(f"{at}\t{item}\n" for at, item in enumerate(items))
    assert [row["item"] for row in table(text, "", chunk_size).rows] == items


@CHUNKS
@pytest.mark.parametrize("item", ['12" pizza', "a\tb", "a\nb", "a\n\nb\nc\nd"])
def test_tsv_of_a_csv_library_is_unquoted(item, chunk_size):
    csv.writer(file := io.StringIO(), delimiter="\t").writerows([("id", "item"), (1, item), (2, "tea")])
    assert [row["item"] for row in table(file.getvalue(), "", chunk_size).rows] == [item, "tea"]


def test_quotes_with_two_readings_get_a_warning_or_stop_the_file():
    assert "--quoting" in table('id\titem\n1\t"House"\n').warnings[0]
    with pytest.raises(BadText, match="line 2 on have two readings"):
        table(text := 'id\titem\n1\t"a, b"\n')
    assert table(text, "--quoting csv").rows[0]["item"] == "a, b"
    assert table(text, "--quoting none").rows[0]["item"] == '"a, b"'


@CHUNKS
@pytest.mark.parametrize("delimiter", ",;|")
@pytest.mark.parametrize(
    "rows",
    [
        '1,"Grande,7\n2,tea,8\n3,12",9\n',
        '1,"Grande,7\n2,tea,8"\n',
        '1,"Grande,7\n2,12" pizza,8\n3,milk,1\n',
        '1,"Grande,7\n2,tea,8\n',
    ],
)
def test_a_stray_quote_never_merges_rows(rows, delimiter, chunk_size):
    text = f"id,item,stock\n{rows}".replace(",", delimiter)
    with pytest.raises(BadText, match=r"line 2: a quote .* --quoting none"):
        table(text, "", chunk_size)
    assert len(table(text, "--quoting none", chunk_size).rows) == rows.count("\n")


@given(
    st.lists(st.lists(st.sampled_from(["a", '"a', 'a"', '"a" b', 'a"b', '"a"']), min_size=3, max_size=3)),
    st.sampled_from(",\t"),
    st.integers(1, 200),
)
def test_stored_and_skipped_rows_add_up(rows, delimiter, chunk_size):
    text = "".join(delimiter.join(row) + "\n" for row in [["x", "y", "z"], *rows])
    try:
        parsed = table(text, "", chunk_size)
    except BadText as error:
        assert "--quoting" in str(error) or "--skip-lines" in str(error) or "none of the" in str(error)  # noqa: PT017
    else:
        assert len(parsed.records) + len(parsed.skipped) == len(rows)


@given(
    st.lists(st.lists(st.text('a,\t" \n\\é', max_size=5), min_size=2, max_size=2), max_size=6),
    st.sampled_from(",\t"),
    st.integers(1, 200),
)
def test_what_the_csv_module_writes_is_read_back(rows, delimiter, chunk_size):
    csv.writer(file := io.StringIO(), delimiter=delimiter).writerows([("x", "y"), *rows])
    expected = [{"x": x, "y": y} for x, y in rows if (x + y).strip()]
    assert table(file.getvalue(), "--quoting csv", chunk_size).rows == expected


@CHUNKS
def test_a_bad_row_is_skipped_with_its_line(chunk_size):
    parsed = table('a,b\n1,"x\ny"\n2\n3,"x" y\n4,5,6\n7,8\n', "", chunk_size)
    assert [row["a"] for row in parsed.rows] == ["1", "7"]
    assert list(parsed.skipped) == [4, 5, 6]
    assert "--quoting none" in parsed.skipped[5]


@pytest.mark.parametrize(
    ("above", "delimiter"),
    [
        ("Stock list\n", ","),
        ("Stock list,\n", ","),
        ("# Exported 2026-03-04\n# Till 7\n", "\t"),
        ("# exported by till 7, do not edit\n", ","),
        ("Stock, 4 March 2026\n", ";"),
        ("Stock, till 7, 4 March 2026\n", ","),
        ('"Source","Till 7","x"\n\n"Updated","2026-03-04","y"\n\n', ","),
    ],
)
def test_lines_above_the_header_stop_the_file_unless_they_are_skipped(above, delimiter):
    text = above + "item,count\ntea,3\nmilk,2\n".replace(",", delimiter)
    with pytest.raises(BadText, match="above the header, skip them with --skip-lines"):
        table(text)
    assert table(text, f"--skip-lines {len(above.splitlines())}").rows == CLEAN


def test_a_header_that_looks_like_a_title_can_be_confirmed():
    assert table("# of items,b\n1,2\n", "--skip-lines 0").rows == [{"# of items": "1", "b": "2"}]
    assert len(table("item,count\na,n/a\nb,1\nc,2\nd,3\n").rows) == 4
    assert table("#,b\n1,2\n").rows == [{"#": "1", "b": "2"}]
    assert table(",b\n0,2\n").rows == [{"": "0", "b": "2"}], "the index of pandas"


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("a,b;c\n", "choose it with -D"),
        ("a,a\n", "several columns"),
        ("Stock,March\nitem,count\na,1\nb,2\nc,3\n", "names or units above a column of numbers"),
        ("Stock,,4 March\nitem,count,price\ntea,3,1\n", "a column with values has no name"),
        ('a,"b\n1,2\n', "header row: a quote is not closed"),
        ('a,"b\n1,2"\n3,4\n', "header row: a quote joins 2 lines"),
        ("\ufeffa,b\n1,2\n\ufeffc,d\n3,4\n", "other columns starts at line 3"),
    ],
)
def test_an_unclear_header_is_refused(text, cause):
    with pytest.raises(BadText, match=cause):
        table(text)


def test_an_unclosed_quote_does_not_hold_the_whole_file():
    with pytest.raises(BadText, match="line 2: a quote is not closed"):
        table('a,b\n1,"' + ("x" * 100_000 + "\n") * 100 + '"\n')


@CHUNKS
@pytest.mark.parametrize(
    ("text", "name"),
    [
        ('id,name\n1, "Ada"', "Ada"),
        ('"id" , "name"\n1 , " Ada, ""L""\n" ', ' Ada, "L"\n'),
        ("id | name\n1  | Ada ", "Ada"),
        ("id,name\n1, Ada", " Ada"),
        ('id,name\n1,"a, ""b"" ,c"', 'a, "b" ,c'),
    ],
)
def test_spaces_around_fields(text, name, chunk_size):
    parsed = table(text, "", chunk_size)
    assert parsed.rows == [{"id": "1", "name": name}]
    assert len(parsed.warnings) == (name == " Ada")
