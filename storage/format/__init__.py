"""Diagrams of all on-disk formats. docs/internals/storage-format.md has the same diagrams and an example.

All numbers are little-endian. `crc` is crc32c; `masked` is checksum.masked of it, so that zeros are never
valid. Every file but a log's frames begins with eight bytes of magic and a u16 version. Positions count
from the start of the file. This module defines all limits and sizes, each with its reason. The
other modules of the package each encode one of the formats.

Directory of a group:

    group-0/lock                 locked while the log is open, as is group-0 itself
    group-0/manifest             identity, where the log starts
    group-0/log/<base>.log       header page, frames         <base>: raft index of the first entry, 20 digits
    group-0/log/<base>.index     entry -> position
    group-0/log/<base>.view      offset -> batch, for all partitions; once the segment is sealed
    group-0/log/<base>.state     snapshot of the state machine as of entry base - 1
    group-0/log/*.tmp            unfinished; removed when the log is opened, or finished (INSTALLING)
    group-0/archive/<sum>.data   older records of one topic, written by the cleaner
    group-0/key-index/*.keys     key hash -> offset; derived, and local to the node: see storage/keys/

Frame: header (48 bytes), payload. Frames follow each other without gaps.

     0        4     6     8               16              24      28      32
    +--------+-----+-----+---------------+---------------+-------+-------+-- -
    | length | kind|flags| raft index    | raft term     | key id| crc of|
    |        |     |     |               |               |       | pay-  |
    |        |     |     |               |               |       | load  |
    +--------+-----+-----+---------------+---------------+-------+-------+-- -
     32              40      44      48
    +---------------+-------+-------+-- - - -
    | chain         | 0     |masked | payload, length bytes
    |               |       |0..44  |
    +---------------+-------+-------+-- - - -
      length u32, kind u16, flags u16, raft index u64, raft term u64, key id u32, crc u32, chain u64

    chain   blake2b-8 over (u64 chain of the previous entry, u32 crc, u64 index, u64 term);
            the chain before entry 1 is blake2b-8 over (cluster id, u32 group)

<base>.log: a page of 4096 bytes, then frames from position 4096. Zeros follow the last frame while the
segment is active; a sealed one ends with its last frame.

     0        8     10    12      16              32      36      40              48              56
    +--------+-----+-----+-------+---------------+-------+-------+---------------+---------------+-- -
    | magic  | ver | 0   | 4096  | cluster id    | group |genera-| base          | previous      |
    | QLOGSEG|  1  |     |       |               |       |tion   |               | term          |
    +--------+-----+-----+-------+---------------+-------+-------+---------------+---------------+-- -
     56              64              72      76
    +---------------+---------------+-------+-------+
    | previous      | previous      |ordinal|masked |   previous base: of the previous segment, or 0
    | chain         | base          |       |0..76  |   ordinal: 1 for the log's first segment, +1 for each
    +---------------+---------------+-------+-------+

    Two synced slots, at 1024 and 2048, each in its own sector. The newer valid one is used:

     0               8               16      20      24
    +---------------+---------------+-------+-------+   all below position is durable; mark 1 (CLOSED):
    | sequence      | position      | mark  |masked |   the log was closed there; 2 (FOLLOWED): another
    +---------------+---------------+-------+-------+   segment follows, and its file is durable;
                                                        the crc covers (u64 base, bytes 0..20)

    At 3072, the file's identity, which reveals a copy (stamp.py), or zeros if it is unknown:

     0               8               16      20
    +---------------+---------------+-------+
    | inode         | born, ns      |masked |   the crc covers (u64 base, bytes 0..16)
    +---------------+---------------+-------+

    The slots and the identity are the only parts of the file in which replicas may differ.

<base>.index: header (48 bytes), then a slot of 16 bytes for every entry.

     0        8     10    12      16              24              32      36      40      44      48
    +--------+-----+-----+-------+---------------+---------------+-------+-------+-------+-------+
    | magic  | ver | 0   | 48    | base          | chain after   | count | crc of| 0     |masked |
    | QLOGIDX|  1  |     |       |               | the last entry|       | slots |       |0..44  |
    +--------+-----+-----+-------+---------------+---------------+-------+-------+-------+-------+
    slot of entry base + n, at 48 + 16 n:  u32 position | u32 frame size | u64 term

    It is used only if it is sealed: the count and crcs are right, and the chain matches the next segment.

<base>.view: header (72 bytes), directory, then each partition's tables.

     0        8     10    12      16              24              32
    +--------+-----+-----+-------+---------------+---------------+-- -
    | magic  | ver |flags| 72    | base          | next base     |   flags 1: the next segment begins without
    | QLOGVIE|  1  |     |       |               |               |            a snapshot; 2: see archive
    +--------+-----+-----+-------+---------------+---------------+-- -
     32              40              48              56      60      64      68      72
    +---------------+---------------+---------------+-------+-------+-------+-------+
    | first append  | last append   | file size     | parti-| crc of| 0     |masked |   times: i64, ms;
    | time          | time          |               | tions |direct.|       |0..68  |   0 without batches
    +---------------+---------------+---------------+-------+-------+-------+-------+

    directory, ascending by (topic id, partition), 48 bytes for every partition that exists:
     0               8       12      16              24              32              40      44      48
    +---------------+-------+-------+---------------+---------------+---------------+-------+-------+
    | topic id      | parti-| rows  | first offset  | next offset   | position of   | crc of| bytes |
    |               | tion  |       |               |               | the tables    | tables|       |
    +---------------+-------+-------+---------------+---------------+---------------+-------+-------+
      bytes: total size of the partition's bodies in this segment; 0 if unknown or empty
    timestamps, only with flag 4: for each directory entry the largest timestamp in its rows (i64). Their
      crc is at position 64 of the header. They are written from feature level 4 on.
    tables: rows of 80 bytes, then for every offset from first to next - 1 the number of its row (u32)

    row:
     0          8            16              24                 32                40            48
    +----------+------------+---------------+------------------+-----------------+-------------+-- -
    |raft index|base offset |append time ms |first timestamp ms|last timestamp ms| producer id |
    +----------+------------+---------------+------------------+-----------------+-------------+-- -
     48         52          56         60      64     68               72         76    77    78     80
    +----------+-----------+----------+-------+------+----------------+----------+-----+-----+------+
    | position | body size | body crc | count | span | producer epoch | sequence |encod|codec| flags|
    +----------+-----------+----------+-------+------+----------------+----------+-----+-----+------+
      raft index  of the entry that holds the body
      flags       1 the body lists its offsets, because records were removed (only in an archive);
                  8 the body is encrypted: key id u32, nonce 12 B, AES-256-GCM of body and crc, tag 16 B;
                  4 the marker of a Kafka transaction, with span 1, count 0 and no body (never in an archive);
                  16 a private job, which only its queue reads

<base>.state: header (40 bytes), then the snapshot, which is opaque to storage.

     0        8     10    12      16              24              32      36      40
    +--------+-----+-----+-------+---------------+---------------+-------+-------+
    | magic  | ver | 0   | 40    | base          | size          | crc of| masked|
    | QLOGSTA|  1  |     |       |               |               | state | 0..36 |
    +--------+-----+-----+-------+---------------+---------------+-------+-------+

archive/<sum>.data: header (36 bytes), bodies, offset index, footer. It holds older records of one topic,
which are no longer read from the log. <sum> is the blake2b-8 of the whole file, as a number of 20 digits.

     0        8     10    12      16              24              32      36
    +--------+-----+-----+-------+---------------+---------------+-------+
    | magic  | ver | 0   | 36    | topic id      | replaces      |masked |
    | QLOGARC|  1  |     |       |               |               |0..32  |
    +--------+-----+-----+-------+---------------+---------------+-------+
      replaces  raft index of the entry that names the files which this one replaces; 0 if none

    The offset index has flag 2, which means that offsets may be missing. It has no table of row
    numbers, so rows are found by binary search. Its positions refer to this file. A partition without records
    here is also listed, with both offsets set to its end in the preceding files. From feature level 4 they
    may be lower, or 0: a partition's end is the maximum over the topic's files.

    footer, 12 bytes: u64 position of the offset index | u32 masked crc of it

    A stub (feature level 4) has the same name and header, with the magic QLOGSTB. It stands for an archive
    file that tiered storage has uploaded unchanged, as

        <tiering.bucket>/<folder>/<topic id>/<sum of the stub>-<replaces of the stub>.data

    The folder is the cluster's birth id in hex, or, after `restore --tiered`, a hash. `cluster reset` keeps
    it. It also holds

        manifest-<raft index>-<random>   the magic QLOGBKT, the message BucketManifest of entry.proto, and
                                         that message's masked crc (u32)
        used-by-manifests                shows a node that this is the cluster's bucket
        used-by-*                        empty claims, which clusters wrote before there were manifests
        <topic id>/refill-*              files of a backup, while `tiering repair` runs

    After the header come the message Stub of entry.proto and its masked crc (u32). The message has a crc
    for each 4 MiB block of the object's header and bodies, and one for its offset index and footer.

manifest (92 bytes): the start of the log, the entry before it, and the directory's identity.

     0        8     10    12      16              32      36      40
    +--------+-----+-----+-------+---------------+-------+-------+-- -
    | magic  | ver |flags| 92    | cluster id    | group |ordinal|   flags 1: INSTALLING, a snapshot
    | QLOGMAN|  2  |     |       |               |       |       |   is replacing the log
    +--------+-----+-----+-------+---------------+-------+-------+-- -
     40              48              56              64              72              88      92
    +---------------+---------------+---------------+---------------+---------------+-------+
    | first base    | previous term | previous chain| data first    | directory id  | masked|
    |               |               |               |               |               | 0..88 |
    +---------------+---------------+---------------+---------------+---------------+-------+
      data first    0: reserved
      directory id  of the node's directory, as in node-id and term; zeros if unknown

    Version 1 has 68 bytes: it ends with the previous chain and the masked crc.
"""

from __future__ import annotations

import struct
import sys
from hashlib import blake2b

from quorumlog.proto.protocol import ENTRY_BYTES_MAX

# Row numbers are read directly from the memory map, without byte order conversion.
assert sys.byteorder == "little", "the storage formats require a little-endian machine"

VERSION = 1

# Bounds a length field before any allocation. No entry is larger.
MAX_PAYLOAD_BYTES = ENTRY_BYTES_MAX

# Frame kinds. Those below 0x10 belong to the election engine.
KIND_NO_OP = 1  # a leader's first entry in its term
KIND_COMMANDS = 0x10  # payload: proto/entry.py
KIND_MEMBERSHIP = 0x11  # payload: entry.proto's Membership

STARTS_SEGMENT = 1  # flag: the entry is the first of a segment, on every node
CLEANED = 2  # flag: the payload was rewritten; crc is of the new one, chain of the original

FRAME = struct.Struct("<IHHQQIIQI")  # covered by the header's own checksum
FRAME_START = struct.Struct("<IH")  # its length and kind
FRAME_SUM = struct.Struct("<I")
FRAME_SUMMED_BYTES = FRAME.size
FRAME_HEADER_BYTES = FRAME.size + FRAME_SUM.size
CHAIN_LINK = struct.Struct("<QIQQ")
CHAIN_START = struct.Struct("<16sI")

# One page: the header never shares a page with a frame, so rewriting a slot cannot tear data.
SEGMENT_HEADER_BYTES = 4096
SEGMENT_HEADER = struct.Struct("<8sHHI16sIIQQQQI")
SEGMENT_MAGIC = b"QLOGSEG\0"
# More than one 512-byte sector apart, so a torn write affects at most one slot.
SYNCED_SLOT_POSITIONS = (1024, 2048)
SYNCED_SLOT = struct.Struct("<QQI")
STAMP_POSITION = 3072
CLOSED = 1  # mark: the log was closed at the position
FOLLOWED = 2  # mark: there is a next segment

INDEX_HEADER = struct.Struct("<8sHHIQQIII")
INDEX_MAGIC = b"QLOGIDX\0"
INDEX_HEADER_BYTES = INDEX_HEADER.size + 4
INDEX_SLOT = struct.Struct("<IIQ")

OFFSET_INDEX_HEADER = struct.Struct("<8sHHIQQqqQIII")
OFFSET_INDEX_WITHOUT_SNAPSHOT = 1  # flag
OFFSET_INDEX_WITH_HOLES = 2  # flag
OFFSET_INDEX_WITH_TIMESTAMPS = 4  # flag
OFFSET_INDEX_TIMESTAMP = struct.Struct("<q")
OFFSET_INDEX_MAGIC = b"QLOGVIE\0"
OFFSET_INDEX_HEADER_BYTES = OFFSET_INDEX_HEADER.size + 4
OFFSET_INDEX_DIRECTORY = struct.Struct("<QIIQQQII")
OFFSET_INDEX_ROW = struct.Struct("<QQqqqQIIIIIIIBBH")
ROW_WITH_OFFSETS = 1  # flag
ROW_MARKER = 4  # flag: see aborted.py
ROW_ENCRYPTED = 8  # flag: see keyring.py
ROW_PRIVATE = 16  # flag: a job that only its queue reads; see node/service/group/queue/private_jobs.py
OFFSET_INDEX_ROW_NUMBER = struct.Struct("<I")

SNAPSHOT_HEADER = struct.Struct("<8sHHIQQI")
SNAPSHOT_MAGIC = b"QLOGSTA\0"
SNAPSHOT_HEADER_BYTES = SNAPSHOT_HEADER.size + 4

MANIFEST = struct.Struct("<8sHHI16sIIQQQQ16s")
MANIFEST_1 = struct.Struct("<8sHHI16sIIQQQ")  # of version 1
MANIFEST_MAGIC = b"QLOGMAN\0"
MANIFEST_VERSION = 2
INSTALLING = 1  # flag: a snapshot installation is in progress
MANIFEST_BYTES = MANIFEST.size + 4
DIRECTORY_ID_BYTES = 16
CLUSTER_ID_BYTES = 16
MAX_GROUP = 2**32 - 1  # a u32 in the manifest and in segment headers

# The file that marks the data directory of a node (node/config/data_directory.py), and how it begins.
NODE_ID_NAME = "node-id"
NODE_ID_MAGIC = b"quorumlog node directory "

ARCHIVE_HEADER = struct.Struct("<8sHHIQQ")
ARCHIVE_MAGIC = b"QLOGARC\0"
BUCKET_MANIFEST_MAGIC = b"QLOGBKT\0"  # then entry_pb2.BucketManifest and its SUM
STUB_MAGIC = b"QLOGSTB\0"  # the same header, then entry_pb2.Stub and its SUM; see tiering/stub.py
ARCHIVE_HEADER_BYTES = ARCHIVE_HEADER.size + 4
ARCHIVE_FOOTER = struct.Struct("<Q")
ARCHIVE_FOOTER_BYTES = ARCHIVE_FOOTER.size + 4

SUM = struct.Struct("<I")  # all other checksums

# Positions in an index are u32. This leaves space for the entry that overflows a segment.
MAX_SEGMENT_BYTES = 2 * 1024 * 1024 * 1024


def first_chain(cluster_id: bytes, group: int) -> int:
    """Return the seed of the hash chain over the log's entries, which differs between clusters."""
    return int.from_bytes(blake2b(CHAIN_START.pack(cluster_id, group), digest_size=8).digest(), "little")


def new_archive_sum() -> blake2b:
    """Return a new hash object for the content hash that names an archive file."""
    return blake2b(digest_size=8)


_new_link = blake2b(digest_size=8).copy  # faster than the constructor


def next_chain(previous: int, payload_crc: int, index: int, term: int) -> int:
    """Return an entry's chain hash, from the previous entry's and the crc of the original payload."""
    link = _new_link()
    link.update(CHAIN_LINK.pack(previous, payload_crc, index, term))
    return int.from_bytes(link.digest(), "little")
