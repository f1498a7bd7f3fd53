"""Each safety rule in the docstring of raft/__init__.py, and the tests that assert it.

A key is the beginning of a rule. A test is named by its file in this folder and its function, less `test_`.
Transcripts do not count, because they can be renewed.
"""

import re
from pathlib import Path

from quorumlog import raft

RULES = {
    "Guarantees": {
        "An entry acknowledged": [
            "disk_order: an_entry_is_durable_before_it_is_acknowledged_or_committed",
            "scenarios: a_slow_disk_of_the_leader_or_of_both_followers_holds_the_answer",
            "scenarios: power_loss_of_all_nodes_keeps_acknowledged_entries",
            "scenarios: truncation_at_or_below_the_commit_index_is_a_bug",
        ],
        "No node applies": [
            "scenarios: a_deposed_leader_does_not_apply_its_own_tail",
            "scenarios: an_entry_of_an_older_term_is_not_committed_by_counting",
        ],
        "A command has exactly one outcome": [
            "proposals: a_command_that_was_never_proposed_times_out_as_not_applied",
            "proposals: a_command_that_was_proposed_times_out_as_unknown_and_only_once",
            "proposals: an_entry_that_was_replaced_was_surely_not_applied",
            "scenarios: an_index_that_comes_again_answers_its_own_callers",
        ],
        "A node never votes twice": [
            "scenarios: the_second_candidate_of_a_term_gets_no_vote",
            "confirmations: an_old_image_is_refused_and_stays_so_without_the_peers_that_know",
            "membership: a_node_that_was_wiped_before_it_was_bound_does_not_vote",
        ],
        "The event loop never waits": [
            "slow_disks: an_fsync_on_the_loop_of_a_serving_node_is_rejected",
            "slow_disks: rolls_cause_no_election",
        ],
        "No election replaces": [
            "leadership: one_sided_links_do_not_change_the_leader",
            "leadership: a_request_without_need_is_ignored_while_the_leader_is_heard",
            "leadership: a_node_that_was_cut_off_comes_back_in_the_term_it_left",
        ],
    },
    "Where each rule is": {
        "term check": [
            "scenarios: an_ack_of_an_older_term_is_not_counted",
            "scenarios: an_append_of_an_older_term_is_answered_with_the_newer_one",
        ],
        "elect": [
            "scenarios: a_vote_that_arrives_twice_counts_once",
            "scenarios: a_request_of_a_log_that_is_behind_is_not_granted",
            "planted: a_node_would_not_vote_for_a_log_that_lacks_its_entries",
        ],
        "propose": [
            "fast_path: concurrent_commands_keep_their_order_and_share_entries",
            "proposals: each_command_gets_its_own_result",
        ],
        "replicate": [
            "scenarios: entries_are_the_same_bytes_and_segments_begin_at_the_same_entries",
            "scenarios: a_diverged_follower_is_found_in_a_few_probes",
            "fast_path: a_follower_that_lacks_an_entry_takes_no_later_one",
        ],
        "log matching and truncation": [
            "log_matching: the_check_follows_the_raft_paper",
            "scenarios: a_late_heartbeat_does_not_take_back_acknowledged_entries",
        ],
        "commit, in the current term only": [
            "scenarios: an_entry_of_an_older_term_is_not_committed_by_counting"
        ],
        "a follower's commit index": ["scenarios: a_deposed_leader_does_not_apply_its_own_tail"],
        "apply": ["scenarios: every_node_applies_each_committed_entry_once_and_in_order"],
        "majorities": [
            "quorum: a_node_counts_once_and_only_if_it_is_a_voter",
            "quorum: the_value_that_a_majority_has_reached",
            "scenarios: a_minority_acknowledges_nothing",
        ],
        "fsync before acknowledging": [
            "fast_path: nothing_is_committed_before_the_leader_and_a_follower_have_synced",
            "fast_path: a_sync_acknowledges_only_the_entries_that_it_covers",
            "scenarios: a_vote_is_not_given_twice_over_a_restart",
        ],
        "one ordered worker": ["slow_disks: commands_keep_their_order_across_a_roll"],
        "membership changes": [
            "membership: one_change_at_a_time",
            "membership: no_change_before_the_leaders_first_entry_is_committed",
            "membership: no_automatic_change_before_the_leaders_first_entry_is_committed",
            "membership: a_change_that_no_majority_sees_is_rolled_back_with_its_entry",
        ],
        "snapshots": [
            "snapshots: a_follower_behind_the_start_installs_the_state_and_catches_up",
            "snapshots: a_state_of_entries_that_are_held_but_not_known_as_committed_replaces_nothing",
        ],
        "linearizable reads": [
            "leadership: a_leader_that_is_cut_off_confirms_nothing",
            "leadership: answers_to_earlier_messages_prove_nothing",
            "leadership: a_read_never_joins_a_confirmation_in_flight",
            "leadership: a_new_leader_confirms_no_read_until_its_no_op_commits",
        ],
        "leadership transfer": [
            "leadership: the_target_leads_and_nothing_is_lost",
            "leadership: only_the_leader_can_make_a_node_stand",
        ],
    },
    "The order of disk operations": {
        "vote": ["disk_order: term_and_vote_are_durable_before_a_message_mentions_them"],
        "append": ["disk_order: a_term_is_durable_before_its_first_entry_is_written"],
        "acknowledge": ["disk_order: an_entry_is_durable_before_it_is_acknowledged_or_committed"],
        "commit": ["scenarios: a_restart_begins_at_what_the_state_covers"],
        "apply": ["disk_order: entries_are_durable_before_the_offset_index_and_snapshot_that_contain_them"],
        "install": ["disk_order: an_install_makes_the_files_durable_then_the_manifest_and_then_replies"],
        "stale": ["disk_order: a_stale_directory_is_durably_marked_before_the_process_exits"],
    },
}


def test_each_rule_has_tests_that_exist():
    _, *sections = re.split(r"^(.+)\n-{4,}$", raft.__doc__, flags=re.MULTILINE)
    texts = dict(zip(sections[::2], sections[1::2], strict=True))
    for heading, rows in RULES.items():
        (text,) = (text for title, text in texts.items() if title.startswith(heading))
        rules = re.findall(r"^(?:- | {4})(\S.*)", text, flags=re.MULTILINE)
        assert [next(filter(rule.startswith, rows), rule) for rule in rules] == list(rows)
        for rule, tests in rows.items():
            assert tests, rule
            for file, name in (test.split(": ") for test in tests):
                assert file != "transcripts"
                assert f"def test_{name}(" in Path(__file__).with_name(f"test_{file}.py").read_text(), name
