"""The thresholds and the special paths of reading.

A record has four forms in the consumer: encoded as it is stored, decoded in a run's columns, in a
RecordBatch, and as a Record. A name with "to" is a conversion between two of them.
"""

from quorumlog.client.base.records import RecordBatch
from quorumlog.client.consumer import core, open_batch, run
from quorumlog.client.consumer.buffer import Buffer
from quorumlog.client.consumer.core import ConsumerCore
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.deserializers import Deserializers
from quorumlog.client.consumer.fetching.reader import Reader
from quorumlog.client.consumer.open_batch import OpenDecoded
from quorumlog.client.consumer.reverse_cursor import ReverseCursor
from quorumlog.client.consumer.tail_runs import TailRuns
from quorumlog.node.service.fetch_stream.credit import Credit
from quorumlog.node.service.fetch_stream.stream import FetchStream
from quorumlog.proto.batch_pb2 import CODEC_ZSTD
from tests.explore.client.paths import Path
from tests.explore.client.thresholds import real_value

KIB = 1024
_TURN, _SMALL = "client.consumer.core.TURN_RECORDS", "client.consumer.run._SMALL_RECORDS"

THRESHOLDS = {
    _TURN: (1, 2, 3, 7),
    _SMALL: (1, 2, 5),
    "client.base.records._RECORDS_AT_ONCE": (1, 4),
    "client.consumer.core._LONG_TURN_RECORDS": (1, 2, 5),
    "client.consumer.run._SMALL_BYTES": (40, 400),
    "client.consumer.run._RECORD_BYTES": (0, 16),
    "client.consumer.run._HEADER_BYTES": (1,),
    "client.consumer.buffer._TAIL_RECORDS_MAX": (5, 20, 60),
    "client.consumer.consumer._AT_ONCE": (1, 2, 7),
    "client.consumer.consumer._AT_ONCE_BYTES": (1, 200),
    "client.consumer.fetching.stream._TAIL_RUNS_MIN": (1, 1, 2),
    "client.consumer.fetching.admission._TURNS": (1, 2),
    "client.consumer.fetching.reader._RESPONSES_ALONE": (1, 2),
    "client.consumer.fetching.reader._RETRY_BYTES": (1, KIB),
    "node.service.fetch_stream.stream.TURN_RECORDS": (16, 20),  # it merges batches of up to 16 records
    "node.service.fetch_stream.credit._BYTES_PER_PARTITION": (64, KIB),
    "node.service.fetch_stream.credit._WORTHWHILE_BYTES": (1, 2 * KIB),
    "node.service.fetch_stream.credit._QUIET_BYTES": (KIB, 4 * KIB),
    "node.reading.selection.FIRST_BYTES": (256, 4 * KIB),
    "node.reading.backlog._FRESH_MAX": (1, 3),
    "node.reading.backlog._PASSED_OVER_MAX": (1, 2),
    "node.reading.backlog._STRETCHES_MAX": (1, 3),
    "node.reading.backlog._AHEAD_ROWS_MIN": (1, 3),
    "node.reading.backlog._RUN_ROWS_MAX": (2, 8),
    "node.reading.coalescing._RUN_BATCHES_MIN": (2,),
    "node.reading.encoder.INLINE_BATCHES": (1, 3),
    "node.reading.encoder.INLINE_WINDOW_BATCHES": (1, 4),
}
# For records that grow by being decoded: see Topics.let_records_grow().
GROWTH_THRESHOLDS = {
    "client.consumer.run._HEADER_BYTES": (1, 600),
    "client.consumer.run._PROBE_STEP": (2,),
    "client.consumer.fetching.admission._DECODING_SHARE": (1, 2048, 1 << 30),
}


def adjust(values):
    """Encoded.groups() requires that a small batch fits into a turn."""
    if _TURN in values:
        values[_SMALL] = min(values.get(_SMALL, real_value(_SMALL)), values[_TURN])


def _taken_of_run(tail):
    return tail._taken - tail._runs.offsets_before[tail._first]


def _is_true(result, *_):
    return bool(result)


def _has_queued(consumer):
    return bool(consumer.handover.records or consumer.staging)


CONVERSIONS = {
    "encoded to decoded, a whole response": Path(run, "_decoded_at_once", after=_is_true),
    "encoded to decoded, compressed": Path(run.Encoded, "decoded", lambda own, *_: any(own.codecs), _is_true),
    "encoded to decoded, a whole response with zstd": Path(
        run, "_decoded_at_once", lambda batches, *_: CODEC_ZSTD in batches.codecs, _is_true
    ),
    "encoded to decoded, a whole response that is charged for its headers": Path(
        run, "_decoded_at_once", after=lambda whole, *_: whole and whole.charges_headers
    ),
    "encoded to decoded, headers of all records": Path(
        run.Encoded, "decoded", after=lambda found, *_: found and found.headers and all(found.headers)
    ),
    "encoded to decoded, headers of some records": Path(
        run.Encoded, "decoded", after=lambda found, *_: found and found.headers and not all(found.headers)
    ),
    "encoded to decoded, headers at their turn": Path(
        run.Encoded, "decoded", lambda _, *limit: not limit, lambda found, *_: found and found.headers
    ),
    "encoded to batch, from a run": Path(run.Encoded, "batch"),
    "encoded to batch, from a fetch": Path(Cursor, "unpack"),
    "encoded to batch, in reverse": Path(ReverseCursor, "_turned"),
    "decoded to batch": Path(run.Decoded, "as_columns"),
    "decoded to merged batch": Path(run.Decoded, "as_columns", lambda own: len(own.batch_counts) > 1),
    "decoded to records": Path(OpenDecoded, "_rest_as_records", lambda own: not own.taken),
    "decoded to records, undivided": Path(TailRuns, "take"),
    "merged batch to produced batch": Path(open_batch, "original_batch"),
    "batch to records": Path(open_batch.OpenBatch, "_rest_as_records"),
    "batch to records, in chunks": Path(RecordBatch, "_part"),
    "records to batch": Path(ConsumerCore, "_put_back", _has_queued, lambda _, own: own._open is not None),
    "records to deserialized records": Path(Deserializers, "_record"),
}

SPECIAL = {
    "a response has more headers than estimated": Path(
        run.Encoded, "decoded", lambda _, *limit: limit, lambda found, *_: found is None
    ),
    "a response that has grown stays undivided": Path(
        Buffer, "put_tail", lambda _, tail: tail._runs._header_bytes_before
    ),
    "a response is divided": Path(TailRuns, "rest"),
    "a response is divided within a run": Path(TailRuns, "rest", lambda own: _taken_of_run(own) > 0),
    "a response is divided after a turn": Path(
        TailRuns, "rest", lambda own: _taken_of_run(own) > core.TURN_RECORDS
    ),
    "a decoded run takes turns": Path(run.Decoded, "turns"),
    "a quiet partition goes first": Path(Buffer, "take", after=lambda taken, own: taken and own._was_quiet),
    "a response gives way": Path(Buffer, "put_back"),
    "a long batch is suspended": Path(ConsumerCore, "_suspend"),
    "a batch is cut to the range": Path(Cursor, "_trimmed", after=lambda batch, *_: batch.first),
    "an abandoned batch is reopened": Path(ConsumerCore, "_take", lambda own, *_: own.handover.batch),
    "queued records are fetched again": Path(
        ConsumerCore, "_put_back", _has_queued, lambda _, own: own.has_effects
    ),
    "a record fails to deserialize": Path(ConsumerCore, "_meet"),
    "a partition leaves the stream": Path(Reader, "read", lambda _, error=None: error is not None),
    "a start skips trimmed records": Path(Cursor, "begin_later", after=lambda moved, *_, **__: moved),
    "a topic is replaced": Path(ConsumerCore, "replace"),
    "a partition is added": Path(ConsumerCore, "add"),
    "the node pushes": Path(FetchStream, "_push", after=_is_true),
    "the node sends a window": Path(FetchStream, "_send", lambda _, turn, *__: len(turn.runs) > 1),
    "the node sends a partition alone": Path(FetchStream, "_send", lambda _, turn, *__: turn.alone),
    "the node draws on the reserve": Path(Credit, "draw"),
}
