"""Wire and disk formats: protobuf messages, record batches and entry payloads.

The lowest layer: it imports nothing of ours, does no I/O and keeps no state.

    batch.proto    BatchHeader and the columnar BatchBody: built by producers, read by consumers
    entry.proto    EntryHeader, Command, Operation: the entries of the log; StateSnapshot: the resulting state
    peer.proto     messages between nodes
    records.proto  the Records service, for any gRPC client
    service.proto  the other services: batches, topics, groups and the cluster
    methods.py     the table of RPC methods
    features.py    the table of features and their levels
    batch.py       records <-> batch bytes: codecs, checksums, limits
    checksum.py    crc32c and its mask
    units.py       human-readable durations and sizes
    text.py        users' text files, and TOML
    permissions.py the fix for a file that this process may not read

Generated modules are committed; `make generate` writes them and `make check` fails when they are stale.
"""
