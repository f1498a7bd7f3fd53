"""Raft: every node applies the same entries in the same order. A § refers to the extended Raft paper.

Guarantees, given a majority of nodes and their disks
-----------------------------------------------------
- An entry acknowledged under the sync policy `always` is on the disks of a majority that includes the leader.
  It is never lost, moved or replaced.
- No node applies an entry that could still be truncated.
- A command has exactly one outcome: committed, certainly not applied, or unknown.
- A node never votes twice in a term, nor with a stale data directory.
- The event loop never waits for an fsync (loop_guard.py checks), so slow disks cause no election.
- No election replaces a leader that a majority can reach. A partitioned node rejoins without an election.

The package knows neither gRPC nor what commands do: the state machine is an argument (base/machine.py). It
does replicate the archive files that entries name, by topic id (files.py).

Where each rule is
------------------
    term check (§5.1)                          replica.py      Replica._accepts
    elect (§5.2, §5.4.1)                       engine.py       pysyncobj; election.py adds PreVote
    propose (§5.3)                             proposals.py    Proposer.append
    replicate (§5.3)                           leader.py       Leader.replicate, handle_append_reply
                                               follower.py     Follower.handle_append_entries
    log matching and truncation (§5.3)         log.py          RaftLog.check_append
    commit, in the current term only (§5.4.2)  leader.py       Leader.advance_commit
    a follower's commit index (Figure 2)       log.py          RaftLog.follow_commit
    apply                                      applier.py      Applier.apply
    majorities                                 quorum.py
    fsync before acknowledging                 durability.py; outbox.py holds messages for term and vote
    one ordered worker for every fsync         syncer.py
    membership changes (§6), one at a time     member_changes.py, membership.py
    snapshots (§7)                             snapshot.py, snapshot_loader.py
    linearizable reads (§8)                    read_index.py
    leadership transfer                        transfer.py

Start with replica.py: it has one handler for each event, and takes clocks, network and threads as arguments.
consensus.py drives it with asyncio, and is what a node calls. network/ has the sessions between members, and
maintenance/ seals, checks, repairs and deletes files. A contract in pyproject.toml lists the layers.

The order of disk operations
----------------------------
Each step is durable before the next. storage/__init__.py has the steps within them.

    vote         term and vote -> any message that mentions them
    append       a leader's term -> the first entry of that term
    acknowledge  the entries up to an index -> a follower's acknowledgement, or the leader's counting them
    commit       nothing: after a restart, the snapshot and the leader give the commit index
    apply        the log up to an entry -> the offset indexes and snapshots that contain it
    install      a snapshot and its segment -> the manifest that names them -> the reply to the leader
    stale        the mark on this directory -> the exit of the process

Terms
-----
A learner receives every entry and has no vote. A session is one connection between two members. Durable means
that fdatasync has returned. An entry is in flight between its append and its commit. A tick is one pass over
a replica's pending work.

Left out on purpose
-------------------
- pysyncobj's journal, transport, snapshots and membership: docs/internals/raft.md gives the reasons.
- A persisted commit index: a node that lost its tail could commit new entries of its own.
- Leases for reads: a round of messages costs little, and depends on no clock.
- Forwarding commands: a follower names the leader, and the caller goes there.
"""
