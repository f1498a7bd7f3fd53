"""The node's log: text and JSON, and that repeats are counted."""

from __future__ import annotations

import io
import json
import logging
import re
import select
import subprocess
import sys

import pytest

from quorumlog.node.logs import output


def record(message: str, *args: object, **extra: object) -> logging.LogRecord:
    made = logging.makeLogRecord({"name": "quorumlog.test", "levelno": 30, "levelname": "WARNING", **extra})
    made.msg, made.args = message, args
    return made


def test_repeats_become_one_line() -> None:
    now = [100.0]
    stream = io.StringIO()
    handler = output._Folding(stream, lambda: now[0])
    for _ in range(5):
        handler.handle(record("peer %s is away", "n2"))
    handler.handle(record("peer %s is away", "n3"))
    now[0] += output.FOLD_S
    handler.handle(record("peer %s is away", "n2"))
    handler.handle(record("peer %s is away", "n2"))
    lines = ["peer n2 is away", "peer n3 is away", "peer n2 is away", "peer n2 is away"]
    assert stream.getvalue().splitlines() == lines


def test_a_mistake_in_a_log_call_does_not_reach_the_caller(capsys: pytest.CaptureFixture[str]) -> None:
    output._Folding(io.StringIO()).handle(record("%d files", "seven"))
    assert "Logging error" in capsys.readouterr().err


def test_very_many_messages_take_no_memory() -> None:
    handler = output._Folding(io.StringIO(), lambda: 1.0)
    for number in range(output.FOLDED_MAX + 10):
        handler.handle(record("%d", number))
    assert len(handler._logged) <= output.FOLDED_MAX


def test_json_names_the_kind_of_event() -> None:
    formatter = output._Json("n1")
    try:
        raise ValueError("odd")
    except ValueError as error:
        failed = record("peer %s is away", "n2", exc_info=(type(error), error, error.__traceback__))
    line = json.loads(formatter.format(failed))
    assert line["exception"].endswith("ValueError: odd")
    assert (line["node"], line["level"], line["event"]) == ("n1", "warning", "test.peer_is_away")
    assert line["message"] == "peer n2 is away"
    assert json.loads(formatter.format(record("late", repeats=3)))["repeats"] == 3
    assert output._Text("n1").format(record("late", repeats=3)).endswith("late (repeated 3 times)")
    audited = json.loads(formatter.format(record("denied", audit={"caller": "shop"})))
    assert audited["caller"] == "shop"


def test_both_formats_have_the_ids_of_a_request() -> None:
    said = record("late", ids={"request_id": "r-1", "trace_id": "0af7"})
    assert output._Text("n1").format(said).endswith("late request_id=r-1 trace_id=0af7")
    assert json.loads(output._Json("n1").format(said))["trace_id"] == "0af7"


_LOGS_TO_A_STUCK_PIPE = """
import logging, sys
from quorumlog.node.logs.output import write_log
write_log("n1", logging.INFO, "text")
for number in range(200):
    logging.warning("%d %s", number, "x" * 10_000)
print("logged", flush=True)
sys.stdin.readline()
logging.warning("last line")
"""


@pytest.mark.sample(2)
@pytest.mark.parametrize("reader", ["resumes", "closes"])
def test_a_stuck_log_collector_does_not_block_the_process(reader: str) -> None:
    pipe = subprocess.PIPE
    command = [sys.executable, "-c", _LOGS_TO_A_STUCK_PIPE]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0) as child:
        assert child.stdout is not None
        assert child.stderr is not None
        try:
            assert select.select([child.stdout], [], [], 30)[0], "logging blocks"
            before = child.stderr.read(4 << 20)
            if reader == "closes":
                child.stderr.close()
            after = child.communicate(b"\n", timeout=30)[1]
        finally:
            child.kill()
    assert child.returncode == 0
    if reader == "resumes":
        *_, notice, last = (before + after).decode().splitlines()
        dropped = 200 - before.count(b"x" * 10_000 + b"\n")
        assert re.fullmatch(rf"\S+ \S+ WARNING n1 \S+ dropped {dropped} log lines: .*", notice)
        assert last.endswith("last line")
