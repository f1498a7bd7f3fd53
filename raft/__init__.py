"""One log on several nodes, by Raft: every node applies the same entries in the same order.

What it guarantees, given a majority of nodes and their disks
-------------------------------------------------------------
- An entry that was acknowledged under the sync policy `always` is on the disks of a majority, the leader's
  included. It is never lost, moved or replaced.
- Every node applies the same entries in the same order, and none that could still be taken back.
- A command has one honest outcome: committed, surely not applied, or unknown.
- A node never votes twice in a term, nor with a directory that has forgotten what it confirmed.
- No election replaces a leader that a majority hears; a node that was cut off comes back without one.

It knows neither gRPC nor the meaning of the entries: the state machine is an argument (base/machine.py).

How the parts fit
-----------------
    Consensus -- Replica --+-- Leader     what to send to each peer, and which replies count
    (asyncio)              +-- Follower   which entries to take from a leader, and which to claim
                           +-- Election, Voting, Transfer, Reads, MemberChanges, Proposer, Applier ...
                           +-- Maintenance     seal, check, repair and drop files; the peers' confirmations
                           |
                         ReplicaContext             shared by every part:
                           +-- Engine     pysyncobj, tamed: roles, terms, votes, check-quorum
                           +-- RaftLog    the log as the engine sees it; HardState: term and vote on disk
                           +-- Peers, Members, Durability, Alarms, Host ...

    consensus.py   the asyncio shell: loop, timer, threads, sockets; shell/ has its pieces
    replica.py     puts the parts together: `tick`, `receive` and the workers' callbacks, on one thread
    schedule.py    when a tick is due, and which parts it looks at
    steady.py      the common case of one small command, without a tick: read it first
    inbox.py       the table of messages; roster.py, handshake.py: work of several parts
    maintenance/        work beside replication, most of it in the thread that seals
    replication/   how entries, votes and snapshots go from node to node; decisions without I/O
    context.py        the objects that every part shares
    engine/        the only room that knows pysyncobj, and the engine's foundations
    base/          errors, alarms, status, and the protocols of the host and the machine
    network/       sessions between members, and the frame around their messages; it knows no replication

Imports point down in this list, by contracts in pyproject.toml. A node uses replicated_log.py.

The life of an entry
--------------------
    propose    Proposer queues the command. If nothing is under way, or much waits, all that waits
               becomes one entry
    append     RaftLog computes header and chain and writes the entry to the segment, into the page cache
    sync       Syncer begins an fdatasync in its thread, for everything that was written before
    send       Leader sends the same buffers to each peer, within its window
    admit      the follower checks the frames, cuts a conflicting tail, and writes the new entries
    claim      it replies with its last durable entry, and again when its own sync has finished
    count      Leader counts a claim only as far as the entries are durable here, too
    commit     Leader moves the commit index over the entries that a majority holds, in this term
    apply      Applier gives the entry to the state machine; the callers get their results. Peers hear of the
               commit index with the next message

An entry of configuration holds from `append` on, and only a truncation takes it back. A read takes none of
these steps: a majority confirms that the leader still leads, and its commit index then covers all that was
acknowledged.

The order of disk operations; each step is durable before the next
------------------------------------------------------------------
    vote       term and vote -> any message that speaks of them
    append     a leader's term -> the first entry of that term
    claim      the entries up to an index -> the follower's claim of it; its leader's own copy -> the count
    commit     nothing: after a restart the state and the leader say how far the log is committed
    apply      the log up to an entry -> views and states that contain it
    install    a snapshot's state and segment -> the manifest that names them -> the claim that they are there
    forgotten  the verdict on this directory -> the end of the process

storage/__init__.py has the steps within each of them.

Words
-----
Leader, follower, candidate, term, commit and apply are Raft's. A learner gets every entry and has no vote. A
session is one connection between two members. A claim is a follower's "my log is yours up to here". Durable
means that fdatasync has returned. An entry is in flight between its append and its commit.

Left out on purpose
-------------------
- The engine's own raft_log, transport, snapshots and membership: docs/raft.md says why, hazard by hazard.
- A persisted commit index: a node that lost its tail could commit new entries of its own.
- Leases for reads: a round of messages costs little and rests on no clock.
- Forwarding commands: a node that does not lead names the leader, and the caller goes there.
"""
