"""What each log event means to an operator. `make generate` writes docs/reference/log-events.md from this.

events.py explains how an event gets its name. A running node does not import this module.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

MEANINGS: Final[Mapping[str, str]] = {
    "accepting.grpcio_is_not_tested_with_this_node_so": (
        "The node serves few calls in time during a flood. Install the version of grpcio that it names."
    ),
    "acceptor.a_peer_connection_ended_during_its_handshake": (
        "A connection ended before the other side had identified itself."
    ),
    "acceptor.cannot_accept_a_connection": (
        "The system refused to accept a connection. Check the limit on open files."
    ),
    "acceptor.closing_a_new_connection_few_file_descriptors_are": (
        "A connection was closed to leave file descriptors for the log."
    ),
    "address_book.cannot_write": "The node could not save the Kafka addresses of its peers.",
    "alarms.alarm": "An alarm was raised. The message has its name and cause.",
    "alarms.alarm_cleared": "The cause of an alarm is gone.",
    "alarms.corrupt_file_not_served_until_it_is_repaired": (
        "A corrupt file is quarantined until a peer supplies a good copy."
    ),
    "alarms.disk_space_is_available_again_accepting_writes": "The disk is no longer full.",
    "alarms.out_of_file_descriptors_writes_that_need_a": (
        "Writes that need a new file wait. Raise the limit on open files."
    ),
    "alarms.the_disk_is_full_writes_are_refused_until": "The node refuses writes until you free disk space.",
    "archive_keeper.deleting_obsolete_archive_file_s": "Archive files that no topic needs are being deleted.",
    "assembly.is_readable_by_other_users_of_this_machine": (
        "Other users can read the data directory. The message has the fix."
    ),
    "assembly.this_node_would_not_notice_if_its_data": (
        "On this file system, the node cannot detect that its files are an old copy."
    ),
    "audit_topic.cannot_store_audit_events_a_user_topic_named": (
        "An ordinary topic named `_audit` prevents the audit topic."
    ),
    "audit_topic.cannot_write_to_the_audit_topic": (
        "Audit events could not be appended to the topic `_audit`."
    ),
    "backfill.copied_older_segments_from_peers_the_log_now": (
        "A new node has copied older segments from its peers."
    ),
    "backfill.the_copy_of_from_is_corrupt": (
        "A segment that a new node copied from a peer failed verification."
    ),
    "capacity_watch.refused_a_request_the_clusters_limit_on_is": (
        "A request was refused because a state table is full."
    ),
    "cleaner.advancing_the_log_start_index_to": "The leader has decided to delete the oldest segments.",
    "cleaner.cleaner": "A pass of retention or compaction failed, or skipped a topic.",
    "cleaner.cleaner_rewrite_failed": "Compacting or archiving a topic failed unexpectedly.",
    "cleaner.log_retention_bytes_has_deleted_waiting_job_s": (
        "The size limit of the log has deleted jobs that were waiting for their due time or a retry."
    ),
    "cleaner.rewriting_topic_to_erase_the_records_of_aborted": (
        "A topic is rewritten without its aborted Kafka transactions."
    ),
    "clock_watch.failed_to_replicate_that_the_clusters_clock_jumped": (
        "The leader could not record a step of the clock in the log."
    ),
    "clock_watch.the_clusters_clock_has_stepped_forward_by_up": (
        "The wall clocks of a majority jumped forward."
    ),
    "confirmation_exchange.has_lost_entries_to_which_it_had_reported": (
        "A peer lacks entries that it had confirmed. Check its disk and `log.sync`."
    ),
    "confirmation_file.cannot_save_the_history_of_peers_acknowledgements_will": (
        "The file that helps to detect stale peers could not be written yet."
    ),
    "confirmation_file.discarding_the_saved_history_of_peers_acknowledgements": (
        "The file that helps to detect stale peers is unreadable, and starts anew."
    ),
    "connection.disconnected_kafka_client_at": "The node closed a Kafka connection. The message says why.",
    "connection.unexpected_error_in_a_kafka_request": (
        "A Kafka request hit a bug. Report it with the traceback."
    ),
    "consensus.this_node_is_not_voting": "This node does not count towards a majority. The message says why.",
    "data_directory.is_a_copy_of_directory_assigned_the_new": (
        "A copied data directory was given an identity of its own."
    ),
    "descriptor_reserve.out_of_file_descriptors_the_log_is_using": (
        "Only the log's reserve of descriptors is left. Raise the limit on open files."
    ),
    "disk_handover.leadership_transfer_failed": "A leader with a failing disk or link could not hand over.",
    "disk_handover.this_nodes_disk_is_transferring_leadership_to": (
        "The leader hands over because of its disk or its links."
    ),
    "disk_watch.leadership_transfer_failed_stopping_heartbeats_to_force_an": (
        "A leader with a stalled disk could not hand over, and forces an election."
    ),
    "disk_watch.this_nodes_disk_is_stalled_and_its_followers": (
        "The leader hands over because an fsync does not return."
    ),
    "election.this_node_is_now_a_voter": "This node now counts towards a majority.",
    "exporting.sending_traces_to": "Tracing is on. The message has the collector's address.",
    "exporting.tracing_is_off_invalid_opentelemetry_environment_variables": (
        "An `OTEL_*` variable is invalid, so the node sends no traces."
    ),
    "exporting.tracing_is_off_is_set_but_opentelemetry_is": (
        "Tracing is configured, but `quorumlog[otel]` is not installed."
    ),
    "exporting.tracing_is_off_nodes_export_only_with_grpc": (
        "Tracing is configured with an OTLP protocol other than `grpc`."
    ),
    "fail_stop.fatal_error_exiting": "The node exits at once, because it cannot continue safely.",
    "fetch.cannot_serve_a_malformed_batch_erase_it_with": (
        "A Kafka consumer has reached a malformed batch. Redact the batch."
    ),
    "file_store.cannot_delete_key_index_file": (
        "An obsolete file in key-index/ is left until the next start. It may be deleted by hand."
    ),
    "follower.replacing_conflicting_entries_from_index": (
        "A new leader's entries replace uncommitted ones on this node."
    ),
    "front.the_status_page_is_at": "The HTTP port is open. The message has its URL.",
    "gaps.queue_skips_lost_jobs": "A queue skips jobs whose object in tiered storage was declared lost.",
    "grants.cannot_read_the_grants_keeping_the_previous_ones": (
        "The grants file is unreadable or invalid, so the previous grants still apply."
    ),
    "grants.reloaded_grants": "A changed grants file has taken effect.",
    "history.failed_to_sample_statistics_for_the_status_page": (
        "The charts of the status page lack a sample because of an unexpected error."
    ),
    "keeper.adopted_the_objects_in": "The cluster now owns the objects in its folder of the bucket.",
    "keeper.cannot_copy_a_delayed_or_failed_job_to": (
        "A delayed job or a dead letter waits for a missing encryption key."
    ),
    "keeper.deleted_which_expired_after_a_long_time_without": "An unused group or producer name has expired.",
    "keeper.did_not_delete_expired": "The deletion of an expired group or producer name was refused.",
    "keeper.failed_to_delete_expired": (
        "The deletion of an expired group or producer name failed unexpectedly."
    ),
    "keeper.group": "A change to a consumer group was refused, or could not be replicated.",
    "keeper.group_the_coordinator_failed": "A group's coordinator hit a bug. Report it with the traceback.",
    "keeper.queue": (
        "The leader paused or resumed a queue (warning), or could not replicate a change (debug)."
    ),
    "keeper.queue_failed_to_check_whether_jobs_were_compacted": (
        "A queue delivers jobs without knowing whether their records still exist."
    ),
    "keeper.queue_failed_to_deliver_jobs": "The delivery of a queue's jobs failed unexpectedly.",
    "keeper.topic_starting_at_the_earliest_offset_because_the": (
        "A group starts at the earliest offset, because its start time could not be looked up."
    ),
    "keeper.unexpected_error_while_replicating_a_queue_jobs_outcome": (
        "A job's outcome could not be replicated. The leader retries."
    ),
    "key_watch.encryption_keys": "The node has loaded the encryption keys with these ids.",
    "key_watch.failed_to_transfer_leadership_to_a_node_that": (
        "A leader that lacks an encryption key could not hand over."
    ),
    "key_watch.keeping_the_current_keys": (
        "The encryption keys could not be reloaded, so the previous ones still apply."
    ),
    "keys.cannot_enable_encryption_yet": "The leader has a key, but could not yet make it the active one.",
    "lanes.cannot_read_delayed_jobs": "Delayed jobs wait because their records cannot be read.",
    "leader.has_committed_entries_up_to_that_this_leader": (
        "Under a weak `log.sync`, a power failure has lost committed entries. The peer that has them exits."
    ),
    "leader_watch.no_leader_for_s_an_election_needs_of": (
        "The node knows no leader. The message names the voters that it cannot reach."
    ),
    "leader_watch.term_is_the_leader": "The node has learned who leads.",
    "leader_watch.term_lost_the_leader": "The node no longer has a leader.",
    "listener.cannot_disconnect_slow_clients_this_system_does_not": (
        "On this system, the node cannot close the gRPC connections of slow clients."
    ),
    "listener.sasl_protects_only_the_kafka_ports_without_tls": (
        "Kafka clients need a password, but the other ports are unprotected."
    ),
    "listener_watch.a_listener_has_ended_exiting_accepts_no_connections": (
        "One of the node's ports has closed, so it exits with code 69. Earlier lines may have the cause."
    ),
    "member_changes.adding_at_as_a_learner": "A new member starts to copy the log.",
    "member_changes.changing_the_peer_address_of_from_to": (
        "The leader replicates a member's new peer address."
    ),
    "member_changes.has_caught_up_promoting_it_to_voter": "A learner has the whole log, and becomes a voter.",
    "member_changes.recording_the_directory_id_of": "The leader binds a member to its data directory.",
    "member_changes.removing": "The leader removes a member from the cluster.",
    "node.cannot_start": "The node exits during its start. The message says why.",
    "node.cannot_start_fsync_failed_so_the_state_of": "An fsync failed during the start. Check the disk.",
    "node.is_ignored_set_it_for_each_node_in": (
        "Compose's `.env` has a setting that must differ between nodes."
    ),
    "node.leadership_transfer_failed_shutting_down_anyway": (
        "A stopping leader found no successor, so an election follows."
    ),
    "node.serving_clients_at_peers_at": "The node has opened its ports.",
    "node.stopped": "A graceful shutdown is complete.",
    "node.stopping": "A graceful shutdown has begun.",
    "node.transferred_leadership_to": "A stopping leader has handed over.",
    "node.under_load_this_node_may_be_killed_or": "The node has less memory or CPU than it needs.",
    "output.dropped_log_lines_stderr_was_full_or_closed": "Log lines were lost because nothing read stderr.",
    "peer_sessions.refuses_this_node": "A peer does not accept this node as a member. The message says why.",
    "process.failed_to_notify_systemd_of": "systemd did not receive a notification of the node's state.",
    "process.the_limit_on_open_files_is_so_each": (
        "The limit on open files is too low for `limits.connections`."
    ),
    "reachability.resolved_the_addresses_of_members": "The DNS names of all members resolve.",
    "reachability.resolved_the_addresses_of_members_waiting_for": (
        "The DNS names of some members do not resolve yet."
    ),
    "read_fitness.this_node_has_caught_up_and_serves_current": "The node is no longer stale.",
    "read_fitness.this_node_is_stale_and_redirects_readers_to": (
        "The node cannot keep up with a leader, so clients read elsewhere."
    ),
    "reflection.grpc_reflection_is_off_until_you_upgrade_protobuf": (
        "The installed protobuf is too old for grpcio-reflection. Only tools such as grpcurl are affected."
    ),
    "refusal_table.unexpected_error_in_a_call": "A call hit a bug. Report it with the traceback.",
    "repairer.copied_from_bytes": "A missing or corrupt file was copied from a peer.",
    "repairer.is_intact": "A file that was missing or corrupt can be served.",
    "repairer.no_peer_has_a_good_copy_retrying_every": (
        "No reachable peer can supply a missing or corrupt file."
    ),
    "repairer.rejecting_the_copy_from_that_peers_log_differs": (
        "A peer's copy of a file does not continue this node's log."
    ),
    "repairer.the_replacement_file_from_is_also_corrupt": "A peer's copy of a file failed verification.",
    "repairs.cannot_repair_a_lost_object_of": "The repair of a lost object of tiered storage failed.",
    "repairs.replaced_a_lost_object_of_with_gap_s": (
        "A lost object was replaced. Records that could not be recovered are now gaps."
    ),
    "replica.became_leader_in_term_at_index": "This node has won an election.",
    "replica.stepped_down_as_leader_of_term": "This node no longer leads. The message says why.",
    "replica.the_clusters_peer_address_for_this_node_now": (
        "The membership and the configuration agree on this node's peer address again."
    ),
    "replica.this_node_is_configured_with_peer_address_but": (
        "The membership has another peer address for this node than its configuration."
    ),
    "request_budget.disconnecting_and_other_requests_are_waiting_for_memory": (
        "A client was disconnected because it held request memory that others need."
    ),
    "response_budget.disconnecting_it_is_not_reading_its_responses": (
        "A client was disconnected because its unread responses held memory."
    ),
    "retention.retention_deleting_segment_s_starting_with": "The node deletes its oldest segments.",
    "retention.retention_no_disk_space_to_record_the_new": (
        "The disk is too full even to record that segments are deleted."
    ),
    "rewriter.cleaner_retrying": "A step of the cleaner failed, and is retried.",
    "rewriter.topic_deleting_archive_files_that_were_never_committed": (
        "The files of an interrupted rewrite are being deleted."
    ),
    "rewriter.topic_its_records_up_to_entry_wrote_bytes": (
        "A topic's older records were compacted or archived."
    ),
    "rewriter.topic_uploaded_file_s_bytes": "Archive files were uploaded to tiered storage.",
    "scrubber.scrub_completed_in_s_corrupt_files": "The node has verified the checksums of its files.",
    "sealer.cannot_seal_segment_will_retry": (
        "The index files of a finished segment could not be written yet."
    ),
    "snapshot.installed_the_snapshot_of_the_entries_before": (
        "A follower has installed this leader's snapshot."
    ),
    "snapshot.installed_the_snapshot_the_log_now_starts_at": "This node has installed the leader's snapshot.",
    "snapshot.new_node_installing_the_leaders_snapshot_of_the": (
        "A new node starts from a snapshot instead of replaying the log."
    ),
    "snapshot.no_peer_retains_the_entries_before_this_log": (
        "The older entries that this node lacks were deleted on its peers."
    ),
    "snapshot.sending_a_snapshot_to_which_lacks_the_entries": (
        "The leader starts to send a snapshot to a new or lagging node."
    ),
    "snapshot.the_leader_has_deleted_the_entries_before_its": (
        "This node lags behind the retained log, so a snapshot replaces its entries."
    ),
    "snapshot.the_snapshot_from_failed_its_checksum_requesting_it": (
        "A snapshot arrived corrupt, and is requested again."
    ),
    "snapshot_loader.recovered_a_snapshot_resuming_at_entry": (
        "A node that had lost its snapshots is active again."
    ),
    "snapshot_loader.this_node_is_waiting_for_a_snapshot_from": (
        "The node has no usable snapshot, and is inactive until a peer sends one."
    ),
    "sockets.closed_a_connection_to_listen": (
        "The Kafka or fast wire port turned a connection away. The message says why."
    ),
    "supervisor.the_background_task_failed_and_is_restarted": (
        "A background task failed unexpectedly. Report it with the traceback."
    ),
    "sweeper.deleted_obsolete_object_version_s_under": (
        "Objects that no topic needs were deleted from the bucket."
    ),
    "sweeper.erased_object_s_under_for": (
        "Objects were erased from the bucket. The message says for what purpose."
    ),
    "syncer.no_disk_space_to_preallocate_the_next_segment": "The disk has no space for another segment.",
    "tiering.groups_will_miss_lost_records_of": (
        "Records that these groups have not read were declared lost."
    ),
    "tiering_monitor.cannot_measure_the_tiered_topics": (
        "The sizes of tiered topics could not be updated because of an unexpected error."
    ),
    "tls.cannot_use_the_changed_tls_files_keeping_the": (
        "The new TLS files are invalid, so the previous ones still apply."
    ),
    "tls.reloaded_the_tls_files_new_connections_use_them": "Changed TLS files have taken effect.",
    "tls.the_certificate_of_node_is_valid_until": (
        "The node has loaded its certificate. This is a warning if it expires soon."
    ),
    "topic_index.key_index_stays_in_memory": "A file of a key index could not be written. The node retries.",
    "topic_index.rebuilding_a_key_index": "A file of a key index is corrupt. Its records are scanned again.",
    "transaction_timer.aborted_the_transaction_of_which_timed_out": (
        "A Kafka transaction was open for longer than its timeout."
    ),
    "transaction_timer.deleted_transactional_id_which_expired": (
        "An unused Kafka transactional id has expired."
    ),
    "transaction_timer.did_not_abort_or_delete_transactional_id": (
        "The timeout or expiry of a transactional id could not be replicated."
    ),
    "transactions.refused_initproducerid_from": (
        "A Kafka producer could not start. The message has the reason."
    ),
    "transfer.term_is_transferring_leadership_to_this_node": "The leader has asked this node to take over.",
    "transfer.transferring_leadership_to_in_term": "This leader hands over to another node.",
    "transport.a_client_connected_to_the_peer_port_from": (
        "A client uses the peer port. Give it the address of the client port."
    ),
    "transport.closing_the_connection_to": (
        "A peer connection is closed because of an error in what it received."
    ),
    "transport.closing_the_connection_to_peer": (
        "This node ends a peer session on purpose. The message says why."
    ),
    "transport.closing_the_connection_to_write_failed": "A peer connection is closed because sending failed.",
    "transport.connection_to_timed_out_after_s": "A peer connection was silent for too long.",
    "transport.connection_with_did_not_close_within_s": "A peer connection did not finish closing in time.",
    "transport.dialled_but_its_certificate_names_node": (
        "Another node than expected responds at a peer's address."
    ),
    "transport.no_connection_to_at": "A peer cannot be reached. The node keeps dialling.",
    "transport.peer_session_with_closed": "A peer is no longer connected.",
    "transport.peer_session_with_opened": "A peer is connected.",
    "transport.refused_a_peer_connection_with": (
        "This node rejected a peer's handshake. The message says why."
    ),
    "transport.too_many_connections_without_a_handshake_closing": (
        "The peer port closed the oldest of too many unidentified connections."
    ),
    "unserved.cannot_serve_kafka_client_at": (
        "A Kafka client needs something that this node does not offer. The message says what."
    ),
    "upgrade.raised_the_feature_level_from_to": "The leader has raised the feature level by itself.",
}
