"""The JSON keys and table columns of the CLI, and the JSON keys of the HTTP routes.

`python output.py CLIENT_ADDRESS HTTP_ADDRESS DIRECTORY` fills an empty node, and runs each command in this
process. What a release does not have fails, and is left out.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

# By request: the paths of its JSON keys. By request and first column: the columns of a table, in order.
Surface = dict[str, dict[str, list[str]]]

# These commands have no JSON output. They make something for the tables to show.
SETUP = (
    "quota set batch-* --produce 5MB",
    "role create shop produce --topics orders",
    "user create alice --token",
    "profile create here -s {address}",
)
# Each runs once, with JSON output.
COMMANDS = (
    "topic create spare",
    "topic alter spare -c retention=7d",
    "topic add-partitions spare --partitions 2",
    "produce spare --file lines",
    "topic trim spare --partition 0 --before 0 -y",
    "topic delete spare -y",
    "cluster config set log.sync always",
    "cluster upgrade",
    "cluster check-stop n1",
    "grant add till shop",
    "access check till produce --topic orders",
    "whoami",
    "backup create backups",
    "key ls",
    "health",
    "doctor",
    "version",
)
# Each runs with JSON, text and wide output.
TABLES = (
    "topic ls",
    "topic describe orders",
    "group ls",
    "group describe billing",
    "group describe mailer",
    "group explain billing",
    "group lag billing",
    "group peek mailer --which dead",
    "group seek billing --to 0",
    "producer ls",
    "quota ls",
    "role ls",
    "grant ls",
    "user ls",
    "cluster status",
    "cluster members",
    "cluster top -n 1 -i 0.1",
    "cluster config get",
    "backup ls backups",
    "profile ls",
    "profile show",
    "verify",
)
LAST_COMMANDS = ("redact orders 0 0 -y", "producer forget relay -y")
ROUTES = (
    "/status",
    "/version",
    "/whoami",
    "/topics",
    "/topics/orders",
    "/topics/orders/history",
    "/topics/orders/records",
    "/topics/orders/records/0/1",
    "/groups",
    "/group?name=billing",
    "/group?name=mailer",
    "/history",
    "/events",
)

_TITLE = re.compile(r"[A-Z][A-Z0-9./ ]+( ms)?|n1")


def surface(address: str, http_address: str) -> Surface:
    """Return the output of the quorumlog that this process imports."""
    from quorumlog.client import Client

    keys, columns = {}, {}

    def note_keys(request: str, text: str) -> None:
        if text:
            keys[request] = sorted({path for line in text.splitlines() for path in paths(json.loads(line))})

    with Client(address, connect_timeout_ms=60_000) as client, _filled(client):
        for command in SETUP:
            _run(command.format(address=address))
        for command in (*COMMANDS, *TABLES):
            note_keys(command, _run(f"{command} -o json"))
        note_keys("consume", _run("consume orders -e -J"))
        for command in (f"{query} -o {style}" for query in TABLES for style in ("text", "wide")):
            columns |= {f"{command}: {titles[0]}": titles for titles in tables(_run(command))}
        for route in ROUTES:
            with (
                contextlib.suppress(urllib.error.HTTPError),
                urllib.request.urlopen(f"http://{http_address}{route}") as response,
            ):
                note_keys(route, json.dumps(json.load(response)))
        for command in LAST_COMMANDS:
            note_keys(command, _run(f"{command} -o json"))
    return {"keys": keys, "columns": columns}


def paths(value: Any, path: str = "") -> Iterator[str]:
    """Yield the path of every key in a JSON value, as in `.nodes[].role`."""
    if isinstance(value, dict):
        for key, below in value.items():
            yield f"{path}.{key}"
            yield from paths(below, f"{path}.{key}")
    elif isinstance(value, list):
        for below in value:
            yield from paths(below, f"{path}[]")


def tables(text: str) -> Iterator[list[str]]:
    """Yield the titles of each table in a command's output."""
    for line in text.splitlines():
        cells = re.split(r"  +", line.strip())
        if len(cells) > 1 and all(map(_TITLE.fullmatch, cells)):
            yield cells


def breaks(old: Surface, new: Surface) -> list[str]:
    """Return a line for each key that is gone, and for each table that does not begin as it did."""
    found = [
        f"{request}: {path} is gone"
        for request, known in old["keys"].items()
        for path in known
        if path not in new["keys"].get(request, ())
    ]
    for table, known in old["columns"].items():
        if (titles := new["columns"].get(table, []))[: len(known)] != known:
            found.append(f"{table}: the columns were {', '.join(known)}, are {', '.join(titles) or 'gone'}")
    return found


@contextlib.contextmanager
def _filled(client: Any) -> Iterator[None]:
    """Leave no list empty: make records, an outbox, a queue with a dead job, and a group with a member."""
    client.create_topic("orders")
    with client.producer() as producer:
        for _ in range(2):
            producer.send("orders", b"espresso", key=b"table 7", headers=[("size", b"small")])
    with client.outbox("relay") as outbox:
        outbox.send("orders", b"tea", mark=1)
    with client.queue("orders", group="mailer") as queue:
        queue.next_job().term("no address")
        with client.consumer("orders", group="billing", commit="manual") as consumer:
            consumer.getone()
            consumer.commit()
            yield


def _run(command: str) -> str:
    """Return what a command prints. It needs a stdout with a file descriptor."""
    from quorumlog.command.main import main

    with tempfile.TemporaryFile("w+") as file:
        with contextlib.redirect_stdout(file), contextlib.suppress(SystemExit):
            main(command.split())
        file.seek(0)
        return file.read()


if __name__ == "__main__":
    servers, http, directory = sys.argv[1:]
    os.chdir(directory)
    Path("lines").write_text("one\n")
    os.environ |= {"QUORUMLOG_SERVERS": servers, "XDG_CONFIG_HOME": directory}
    print(json.dumps(surface(servers, http)))
