"""A plain copy of files over a connection: the limit for a node that copies the log of another one."""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from quorumlog.proto.grpc_names import split_address

_PIECE_BYTES: Final = 1 << 20
_SYNC_BYTES: Final = 64 << 20  # as often as a segment ends


async def copy_s(
    files: Iterable[Path], target: Path, listening: socket.socket, address: str, hello: bytes
) -> float:
    """Send files to an address that leads to the listening socket; return the time until they are synced.

    `hello`: what the way there wants to hear first.
    """
    began_s = time.perf_counter()
    receiving = asyncio.to_thread(_receive, listening, target)
    await asyncio.gather(receiving, asyncio.to_thread(_send, files, address, hello))
    return time.perf_counter() - began_s


def _send(files: Iterable[Path], address: str, hello: bytes) -> None:
    with socket.create_connection(split_address(address)) as connection:
        connection.sendall(hello)
        for path in files:
            with path.open("rb") as file:
                connection.sendfile(file)


def _receive(listening: socket.socket, target: Path) -> None:
    connection, _ = listening.accept()
    piece, unsynced = bytearray(_PIECE_BYTES), 0
    with connection, target.open("wb", buffering=0) as file:
        while size := connection.recv_into(piece):
            file.write(memoryview(piece)[:size])
            unsynced += size
            if unsynced >= _SYNC_BYTES:
                os.fdatasync(file.fileno())
                unsynced = 0
        os.fdatasync(file.fileno())
