"""What the README and the guides promise, and the tests with which the gate checks it.

The gate runs every test that is listed here. Unlike in data_guards.py, no `reason` excuses one: tiers.py
refuses a marker that takes it out of the gate, and tests/unit/project/test_ci.py fails if an entry matches no
test, or if no step of the gate runs it.
"""

from collections import defaultdict

# Each entry is a file in tests/, a test, or a case of a test. One that ends in `*` is a prefix.
USER_PROMISES = {
    # The steps `run` and `test` are the README's first two commands.
    "The commands and examples of the README and the quickstart work on processes.": (
        "system/docs/test_pages.py::test_a_page_does_what_it_says[README.md]",
        "system/docs/test_quickstart.py::test_the_quickstart_does_what_it_says",
    ),
    "The commands and examples of the README work on compose.": (
        "cluster/compose/test_compose_commands.py::test_the_readme_*",
    ),
    "The compose guide's TLS recipe works.": (
        "cluster/compose/test_compose_tls.py::test_the_recipe_ends_in_a_failover_with_a_token",
    ),
    "The examples in docs/use that need no other server work.": (
        "system/docs/test_pages.py::test_a_page_does_what_it_says[docs/use/*",
        "system/docs/test_pages.py::test_the_http_page_does_what_it_says",
        "system/docs/test_frameworks.py",
        "system/docs/test_idempotency.py",
        "system/browser/test_key_relay.py::test_the_page_shows_each_record_once_through_the_death_of_the_leader",
        "system/browser/test_key_relay.py::test_another_user_is_refused",
        "system/browser/test_key_relay.py::test_no_request_widens_the_read",
        "cluster/compose/test_compose.py::test_the_how_to_passes_on_an_existing_project_and_leaves_it_healed",
        "system/docs/test_unknown_outcome.py::test_the_pages_function_stores_the_record_once",
    ),
    # The examples of docs/use/test.md use each fixture, too.
    "The public pytest fixtures work.": ("cluster/testing/test_plugin.py",),
    "A client that was created before a fork works in a server's workers.": (
        "cluster/testing/test_forking_servers.py::test_workers_write_through_a_failover[sync]",
    ),
    "Faults between clients and nodes lose no record and store none twice.": (
        "cluster/chaos/test_chaos.py::test_a_short_round_on_processes_breaks_no_promise[clients]",
    ),
    "A caller without a grant, or with an expired or revoked credential, is refused.": (
        "cluster/kafka/test_permissions.py",
        "cluster/kafka/test_sasl_plaintext.py",
        "cluster/kafka/test_security.py::test_a_certificate_identifies_a_client_and_none_is_nobody",
        "cluster/kafka/test_security.py::test_a_group_reveals_no_topic_without_a_grant",
        "cluster/kafka/test_security.py::test_a_lag_monitor_needs_only_describe",
        "cluster/kafka/test_security.py::test_a_revoked_grant_*",
        "cluster/kafka/test_security.py::test_a_token_is_a_password",
        "cluster/kafka/test_security.py::test_a_wrong_password_*",
        "cluster/kafka/test_security.py::test_grants_cover_topics_groups_and_admin_calls",
        "cluster/nodes/test_proxies.py::test_a_node_with_tls_refuses_a_client_with_only_the_ca",
        "cluster/nodes/test_users.py",
        "cluster/records/test_features.py::test_grants_apply_to_each_topic_and_to_open_streams",
        "cluster/testing/test_options.py::test_an_own_client_needs_the_tls_files",
        "cluster/testing/test_options.py::test_the_relay_does_not_lend_a_nodes_certificate_to_a_client",
        "system/abuse/test_client_port.py::test_roles_hold_from_end_to_end",
        "system/abuse/test_client_port.py::test_the_command_speaks_tls_and_says_when_it_is_not_believed",
        "system/abuse/test_client_port.py::test_who_has_no_valid_certificate_of_the_cluster_is_refused",
        "system/abuse/test_peer_port.py::test_a_member_cannot_speak_under_another_name",
        "system/abuse/test_peer_port.py::test_only_a_nodes_certificate_gets_past_the_handshake",
        "system/kubernetes/test_manifests.py::test_only_labelled_pods_are_admitted_*",
        "system/kubernetes/test_manifests.py::test_the_chart_makes_the_user_choose_tls_or_plaintext",
        "unit/machine/test_kafka_transactions.py::test_another_client_takes_over_a_transactional_id_*",
        "unit/machine/test_transactions.py::test_a_name_belongs_to_the_identity_that_opened_it",
        "unit/node/test_access.py",
        "unit/node/test_access_in_log.py",
        "unit/node/test_audit.py",
        "unit/node/test_authorities.py",
        "unit/node/test_describe_role.py",
        "unit/node/test_exposure.py",
        "unit/node/test_fast_path.py::test_a_revoked_grant_stops_the_fast_paths_of_writers_and_readers",
        "unit/node/test_fast_path.py::test_grants_are_known_although_a_follower_defers_applying_again",
        "unit/node/test_fetch_stream.py::test_a_withdrawn_grant_fails_only_its_topic",
        "unit/node/test_grants.py",
        "unit/node/test_http.py::test_a_certificate_of_another_authority_gets_no_connection",
        "unit/node/test_http.py::test_a_client_is_shown_the_topics_that_it_is_granted",
        "unit/node/test_http.py::test_a_node_s_certificate_shows_no_topics",
        "unit/node/test_http.py::test_records_are_shown_to_those_who_may_consume",
        "unit/node/test_http.py::test_with_tls_probes_need_no_certificate_and_learn_nothing_of_topics",
        "unit/node/test_http_access.py",
        "unit/node/test_http_api_access.py",
        "unit/node/test_pattern_subscriptions.py",
        "unit/node/test_pipeline.py::test_each_call_has_the_permissions_of_its_own_client",
        "unit/node/test_pipeline.py::test_no_call_runs_after_the_follower_s_certificate_has_expired",
        "unit/node/test_pipeline.py::test_only_a_current_member_may_use_the_stream",
        "unit/node/test_queue_access.py",
        "unit/node/test_read_grants.py",
        "unit/node/test_read_rules.py",
        "unit/node/test_tls.py",
        "unit/node/test_users.py",
        "unit/node/test_wire.py::test_a_client_goes_over_it_with_tls",
        "unit/node/test_wire.py::test_each_role_may_call_what_the_matrix_says",
        "unit/raft/test_transport_tls.py",
    ),
    # These guard data too, but the other tests of their files do not.
    "A failover, a restore or a signal loses and skips no record.": (
        "cluster/kafka/test_epochs.py::test_after_each_restore_the_epoch_is_higher_*",
        "cluster/kafka/test_epochs.py::test_an_epoch_can_end_inside_a_merged_batch",
        "cluster/records/test_read_by_offset.py::test_appends_and_reads_fail_over",
        *(
            "cluster/records/test_stream_failover.py"
            f"::test_a_change_of_the_leader_does_not_end_a_stream_with_a_producer[{case}]"
            for case in ("kill-False", "pause-True", "isolate-True")
        ),
        "cluster/records/test_stream_model.py::test_a_stream_equals_its_requests_one_at_a_time",
        *(
            f"unit/client/test_stopping.py::test_a_signal_in_the_middle_of_two_jobs[{case}]"
            for case in ("sync-plain-Ctrl-C", "sync-coroutine-twice", "async-plain-twice")
        ),
    ),
}

# The entries by the path of their file in the repository, each with its promise.
BY_FILE = defaultdict(dict)
for promise, entries in USER_PROMISES.items():
    for entry in entries:
        BY_FILE[f"tests/{entry.partition('::')[0]}"][entry] = promise


def covers(entry, test_id):
    """Return whether an entry names the test with this id of pytest."""
    name = test_id.removeprefix("tests/")
    if entry.endswith("*"):
        return name.startswith(entry[:-1])
    return name == entry or name.startswith((f"{entry}::", f"{entry}["))


def promise_of(test_id):
    """Return the promise that a test checks, or None."""
    entries = BY_FILE.get(test_id.partition("::")[0], {})
    return next((promise for entry, promise in entries.items() if covers(entry, test_id)), None)
