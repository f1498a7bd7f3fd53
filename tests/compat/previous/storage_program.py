"""Appends to a Log, a Store and an Index, and reads back, with the imports that a release offered.

    python storage_program.py DIRECTORY frame=format.frame ...

The other arguments name the modules of `quorumlog.storage` that have moved between releases.
Each run appends three entries to the log in DIRECTORY, and prints the payloads of all entries as JSON.
"""

import json
import sys
from importlib import import_module
from pathlib import Path

from quorumlog.storage.format import KIND_COMMANDS, SEGMENT_HEADER_BYTES, STARTS_SEGMENT
from quorumlog.storage.index import Index
from quorumlog.storage.log import Log
from quorumlog.storage.segment import Segment
from quorumlog.storage.store import Store

directory = Path(sys.argv[1])
homes = dict(each.split("=") for each in sys.argv[2:])
modules = {name: import_module(f"quorumlog.storage.{home}") for name, home in homes.items()}
Frame = modules["frame"].Frame
LogIdentity = modules["manifest"].LogIdentity
LogOptions = modules["options"].LogOptions
OsFiles = modules["files"].OsFiles
SegmentHeader = modules["header"].SegmentHeader


def use_log():
    log = Log.open(directory / "log", LogIdentity(bytes(16)), OsFiles(), LogOptions(segment_bytes=1 << 16))
    for flags in (STARTS_SEGMENT, 0, 0):
        index = log.last_index + 1
        log.append([Frame.build(index, 1, KIND_COMMANDS, [b"entry %d" % index], flags, log.last_chain)])
    log.sync()
    frames = [log.read(index) for index in range(1, log.last_index + 1)]
    assert all(isinstance(frame, Frame) for frame in frames)
    assert isinstance(log.header_of(1), SegmentHeader)
    log.close()
    return [bytes(frame.payload()).decode() for frame in frames]


def use_segment():
    files, start = OsFiles(), SEGMENT_HEADER_BYTES
    store = Store(files.open(directory / "store", create=True), start, start)
    index = Index.create(files.open(directory / "index", create=True), 1, 1)
    frame = Frame.build(1, 1, KIND_COMMANDS, [b"alone"], STARTS_SEGMENT, 0)
    index.add(store.append([frame.header, *frame.parts], frame.size), frame.size, frame.term)
    segment = Segment(directory, SegmentHeader(1, 0, 0, 0, 1), store, index)
    assert bytes(segment.read(1).payload()) == b"alone"


print(json.dumps(use_log()))
use_segment()
