"""The accepted differences from the last release. Any other fails the tests."""

# A regular expression for whole lines of the comparison -> why they are accepted.
ACCEPTED = {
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

# Titles that were wrong. Their columns have kept their position and content.
RETITLED = {"HIGHEST PARTITION": "HIGHEST LAG"}
