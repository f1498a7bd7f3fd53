"""The accepted differences from the Python API and the output of a release. Any other fails the tests."""

from tests.compat.previous import COMMITS

# Release -> a regular expression for whole lines of the comparison -> why they are accepted.
ACCEPTED = {
    "e65d860": {
        # The first two releases contradict each other, and the second applies.
        r"quorumlog: __all__ lacks open": "`import *` would shadow the builtin",
        r".*\.Record: tuple field 8 was absent, is fence": "a tuple has only one length",
        r".*\.RecordMetadata: tuple field 4 was raft_index, is token": "a position has only one field",
        r".*Consumer\.getmany: the default of timeout_ms was 0, is None": "a parameter has only one default",
        # The signature differs, but every valid call works (tests/unit/client/test_deprecated.py).
        r".*Consumer\.assign: parameter places is no longer at position 1": "`partitions` takes it there",
        r".*\.(Record|Batch)Metadata: parameter (raft_index is gone|token is new and required)": (
            "a wrapper of the constructor accepts `raft_index`"
        ),
        r".*\.PendingRecords?: parameter (thread|delivery|batch|position) is .*": (
            "only a producer constructs these, from private objects"
        ),
    },
}

# Defaults that could lose or repeat records. The changelog has the upgrade step for each.
for _commit in COMMITS[1:]:
    ACCEPTED[_commit] = {
        r".*\.consumer: the default of strict was False, is True": "a missed tombstone is an error",
        r".*\.producer: the default of exit_flush_ms was 5000, is None": "the exit waits as close() does",
    }
CHANGED_FIELDS = {
    "quorumlog.v1.ConsumeRecordsRequest.partition: was uint32 partition = 2, is optional uint32 partition = 2"
}

# Warnings about a configuration with which a node no longer starts, and their names in 0.2.0.
REMOVED_EVENTS = {
    "listener.tls_is_off_anyone_who_can_reach_or",
    "listener.without_tls_anyone_who_reaches_or_has_full",
    "listener.sasl_without_tls_kafka_clients_send_their_passwords",
}

# Types in released signatures that have no successor for an alias to name. They are parts of the connection
# inside a client, to which only the constructors of producers and consumers lead.
REMOVED_TYPES = (
    "quorumlog.client.channels:OpenChannel",
    "quorumlog.client.channels:Stubs",
    "quorumlog.client.connection:Rpc",
    "quorumlog.client.connection.link:Abandon",
    "quorumlog.client.connection.topics:Connection",
)

# Release -> the tables in which a later release inserted a column. The later order applies.
_STATE_AND_KIND = {"group ls -o text: GROUP", "group ls -o wide: GROUP", "producer ls -o wide: NAME"}
REORDERED = {
    "e65d860": {"topic ls -o wide: TOPIC", "topic describe orders -o wide: TOPIC"},
    "35a39b7": _STATE_AND_KIND,
    "f248bb0": _STATE_AND_KIND,
}

# Titles that were wrong. Their columns have kept their position and content.
RETITLED = {"HIGHEST PARTITION": "HIGHEST LAG"}
