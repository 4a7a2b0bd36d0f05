"""The C tests find bugs that are planted for them (csrc/base/plant.h)."""

import os
import subprocess

import pytest

import support

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("plant", "program", "test"),
    [
        # These rules concern only commands.
        ("STORE_ALL_PAGES", "test_trees", "a_change_reads_and_stores_one_path"),
        ("RENAME_ROOT_ONLY", "test_trees", "commands_do_to_trees_what_they_do_to_flat_values"),
        ("SCAN_BY_PLACE", "test_trees", "a_scan_misses_no_item_that_stays"),
        ("CUT_TOO_EARLY", "test_trees", "nothing_is_cut_below_level_3"),
        # In campaigns, nearly all pages are in memory.
        ("BELIEVE_PARTIAL_RUN", "test_tree_runs", "a_run_that_lacks_pages_has_no_effect"),
        ("DRAW_AGAIN", "test_tree_runs", "each_run_has_the_same_time_and_random_numbers"),
        ("EMPTY_IF_GONE", "test_tree_runs", "a_reader_begins_again_if_a_page_is_gone"),
        ("HIDE_STAGED", "test_tree_runs", "a_lock_keeps_the_pages_of_both_roots"),
        ("COMMIT_UNSTAGED", "test_tree_runs", "a_transaction_commits_only_after_its_stages"),
        # Campaigns take snapshots only on request.
        ("SHOW_NEW_KEY", "test_snapshots", "a_snapshot_shows_its_moment"),
        ("NO_HOLD", "test_snapshots", "no_write_is_confirmed_while_nodes_hold"),
        ("COUNT_LATE_CUT", "test_snapshots", "a_node_that_answers_late_is_no_witness"),
        ("KEEP_LAPSED_CUT", "test_snapshots", "a_node_whose_hold_has_lapsed_is_no_witness"),
        ("SWEEP_PINNED_PAGE", "test_snapshots", "the_pages_of_a_deleted_collection_stay"),
        ("PIN_FOR_EVER", "test_snapshots", "a_snapshot_ends_without_renewals"),
        ("KEEP_OVER_MAP", "test_snapshots", "a_snapshot_ends_with_a_new_map"),
        (
            "WITNESS_OUT_OF_SYNC",
            "test_snapshots",
            "a_witness_that_has_lost_its_disk_does_not_count",
        ),
        ("READ_ONE_WITNESS", "test_snapshots", "a_write_that_one_witness_has_counts"),
        ("SKIP_LACKING_KEY", "test_snapshots", "a_write_that_one_witness_has_counts"),
        ("EXPIRE_BY_NOW", "test_snapshots", "keys_expire_by_the_time_of_the_snapshot"),
        ("IGNORE_LONE_COMMIT", "test_snapshots", "transfers_are_whole_in_any_order_of_messages"),
        ("GUESS_DECISION", "test_snapshots", "transfers_are_whole_in_any_order_of_messages"),
        ("REPLAY_COMMIT", "test_snapshots", "a_commit_changes_only_the_keys_that_have_its_lock"),
        ("SWEEP_CUT", "test_cuts", "cuts_outlast_writes_merges_and_the_horizon"),
        ("REMOVE_PINNED", "test_cuts", "cuts_outlast_writes_merges_and_the_horizon"),
        ("SEARCH_LIVE_ONLY", "test_cuts", "a_search_finds_the_keys_that_only_a_cut_has"),
        ("BUSY_WHEN_PINNED", "test_cuts", "pinned_segments_hold_no_write_up"),
        ("PIN_WHEN_FULL", "test_cuts", "a_cut_gives_way_before_the_disk_is_full"),
        ("PIN_ANY_MEMORY", "test_cuts", "a_cut_takes_at_most_an_eighth_of_the_index"),
        # No campaign recovers a cluster.
        ("RECOVER_HALF", "test_change", "recoveries_work_at_any_moment_of_a_change"),
        # In campaigns, only dead nodes are declared lost.
        ("SKIP_FENCE", "test_moving_writes", "a_member_that_was_declared_lost_cannot_write"),
        # Campaigns check the ends of keys by wrong clocks only while no node fails.
        ("KEEP_WRONG_CLOCK", "test_expiry", "a_wrong_clock_locks_nobody_out"),
        ("IGNORE_VERDICT", "test_expiry", "the_known_clock_of_two_counts"),
        ("TRUST_NEW_CLOCK", "test_expiry", "a_corrected_time_outweighs_a_new_clock"),
        ("COUNT_DEAD_CLOCKS", "test_expiry", "a_dead_clock_does_not_divide_two_nodes"),
        ("COUNT_DEAD_CLOCKS", "test_expiry", "dead_clocks_do_not_outvote_the_last_node"),
        ("KEEP_REMOVED_CLOCK", "test_only_member", "a_slow_clock_that_has_left_does_not_count"),
        ("IGNORE_RECORDS", "test_only_member", "a_slow_clock_that_joins_does_not_count"),
        ("TRUST_OWN_CLOCK", "test_expiry", "a_node_that_is_alone_ends_no_key"),
        ("TRUST_SLOW_CLOCK", "test_expiry", "a_node_that_is_alone_ends_no_key"),
        ("WRITE_BY_OWN_CLOCK", "test_expiry", "a_node_that_is_alone_outranks_no_later_write"),
        ("WRITE_BY_OWN_CLOCK", "test_expiry", "an_only_replica_issues_no_version_by_a_guess"),
        ("IGNORE_RECORDS", "test_expiry", "two_clocks_lose_against_no_earlier_write"),
        ("IGNORE_RECORDS", "test_expiry", "a_clock_before_a_record_is_wrong"),
        ("TRUST_FAR_CLOCK", "test_expiry", "a_clock_that_is_a_little_slow_justifies_no_fast_one"),
        ("WAIT_FOR_SLOW_CLOCK", "test_expiry", "an_old_lock_does_not_wait_for_a_slow_clock"),
        ("NO_COUNTDOWN", "test_expiry", "a_lock_by_one_of_two_clocks_ends_on_time"),
        ("DELETE_ANY_END", "test_expiry", "a_countdown_spares_a_key_with_another_end"),
        ("FOLLOW_JUMP", "test_expiry", "a_jump_counts_only_when_peers_confirm_it"),
        ("READ_WHEN_WOKEN", "test_change", "a_lost_node_that_was_paused_answers_no_read"),
        ("TRUST_MISSING", "test_own_writes", "a_replica_doubts_its_own_copy"),
        ("TRUST_MISSING", "test_own_writes", "a_node_doubts_the_missing_replica"),
        ("TRUST_WOKEN", "test_own_writes", "a_node_doubts_its_copies_after_a_pause"),
        ("END_BY_EARLIER", "test_expiry", "no_key_ends_early_by_one_of_two_clocks"),
        # The keys of campaigns are not renewed.
        ("JUDGE_LATE", "test_slow_readers", "a_slow_get_finds_a_renewed_key"),
        ("JUDGE_LATE", "test_slow_readers", "a_slow_round_finds_a_renewed_key"),
        ("JUDGE_LATE", "test_slow_readers", "a_slow_listing_has_the_keys_that_lived_when_it_began"),
        # In campaigns, a watch rarely meets the lock of a transaction that deletes its key.
        (
            "WATCH_PAST_LOCK",
            "test_transactions",
            "a_watch_notices_a_set_and_a_deletion_behind_a_lock",
        ),
        # In campaigns, a lock excuses a failed watch.
        (
            "LOCK_UNCHANGED",
            "test_transactions",
            "commands_that_change_nothing_leave_their_keys_untouched",
        ),
        # In campaigns, a record may be unreadable for a minute in any case.
        ("RETURN_DAMAGED", "test_catalogs", "a_damaged_record_does_not_return"),
        # In campaigns, the operator declares only dead nodes lost, and only at feature level 2.
        ("LOSE_RUNNING", "test_deaths", "a_running_member_is_not_given_up"),
        ("LOSE_AT_ANY_LEVEL", "test_deaths", "below_level_2_no_member_is_given_up"),
        # In campaigns, the cluster exists before the upgrade begins.
        ("FOUND_ABOVE_PROMISE", "test_features", "a_new_cluster_begins_at_the_lowest_promise"),
        ("MEET_ENDS_PROMISE", "test_features", "a_promise_outlasts_news_of_a_lower_level"),
        # In campaigns, no value comes near the limit of its size.
        ("KEEP_HALF_CHANGE", "test_value", "a_value_cannot_grow_beyond_the_limit"),
        ("KEEP_EMPTY", "test_value", "an_empty_collection_is_absent"),
        # Campaigns have no streams.
        (
            "WAIT_FROM_NOW",
            "test_session_waiting",
            "an_entry_between_the_read_and_the_wait_is_found",
        ),
        # Most of these need a fault at one moment of a lease.
        (
            "COORDINATE_WHEN_NEW",
            "test_rare_cases",
            "a_new_replica_confirms_no_write_behind_a_lease",
        ),
        ("CONFIRM_IN_LEASE", "test_leases", "writes_wait_once_for_a_holder_that_is_cut_off"),
        ("DECIDE_IN_LEASE", "test_leases", "conditional_writes_wait_for_a_holder"),
        ("KEEP_TERM", "test_leases", "a_new_lease_does_not_cover_a_missed_write"),
        ("LEASE_WITHOUT_DIGEST", "test_leases", "a_new_lease_does_not_cover_a_missed_write"),
        ("FORGET_GRANTS", "test_leases", "a_grantor_that_restarts_keeps_its_promise"),
        ("LEASE_TO_SLOW", "test_leases", "a_slow_holder_rarely_delays_writes"),
        ("TAKE_EARLY_DIGEST", "test_leases", "a_digest_from_an_earlier_term_does_not_count"),
        ("LEASE_FROM_ANSWER", "test_leases", "a_late_grant_does_not_count"),
        ("TAKE_REVOKED", "test_leases", "a_grant_that_was_revoked_does_not_count"),
        ("LEASE_AFTER_LOSS", "test_leases", "a_holder_that_has_lost_a_record_asks_the_others"),
        ("LEASE_WHEN_FULL", "test_leases", "a_holder_knows_what_its_store_has_refused"),
        ("LEASE_WHILE_LEAVING", "test_leases", "a_holder_that_leaves_gives_its_leases_back"),
        ("LEASE_IN_SLEEP", "test_leases", "a_machine_that_was_suspended_has_no_leases"),
        ("LEASE_AT_ANY_LEVEL", "test_leases", "level_1_has_no_leases"),
        # Campaigns accept a watch that fails without a reason.
        (
            "LOCK_WATCHED_FIRST",
            "test_watched_keys",
            "a_watched_key_is_untouched_until_the_others_are_locked",
        ),
        # Pages: most of these need a fault at one moment of a walk or a sweep.
        ("KEEP_TORN_ROOT", "test_store_pages", "roots_are_whole_after_any_crash"),
        ("MERGE_DROPS_MARK", "test_store_pages", "roots_are_whole_after_any_crash"),
        ("SWEEP_UNSYNCED", "test_store_pages", "swept_pages_stay_until_their_successor_is_durable"),
        ("RETURN_EXPIRED_ROOT", "test_store_pages", "a_forgotten_root_does_not_return"),
        ("MARK_REFUSED", "test_store_pages", "a_root_needs_its_base_or_marks"),
        ("MARK_AT_START", "test_store_pages", "a_root_needs_its_base_or_marks"),
        ("TRUST_PRESENT", "test_store_pages", "a_root_needs_its_base_or_marks"),
        ("PAGES_IN_DIGEST", "test_store_pages", "a_root_needs_its_base_or_marks"),
        ("TRUST_NAMED", "test_store_pages", "pages_that_went_ahead_must_have_arrived"),
        ("KEEP_MARKS", "test_store_pages", "a_damaged_page_is_a_hole"),
        ("BUILD_ON_HOLE", "test_store_pages", "a_damaged_page_is_a_hole"),
        ("REUSE_IDS", "test_pages", "no_id_is_used_twice"),
        ("IGNORE_BASE", "test_pages", "a_replica_without_the_base_fetches_first"),
        ("TAKE_WITHOUT_BASE", "test_pages", "an_offer_needs_exactly_the_base"),
        ("SEND_TO_FEW", "test_pages", "a_round_waits_until_a_majority_has_its_base"),
        ("TAKE_ROOT_ALONE", "test_pages", "a_replica_that_was_away_fetches_only_what_it_lacks"),
        ("READ_IN_WALK", "test_pages", "a_replica_that_walks_is_behind"),
        ("VOTE_AT_ARRIVAL", "test_pages", "a_promise_during_a_walk_voids_the_vote"),
        ("JUDGE_AT_ARRIVAL", "test_pages", "a_time_that_closes_during_a_walk_refuses_the_root"),
        ("OMIT_PREVIOUS", "test_pages", "a_round_whose_pages_go_ahead_names_its_base"),
        ("LEAVE_NEW_UNMARKED", "test_pages", "sweeps_free_only_dead_pages"),
        ("WALK_NEWEST", "test_pages", "sweeps_free_only_dead_pages"),
        ("KEEP_ORPHANS", "test_pages", "the_pages_of_a_deleted_key_go"),
        ("KEEP_EXPIRED_PAGES", "test_pages", "the_pages_of_an_expired_key_go"),
        ("SYNC_WITH_HOLE", "test_pages", "a_damaged_page_is_fetched_again"),
        ("NEVER_GIVE_UP", "test_pages", "a_root_whose_page_nobody_has_is_given_up"),
        # Campaigns publish nothing.
        ("PUBLISH_AGAIN", "test_broadcast", "a_broken_link_repeats_nothing"),
        ("COUNT_NO_LOSS", "test_broadcast", "a_loss_closes_before_the_next_publication"),
        ("COUNT_NO_LOSS", "test_broadcast_faults", "subscribers_get_everything_or_are_closed"),
        ("DELIVER_OVERTAKEN", "test_broadcast", "an_overtaken_publication_is_ignored"),
        ("NEVER_POLL", "test_broadcast", "the_last_loss_is_noticed"),
        ("TRUST_NEW_RUN", "test_broadcast", "a_crash_hides_no_loss"),
        ("TRUST_GONE_MEMBER", "test_broadcast_faults", "a_member_that_has_gone_hides_no_loss"),
        ("SAY_NO_FAREWELL", "test_broadcast", "planned_restarts_close_nobody"),
        ("FAREWELL_EARLY", "test_broadcast", "a_stop_hides_no_loss"),
        ("TRUST_ANY_SUCCESSOR", "test_broadcast", "a_run_that_nobody_met_hides_no_loss"),
        ("LISTEN_AT_ONCE", "test_broadcast", "earlier_losses_close_nobody"),
        # Campaigns have few keys, and list them only at their end.
        ("MISS_WAITING_LIST", "test_search", "keys_are_found_at_every_stage"),
        ("MISS_RECENT_KEYS", "test_search", "keys_are_found_at_every_stage"),
        ("MISS_NEW_KEY", "test_search", "keys_are_found_at_every_stage"),
        ("SKIP_FIRST_BLOCK", "test_search", "keys_are_found_at_every_stage"),
        ("IGNORE_UNLISTED", "test_search", "no_key_is_hidden"),
        ("IGNORE_MISSING_LIST", "test_search", "old_records_get_lists"),
        ("IGNORE_DAMAGED_LIST", "test_search", "a_damaged_list_is_replaced"),
        ("LIST_HALF_A_RUN", "test_search", "a_run_from_before_the_promise_gets_a_list"),
        ("LIST_AROUND_DAMAGE", "test_search", "a_damaged_record_is_not_left_out"),
        # Campaigns seldom stop a transaction at the one step where these show.
        ("SKIP_CHECK", "test_transactions", "a_lock_that_was_replaced_fails_the_check"),
        ("CHECK_EARLY", "test_transactions", "a_lock_that_was_replaced_fails_the_check"),
        ("CHECK_ONLY_LOCKS", "test_transactions", "a_key_that_was_only_read_is_checked"),
        ("DECIDE_IN_KEY", "test_transactions", "a_write_over_one_lock_leaves_the_commit"),
        ("READ_THROUGH", "test_transactions", "a_get_ends_the_attempt_of_a_dead_coordinator"),
        ("UNLOCK_BLINDLY", "test_transactions", "an_unlock_leaves_a_later_write"),
        ("ABORT_BY_READ", "test_transactions", "a_commit_fails_after_an_abort"),
        ("NO_FENCE", "test_transactions", "a_commit_fails_after_its_abort_was_forgotten"),
        ("END_DECISION_EARLY", "test_transactions", "a_commit_stays_while_a_key_is_locked"),
        ("FINISH_EARLY", "test_transactions", "a_commit_stays_while_a_key_is_locked"),
        ("BELIEVE_LATE_ABORT", "test_transactions", "a_forgotten_commit_is_no_abort"),
        ("UNDO_UNKNOWN", "test_transactions", "a_coordinator_in_doubt_asks_the_decision"),
        ("LOCK_WITH_END", "test_transactions", "a_value_expires_but_its_lock_does_not"),
        ("UNLOCK_EXPIRED", "test_transactions", "a_value_expires_but_its_lock_does_not"),
        ("KEEP_LEFTOVERS", "test_transactions", "locks_end_although_nobody_waits"),
        ("NEVER_YIELD", "test_transactions", "opposite_attempts_do_not_wait_for_each_other"),
        ("FAVOUR_FAST", "test_transactions", "a_slow_client_gets_its_turn"),
        ("IGNORE_RECEIPT", "test_transactions", "an_id_counts_once_for_each_user"),
        ("SHARE_TIME", "test_given_time", "each_script_has_its_own_time"),
        ("STOP_AT_FIRST_KEY", "test_many_keys", "independent_keys_share_a_run"),
        ("BELIEVE_ABSENT", "test_many_keys", "keys_of_other_nodes_are_read"),
        ("LOCK_ALL_AT_ONCE", "test_many_keys", "a_large_attempt_has_few_steps_in_flight"),
        ("PUBLISH_IN_RUN", "test_scripts_publish", "only_the_run_that_commits_publishes"),
        ("PUBLISH_AT_COORDINATOR", "test_scripts_publish", "a_coordinator_may_die_at_any_step"),
        ("SWEEP_STAGED", "test_tree_runs", "the_pages_of_a_stage_outlast_sweeps"),
        ("ABORT_LARGE", "test_many_keys", "a_large_attempt_may_take_three_seconds"),
        ("UNLOCK_TO_OLD", "test_many_keys", "staged_values_outlive_their_coordinator"),
        ("FINISH_UNNAMED", "test_many_keys", "staged_values_outlive_their_coordinator"),
        # These rules concern only the cost, or need messages in one particular order.
        ("HOME_BY_RING", "test_meeting", "a_transaction_finds_all_its_keys_at_one_home"),
        ("TWO_HOMES", "test_meeting", "a_broken_link_leaves_one_coordinator"),
        ("STAY_BLIND", "test_meeting", "a_broken_link_leaves_one_coordinator"),
        ("UNFIT_HOME", "test_meeting", "a_home_whose_disk_hangs_delays_nothing"),
        ("AWAIT_SUSPECT", "test_meeting", "a_home_that_hangs_is_awaited_once"),
        ("MEET_APART", "test_meeting", "transactions_that_share_hot_keys_meet_at_one_node"),
        ("STARVE_WAITER", "test_meeting", "a_busy_coordinator_lets_others_have_the_key"),
        ("MEET_AT_JOB", "test_meeting", "the_jobs_of_a_queue_meet_at_one_node"),
        (
            "CONCLUDE_ON_TIMER",
            "test_meeting",
            "a_read_asks_the_third_replica_if_the_second_is_slow",
        ),
        ("NO_OWN_PROMISE", "test_offers", "a_coordinator_declines_an_earlier_offer"),
        ("VOTE_LATE", "test_offers", "a_coordinator_that_takes_a_later_offer_has_no_vote"),
        (
            "BELIEVE_ANY_RECEIPT",
            "test_offers",
            "a_coordinator_that_takes_a_later_offer_has_no_vote",
        ),
        ("IGNORE_PREVIOUS", "test_offers", "an_offer_on_an_old_record_leaves_no_trace"),
        ("OWN_STORE_FIRST", "test_offers", "an_offer_on_an_old_record_leaves_no_trace"),
        ("WITHDRAW_OFFER", "test_offers", "one_refusal_does_not_withdraw_an_offer"),
        ("COUNT_FORMER_RUN", "test_offers", "the_vote_of_a_lost_disk_is_void"),
        ("VOTE_WITHOUT_OWN", "test_offers", "no_vote_counts_without_the_own_store"),
        ("OFFER_OUT_OF_SYNC", "test_offers", "a_replica_with_a_new_disk_declines"),
        ("OFFER_UNCOVERED", "test_offers", "a_receiver_keeps_its_promise_through_a_power_cut"),
        ("COUNT_UNSYNCED", "test_offers", "an_answer_needs_two_disks"),
        ("OFFER_WHILE_MOVING", "test_offers", "a_key_that_moves_gets_no_offer"),
        ("RUN_PAST_FENCE", "test_doubts", "a_paused_coordinator_runs_nothing_twice"),
        ("SEAL_EARLY", "test_doubts", "a_paused_coordinator_runs_nothing_twice"),
        ("GAP_IS_NO", "test_doubts", "an_ordinary_write_hides_the_outcome"),
        ("GAP_IS_NO", "test_doubts", "a_forgotten_deletion_hides_the_outcome"),
        ("SEAL_BY_READ", "test_doubts", "an_update_that_was_not_applied_never_wins"),
        ("SEAL_IN_LEASE", "test_doubts", "a_traced_answer_waits_for_leases"),
        ("COMMIT_UNNOTICED", "test_notices", "nothing_commits_without_a_notice"),
        ("CONFIRM_NOTICE_LATE", "test_notices", "a_notice_after_the_repetition_is_not_confirmed"),
        (
            "DECIDE_BY_READ",
            "test_notices",
            "a_paused_coordinator_cannot_commit_after_the_repetition",
        ),
        ("BELIEVE_ANY_COMMIT", "test_notices", "a_dropped_member_is_no_part_of_the_commit"),
        ("NOTICE_DIRECTLY", "test_notices", "a_notice_passes_a_broken_link"),
        ("FEW_LOCKS", "test_attempts", "small_keys_are_locked_at_once"),
        ("BLOCK_LINE", "test_attempts", "a_locked_key_does_not_delay_other_keys"),
        ("TRUST_GUESS", "test_attempts", "a_guess_is_no_read"),
        ("SKIP_OWN_CHECK", "test_attempts", "both_sides_check_the_keys_of_a_commit"),
        ("SKIP_PEER_CHECK", "test_attempts", "both_sides_check_the_keys_of_a_commit"),
        ("FOLD_ONLY_LOCKS", "test_attempts", "both_sides_check_the_keys_of_a_commit"),
        # Campaigns have no sockets, and do not check the order within a pipeline.
        ("CUT_PIPELINE", "test_plain", "a_stop_serves_a_pipeline_and_then_refuses_its_rest"),
        ("CUT_PIPELINE", "test_session_order", "a_stop_answers_a_pop_that_follows_a_write"),
        ("WAIT_PER_COMMAND", "test_plain", "a_pipeline_waits_once_for_a_restart"),
        ("PASS_REFUSED", "test_plain", "a_pipeline_waits_once_for_a_restart"),
        ("OVERTAKE_WRITE", "test_session_order", "no_job_is_announced_before_it_exists"),
        # In campaigns, an index is full only briefly, and no key stays hot.
        ("STARVE_FULL_INDEX", "test_full_index", "an_index_that_has_missed_keys_gets_free"),
        ("SPARSE_IS_FULL", "test_full_index", "an_index_that_has_missed_keys_gets_free"),
        ("ENDLESS_RESERVE", "test_full_index", "a_much_smaller_index_stays_small"),
        ("ENDLESS_RESERVE", "test_full_index", "changes_of_missed_keys_do_not_fill_the_memory"),
        ("REFUSE_DECISION", "test_full_index", "transactions_use_the_reserve_and_get_it_back"),
        ("KEEP_FEW_EXPIRED", "test_full_index", "transactions_use_the_reserve_and_get_it_back"),
        ("CHASE_HOT_KEY", "test_hot_keys", "repairs_rest_although_keys_are_hot"),
        ("CHASE_HOT_KEY", "test_hot_keys", "deletions_are_forgotten_although_keys_are_hot"),
        ("FORGET_FRESH", "test_hot_keys", "a_fresh_record_travels_on_after_a_rest"),
        ("DEFER_CLOSED", "test_hot_keys", "a_record_from_the_closed_time_travels_on_at_once"),
        ("AWAIT_HOT_HINT", "test_hot_keys", "only_hints_up_to_the_closed_time_delay_the_horizon"),
        ("IGNORE_OLD_HINT", "test_hot_keys", "only_hints_up_to_the_closed_time_delay_the_horizon"),
        # Campaigns find these very rarely.
        ("BLAME_ACCEPTING", "test_member", "slow_node_keeps_a_peer_that_accepts_its_links"),
        ("FILL_LOST", "test_deaths", "keys_do_not_move_to_a_lost_member"),
        ("END_ON_LOST", "test_deaths", "keys_do_not_move_to_a_lost_member"),
        ("RETURN_TO_LOST", "test_deaths", "keys_do_not_return_to_a_lost_member"),
        ("IGNORE_HEIRS", "test_deaths", "new_replicas_share_what_a_lost_member_has_sent"),
        ("PLAN_FOR_LOST", "test_deaths", "no_change_leaves_keys_to_a_lost_member"),
        (
            "RELAY_BLINDLY",
            "test_replica",
            "a_crowded_relay_issues_a_later_version_if_the_replicas_have_a_newer_one",
        ),
        ("WITHDRAW_EARLY", "test_rare_cases", "a_relay_keeps_a_version_that_one_replica_has_taken"),
        ("COUNT_DECLINED", "test_rare_cases", "a_relay_keeps_a_version_that_one_replica_has_taken"),
        ("FORCE_RELAYED", "test_rare_cases", "a_relay_forwards_what_all_replicas_decline"),
        ("KEEP_DIGEST", "test_index", "agrees_with_a_sorted_array"),
        ("GIVE_UP_ALL", "test_trust", "only_the_lost_peer_is_given_up"),
        ("VOUCH_BLINDLY", "test_trust", "store_without_facts_does_not_vouch"),
        ("FORGET_PROMISES", "test_update", "promises_survive_a_restart"),
        ("HIDE_PROMISE", "test_links", "a_write_is_not_confirmed_behind_an_increment"),
        ("WRITE_FORMER", "test_moving_writes", "they_wait_for_the_new_node"),
        ("RUN_AGAIN", "test_update", "increment_that_was_sent_never_runs_again"),
        ("RETURN_DROPPED", "test_store_horizon", "dropped_ranges_stay_away"),
        ("DROP_GUARDS", "test_store_horizon", "nothing_returns_after_any_crash"),
        ("SUBSCRIBE_BLINDLY", "test_waits", "write_before_the_subscription_is_reported"),
        ("RESUME_AT_LATEST", "test_waits", "older_version_than_of_other_keys_is_reported"),
        ("CLEAR_AFTER_GET", "test_waits", "write_during_a_get_causes_another_one"),
        ("JOIN_EARLIER_GET", "test_waits", "earlier_get_does_not_answer_a_wait"),
        ("SUBSCRIBE_AT_OWNER", "test_waits", "record_of_a_minority_is_delivered_later"),
        ("SILENT_REPAIR", "test_waits", "record_of_a_minority_is_delivered_later"),
        ("SUBSCRIBE_ONCE", "test_waits", "subscription_is_renewed_on_a_new_link"),
        ("WAIT_PAST_END", "test_waits", "expiry_is_a_change_for_good"),
        ("REVIVE_FOR_WATCHER", "test_waits", "expiry_is_a_change_for_good"),
    ],
)
def test_a_planted_bug_is_found(plant: str, program: str, test: str) -> None:
    """A random test that misses the bug with its usual seeds goes on with others."""
    target = f"build/plant/ctests/{program}"
    support.make("plant", target)

    def run(planted: str | None, seed: int) -> subprocess.CompletedProcess[str]:
        environment = os.environ | ({"DKV_PLANT": planted} if planted else {})
        command = [target, "--seed", str(seed), test]
        return subprocess.run(
            command, cwd=support.ROOT, env=environment, capture_output=True, text=True
        )

    for seed in range(1, 1000, 100):
        done = run(plant, seed)
        if done.returncode != 0:
            break
    assert done.returncode == 1, done.stdout
    sound = run(None, seed)
    assert sound.returncode == 0, sound.stdout
