"""A relay before an object store: `python -m bench.load.store_relay JOB`. It ends when its stdin is closed.

JOB      {"port", "target"}, both on loopback
order    {"delay_s", "is_down"}: each request waits so long, or its connection is closed
answer   {"pid", "refused"}

Responses pass through splice(), so that the relay takes little CPU time from the processes that are measured.
"""

from __future__ import annotations

import fcntl
import json
import os
import socket
import sys
import time
from contextlib import suppress
from threading import Thread
from typing import Final

_CHUNK_BYTES: Final = 1 << 20
_REQUESTS: Final = (b"GET /", b"PUT /", b"HEAD /", b"POST /", b"DELETE /")


class _Relay:
    def __init__(self, target: int) -> None:
        self.delay_s, self.is_down, self.refused = 0.0, False, 0
        self._target = target

    def accept(self, listening: socket.socket) -> None:
        while True:
            Thread(target=self._forward, args=[listening.accept()[0]], daemon=True).start()

    def _forward(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._target)) as store:
            for each in (client, store):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responding = Thread(target=_respond, args=[store, client], daemon=True)
            responding.start()
            with suppress(OSError):
                while chunk := client.recv(_CHUNK_BYTES):
                    if self.is_down:
                        self.refused += 1
                        break
                    if chunk.startswith(_REQUESTS):
                        time.sleep(self.delay_s)
                    store.sendall(chunk)
            _shut(client, store)
            responding.join()


def _respond(store: socket.socket, client: socket.socket) -> None:
    source, sink = os.pipe()
    with suppress(OSError):
        fcntl.fcntl(sink, fcntl.F_SETPIPE_SZ, _CHUNK_BYTES)
    with suppress(OSError):
        while left := os.splice(store.fileno(), sink, _CHUNK_BYTES):
            while left:
                left -= os.splice(source, client.fileno(), left)
    _shut(client)
    os.close(source)
    os.close(sink)


def _shut(*sockets: socket.socket) -> None:
    for each in sockets:
        with suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)


def _serve(job: dict[str, int]) -> None:
    relay, listening = _Relay(job["target"]), socket.create_server(("127.0.0.1", job["port"]))
    Thread(target=relay.accept, args=[listening], daemon=True).start()
    print("{}", flush=True)
    for order in map(json.loads, sys.stdin):
        relay.delay_s, relay.is_down = order["delay_s"], order["is_down"]
        print(json.dumps({"pid": os.getpid(), "refused": relay.refused}), flush=True)


if __name__ == "__main__":
    _serve(json.loads(sys.argv[1]))
