"""One segmented log on one disk, and the offset indexes (`.view` files) that map offsets to its bytes.

Guarantees
----------
- An entry that `durable_index` covers survives a kill and a power loss, at any moment.
- A read returns the bytes that were appended, or raises `Corrupt`. The log never serves a bad entry and never
  truncates a good one: it distinguishes a torn write from disk corruption.
- A full disk is an error that changes nothing. A failed sync stops the log permanently.
- Replicas that append the same frames have the same files, byte for byte, except for the synced slots.
- The time to open depends on the last segment, not on the number of segments. Reads take no lock.

It knows nothing of Raft, gRPC or asyncio: an entry is an index, a term, a kind and a payload.

Structure
---------
    Log ─┬─ ActiveSegment: the last one, appended to     ┬─ Store      the frames         <base>.log
         │                                               ├─ Index      entry -> position  <base>.index
         │                                               └─ Watermark  durable up to      in the .log's header
         ├─ SealedSegments: the others, opened on first use
         ├─ Spare: the next one, preallocated
         ├─ Quarantine: corrupt sealed files, until they are repaired
         ├─ DerivedFiles: offset indexes and snapshots   <base>.view, <base>.state
         └─ OffsetIndexSet: offset -> batch, over all segments

    Log is a hierarchy of three classes: LogReader reads entries; LogWriter appends, syncs and
    truncates; Log seals, drops, replaces and repairs whole segments.

    format.py        diagrams of all on-disk formats (docs/storage-format.md has an example)
    errors.py        the exception hierarchy
    files.py         the file system interface; tests/support/simulated_disk.py simulates it
    frame.py         an entry as bytes; other formats: segment_header, manifest, snapshot, offset_index
    opening.py       opening a directory; recovery.py: its last segment; scan.py: the end of that segment
    installation.py  replaces the log with a snapshot
    check.py         verifies a sealed file against its neighbours; scrub.py: verifies all of them
    copy.py          replaces a corrupt sealed file with a peer's copy
    backfill.py      backfills older segments from a peer
    catalogue/       which file holds an offset or a time; loader.py: a lookup's disk reads, in a thread

Segment lifecycle
-----------------
It begins with an entry that carries STARTS_SEGMENT (a leader calls `should_roll`), so it begins at the same
entry on every replica. It takes appends, one write for each run of frames. When the next one begins, the log
trims and syncs it, and never writes to it again. When all its entries are committed and applied, `seal`
writes its offset index and the next segment's snapshot. Retention deletes its files together.

The order of disk operations; each step is durable before the next
------------------------------------------------------------------
    roll       header of the spare files -> trim, sync the old segment -> rename -> directory -> with the next
               sync the old one's slot says that another follows -> only then is any of the new one durable
    seal       offset index (tmp, sync, rename, directory) -> snapshot (the same)
    truncate   lower the watermark -> unlink later segments, newest first, each after clearing the FOLLOWED
               mark of its predecessor -> truncate -> append
    retention  manifest -> unlink, oldest first -> directory
    install    snapshot, new segment (tmp, sync) -> flagged manifest -> unlink the old -> rename -> manifest
    close      trim, sync -> index -> the slot that marks the log as closed
    repair     copy (tmp), checked, sync -> rename -> directory
    join       copies (the same) -> manifest
    open       lock -> manifest -> names -> scan the last segment -> truncate -> sync, drop from the cache,
               read again -> only then is it durable

So only the last segment can be torn, and its watermark says which part of it cannot be. Its slots also say
that it is the last one. If they say that another follows, that one was lost, which is corruption.

tests/storage/transcripts/ shows these steps, each with a power loss in the middle.

The watermark has a limit: it trails by one sync. If the disk corrupts an entry that the last sync before a
crash made durable, recovery treats it as torn and truncates it. A sync on an idle log (it writes only the
slot) closes that window, and so does a clean stop.

Left out on purpose
-------------------
- Memory maps for the frames: an I/O error under a map kills the process, and mapped data counts as memory.
- Syncing the index: it holds nothing that the log does not. It is verified, and rebuilt if necessary.
- Fetching: the log quarantines and reports corrupt files; the layers above get a copy of the sealed file.
- When to sync (`always`, `interval`, `os`): raft decides; the log only says which entries are durable.
- Rewriting segments: the cleaner moves records to archive/.
- Encrypting frames: keyring.py encrypts the bodies of batches, so the log itself needs no key.
"""
