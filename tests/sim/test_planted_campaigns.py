"""Campaigns find the bugs that are planted for them (csrc/common/base/plant.c)."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

import support

SEEDS_MAX = 5000  # the rarest bugs need about 400
FEW = 12  # seeds, for a bug at which a drill aims
OTHER_REPORTS_MAX = 500  # in which the bug shows in another way than expected


class Plant(NamedTuple):
    rules: str
    """One of these rules must fail."""

    faults: str | None = None
    """The kinds of faults; None: all."""

    first: int = 1
    """The search begins with this seed. One that finds the bug saves time, but any seed works."""

    says: str = ""
    """A part of the report."""

    part: str = ""
    """The search skips the seeds that lack this workload or drill (campaign/parts.h)."""

    within: int = SEEDS_MAX
    """The search gives up after so many seeds without a violation."""


def aimed(rules: str, part: str, first: int, says: str = "") -> Plant:
    """A drill finds this bug in most clusters that fit it, without other faults."""
    return Plant(rules, "", first, says, part, FEW)


PLANTS = {
    "CONFIRM_BEFORE_SYNC": Plant("LOST_WRITE", None, 6),
    "MARK_FIRST_PIECE": Plant("TORN_TREE UNAVAILABLE NOT_CONVERGED", None, 10, part="heavy"),
    "LONG_AS_EMPTY": Plant("TORN_TREE", None, 474, part="heavy"),
    "UNPAID_NOTE": Plant("STAYS_FULL", "", 92, part="queues"),
    "COUNT_NO_PAGES": Plant("OVERFULL", "", 156, part="cache_drills"),
    "OUTRUN_EVICTION": Plant("OVERFULL", "", 156, part="cache_drills"),
    "CACHE_BELOW_LEVEL": Plant("ABOVE_LEVEL", "upgrade", 70, part="cache"),
    "CACHE_TAKES_RESERVE": aimed("OVERFULL", "cache_drills", 156),
    "FILL_BY_QUORUM": aimed("OVERFULL", "cache_drills", 156),
    "ALL_ARE_SPARE": aimed("OVERFULL", "cache_drills", 156),
    "EVICT_ANY_DATABASE": Plant("WRONG_EVICTION OVERFULL", "", 156, part="cache_drills"),
    "EVICT_LOCALLY": Plant("WRONG_EVICTION NOT_CONVERGED", "", 71, part="cache_drills"),
    "COUNT_DEAD_PAGES": Plant("WRONG_EVICTION", "", 156, part="cache_drills"),
    "COUNT_TOMBSTONES": Plant("WRONG_EVICTION", "", 156, part="cache_drills"),
    "EVICT_NEWEST": Plant("WRONG_EVICTION", "", 156, part="cache_drills"),
    "EVICT_BY_OLD_SETTINGS": Plant("WRONG_EVICTION", "", 436, part="cache_drills"),
    "EVICT_ANY_VERSION": Plant("WRONG_EVICTION", "", 156, part="cache_drills"),
    "EVICT_AFTER_PERSIST": Plant("WRONG_EVICTION", "", 1049, "volatile", part="cache"),
    "EVICT_WHEN_BEHIND": Plant("WRONG_EVICTION", "", 436, part="cache_drills"),
    "POLICY_OF_ANY_DATABASE": Plant("WRONG_EVICTION", "", 156, part="cache_drills"),
    "DEPART_AT_ONCE": Plant("NEEDLESS_ERROR", "change", 2, "without answering"),
    "BELIEVE_OLDER": Plant("STALE_READ FALSE_NOT_FOUND READ_ORDER", None, 98),
    "REPORT_NO_REPAIR": Plant("STALE_CACHE", "", 5089, part="tracking_drills"),
    "RESUME_SILENTLY": Plant("STALE_CACHE", "", 2326, part="tracking_drills"),
    "NEVER_BLIND": Plant("STALE_CACHE", "", 235, part="tracking_drills"),
    "DROP_REPEAT": Plant("STALE_CACHE", "", 150, part="tracking_drills"),
    "ONLY_FIRST_REPORT": Plant("STALE_CACHE", "", 150, part="tracking_drills"),
    "WIDEN_SILENTLY": Plant("STALE_CACHE", "", 1445, part="tracking_drills"),
    "ONLY_NEW_ENDS": Plant("STALE_CACHE", "", 1445, part="tracking_drills"),
    "TRACK_AT_ONE": Plant("STALE_CACHE", "", 1445, part="tracking_drills"),
    "TRACK_AFTER_READ": Plant("STALE_CACHE", "", 1445, part="tracking_drills"),
    "RAISE_ENTRY": Plant("STALE_CACHE", "", 29, part="tracking_drills"),
    "OVERTAKE_READ": Plant("STALE_CACHE", "", 1445, part="tracking_drills"),
    "OUTLIVE_END": Plant("STALE_CACHE", "", 72, part="tracking_drills"),
    "NOTICE_OWN_RENEWAL": Plant("STALE_CACHE", "", 6099, part="tracking_drills"),
    "TRUST_TRANSACTION": Plant("STALE_CACHE", "", 29, part="tracking_drills"),
    "DROP_ENTRY_SILENTLY": Plant("STALE_CACHE", "", 1445, part="tracking_drills"),
    "FORGET_HINT": Plant("NOT_CONVERGED", "capacity", 197),
    "BELIEVE_EMPTY": Plant("FALSE_IN_SYNC NOT_CONVERGED", None, 8),
    "SKIP_LAST_RANGE": Plant("NOT_CONVERGED FALSE_IN_SYNC"),
    "REPAIR_WITH_OLDER": Plant("NOT_CONVERGED FALSE_IN_SYNC", None, 253),
    "DROP_BEHIND_DAMAGE": Plant("LOST_WRITE FALSE_IN_SYNC", None, 398),
    "LEAVE_ROTTEN": Plant("UNREADABLE_RECORD NOT_CONVERGED", None, 108),
    "IGNORE_NEWER": Plant("WRITE_ORDER", "skew partition", 275),
    "TRUST_OLD_COPY": Plant("FALSE_IN_SYNC", "roll_back partition", 142),
    "REFUSE_FUTURE": Plant("UNAVAILABLE", "skew", 374),
    "USE_ANY_DISK": Plant("LOST_WRITE INVENTED_VALUE", "foreign"),
    "MEET_ANY_CLUSTER": Plant("LOST_WRITE INVENTED_VALUE", "foreign"),
    "MERGE_NEW_FOUNDER": aimed("LOST_WRITE", "founder_drills", 3, "founder"),
    "ACCEPT_TWIN": aimed("TWIN_SERVES LOST_WRITE", "twin_drills", 7, "twin"),
    "ACCEPT_UNREACHED": aimed("TWIN_SERVES LOST_WRITE", "twin_drills", 10, "twin"),
    "SERVE_REFUSED": aimed("TWIN_SERVES", "twin_drills", 10, "answered a get"),
    "PASS_UNSYNCED": Plant("EARLY_HORIZON", "", 115, "left behind", "absence_drills"),
    "PASS_WAIVED": Plant("EARLY_HORIZON", "", 16, "left behind", "absence_drills"),
    "PASS_REACHED": Plant("EARLY_HORIZON", "", 24, "left behind", "absence_drills"),
    "PASS_IN_MINORITY": Plant("EARLY_HORIZON", "", 337, "left behind", "absence_drills"),
    "PASS_MOST_REPLICAS": Plant("EARLY_HORIZON", "", 337, "left behind", "absence_drills"),
    "PASS_WHILE_MOVING": Plant("EARLY_HORIZON", "", 670, "left behind", "absence_drills"),
    "TAKE_LEFT_LOCKS": Plant("STALE_READ", "", 74, "has come back", "absence_drills"),
    "PASS_AT_ONCE": Plant("EARLY_HORIZON", "", 51, "left behind", "absence_drills"),
    "PASS_UNPRESSED": Plant("EARLY_HORIZON", "", 56, "left behind", "absence_drills"),
    "PASS_FORBIDDEN": Plant("EARLY_HORIZON", "", 51, "left behind", "absence_drills"),
    "STAY_LEFT": Plant("EARLY_HORIZON", "", 135, "left behind", "absence_drills"),
    "PASS_UNMARKED": Plant("STALE_READ", "", 140, "has come back", "absence_drills"),
    "IGNORE_OWN_MARK": Plant("STALE_READ", "", 56, "has come back", "absence_drills"),
    "LOSE_MARKS": Plant("STALE_READ", "", 151, "has come back", "absence_drills"),
    "HIDE_OTHER_MARKS": Plant("STALE_READ", "", 508, "has come back", "absence_drills"),
    "KEEP_LEFT_LINKS": Plant("STALE_READ", "", 688, "has come back", "absence_drills"),
    "VOUCH_FOR_ERASED": Plant("STALE_READ", "", 4101, "has come back", "absence_drills"),
    "SHARE_LAST_SPACE": Plant("STAYS_FULL", "capacity", 5),
    "BEGIN_LATE": Plant("LATE_WRITE", "pause", 110),
    "RENEW_COPY": Plant("REPEATED_WRITE", None, 2),
    "SKIP_LISTED": Plant("WRONG_LIST", "capacity", 602),
    "GAP_OVER_KEY": Plant("WRONG_LIST", None, 2, "in a gap"),
    "DROP_WANTED": Plant("FALSE_ALARM WRONG_LIST", None, 97),
    "REFUSE_STARTED": Plant("REFUSES_HALFWAY", "capacity", 1),
    "RENEW_RESENT": Plant("REPEATED_WRITE", "kill power_cut", 666),
    "EXPIRE_ALONE": Plant("FALSE_NOT_FOUND WRONG_END", "skew", 2),
    "SHORT_COUNTDOWN": Plant("FALSE_NOT_FOUND LOST_WRITE", "skew", 6),
    "RENEW_END": Plant("WRONG_END", "kill power_cut", 979),
    "BLAME_PEERS": Plant("FALSE_DOWN", "pause", 428),
    "IGNORE_QUEUE": Plant("FALSE_DOWN", "slow_cpu", 67),
    "TRY_ONCE": Plant("FALSE_DOWN", "power_cut", 54),
    "SKIP_BARRIER": Plant("NOT_CONVERGED", "change", 3),
    "READ_TOO_EARLY": Plant("FALSE_NOT_FOUND READ_ORDER", "change", 482),
    "FORGET_TOO_EARLY": Plant("UNAVAILABLE WRONG_LIST", "change slow_link", 1035),
    "KEEP_SURPLUS": Plant("NOT_CONVERGED", "change power_cut", 20),
    "VOTE_TOO_EARLY": Plant("NOT_LINEAR", "wipe partition", 2709, part="updates"),
    "FORGET_ALONE": Plant("EARLY_HORIZON", "partition kill pause", 8),
    "TAKE_FORGOTTEN": Plant("LOST_WRITE FALSE_IN_SYNC STALE_READ", "roll_back", 497),
    "COUNT_FORGOTTEN": Plant("UNAVAILABLE", "roll_back", 4),
    "IGNORE_REGISTRY": Plant("TWO_MAPS", "change registry", 12),
    "RUN_AGAIN": Plant("NOT_LINEAR", None, 308, part="updates"),
    "BREAK_PROMISE": Plant("NOT_LINEAR", "", 73, part="updates"),
    "FORGET_VOTES": Plant("NOT_CONVERGED", "change blackout", 6, "does not end"),
    "COUNT_ANY_LOSS": Plant("NOT_LINEAR", "declare_lost", 15, part="updates"),
    "IGNORE_END": Plant("NOT_LINEAR", "", 6, part="updates"),
    "KEEP_FORMER_END": Plant("NOT_LINEAR", "", 6, part="updates"),
    "RETURN_NEW_VALUE": Plant("NOT_LINEAR", "", 6, part="updates"),
    "REFUSE_VERSION": Plant("NOT_LINEAR", "", 133, part="updates"),
    "ALWAYS_RENEW": Plant("NOT_LINEAR", "", 9, part="updates"),
    "EXPIRE_WHEN_WOKEN": Plant(
        "FALSE_NOT_FOUND NOT_LINEAR READ_ORDER", "skew pause", 6434, "NOT_FOUND", part="updates"
    ),
    "ROUND_END_DOWN": Plant("WRONG_END", "", 2),
    "RENEW_OLD_COPY": Plant("STALE_READ", "", 523, "this write had replaced"),
    "SWALLOW_EXPIRED": Plant("WRONG_EXPIRED", "", 25, part="expiry_drills"),
    "SEAL_DROPS_EXPIRED": Plant("WRONG_EXPIRED", "", 64787, part="expiry_drills commands"),
    "LOCK_DROPS_EXPIRED": Plant("WRONG_EXPIRED", "", 25, part="expiry_drills"),
    "ONLY_OWNER_EXPIRES": Plant("WRONG_EXPIRED", "", 25, part="expiry_drills"),
    "EXPIRE_RENEWED": Plant("WRONG_EXPIRED", "", 98, part="expiry_drills"),
    "NO_TIMER_FOR_REPAIR": Plant("WRONG_EXPIRED", "", 355, part="expiry_drills"),
    "FORGET_TIMERS": Plant("WRONG_EXPIRED", "", 25, part="expiry_drills"),
    "AWAIT_HORIZON": Plant("STAYS_FULL", "capacity", 253),
    "RECLAIM_BLINDLY": Plant("FALSE_NOT_FOUND LOST_WRITE", "capacity", 253),
    "READ_WHILE_BEHIND": Plant("SERVES_OLD", "", 5, "had not compared"),
    "READY_WHEN_IN_SYNC": Plant("SERVES_OLD", "", 1, "lacks this write"),
    "AWAIT_LOST": Plant("NOT_CONVERGED", "death", 1, "does not end"),
    "NEVER_INQUIRE": Plant("HELD_UP", "kill", 1, "at the same time"),
    "IGNORE_INQUIRY": Plant("WRITE_ORDER", "one_way"),
    "KEEP_COORDINATOR": Plant("HELD_UP", "one_way", 95),
    "FORWARD_ONCE": Plant("HELD_UP", "one_way"),
    "FORWARD_UNKNOWN": Plant("NOT_LINEAR REPEATED_WRITE", "kill break", 121, part="updates"),
    "KEEP_SLOW": Plant("HELD_UP", "pause", 127, "waited for the slow node"),
    "TELL_NO_OTHERS": Plant("NOT_CONVERGED", "one_way", 1, "although a link to it exists"),
    "CONFIRM_IN_LEASE": Plant(
        "FALSE_NOT_FOUND", "partition", 379, "no replica as unreachable", part="misses"
    ),
    "IGNORE_OWN_MISSED": Plant("NOT_CONVERGED", "one_way", 1, "although a link to it exists"),
    "TELL_ANY_BUILD": Plant("ABOVE_LEVEL", "upgrade one_way", 42, "missed"),
    "LEAVE_AT_ONCE": Plant("NOTICED_RESTART", "restart", 13),
    "RELEASE_AT_ONCE": Plant("NOTICED_RESTART", "restart", 16),
    "RETRY_UNKNOWN": Plant("NOT_LINEAR REPEATED_WRITE", "restart kill", 26),
    "RETRY_WHEN_GONE": Plant("LATE_WRITE", "restart slow_disk", 272),
    "UPGRADE_ANY_BUILD": Plant("ABOVE_LEVEL", "upgrade", 13),
    "SKIP_PROMISES": Plant("ABOVE_LEVEL WRONG_LEVEL", "upgrade", 49),
    "PROMISE_EARLY": Plant("ABOVE_LEVEL WRONG_LEVEL", "upgrade", 66),
    "KEEP_PROMISE": Plant("WRONG_LEVEL", "upgrade", 1178, "cannot go back"),
    "FOUND_WITH_ANYBODY": Plant("WRONG_LEVEL", "upgrade", 13, "without the operator"),
    "MEET_ANY_BUILD": Plant("ABOVE_LEVEL", "upgrade wipe", 560),
    "TEAMS_TOO_EARLY": Plant("ABOVE_LEVEL", "upgrade change", 12, "teams have formed", "teams"),
    "BALANCE_TEAMS": aimed("WRONG_TEAM", "teams", 5, "the first map"),
    "TRUST_MEMO": aimed("NOT_SERIAL WRONG_SNAPSHOT", "transactions", 3),
    "GO_HOME_AND_STAY": aimed("NOT_SERIAL", "transactions", 3),
    "RESEND_GUEST_LOCK": aimed("REPEATED_WRITE", "transactions", 3, "locked a key twice"),
    "CHECK_BY_ANY_BUNDLE": aimed("NOT_SERIAL", "transactions", 3, "before its lock"),
    "TEAM_IN_ONE_ZONE": Plant("WRONG_TEAM", "", 15, part="teams"),
    "DROP_LEVEL": Plant("WRONG_LEVEL", "upgrade change", 1, "has fallen"),
    "SKIP_TOMBSTONE": Plant("NOT_CONVERGED", None, 33, "holds tombstone"),
    "RENEW_LIVE_COPY": Plant("REPEATED_WRITE", "pause", 74),
    "DELETE_AHEAD": Plant("FALSE_DELETION", "break", 344),
    "READ_THROUGH": Plant("NOT_SERIAL", "", 453, part="transactions"),
    "IGNORE_RECEIPT": Plant("REPEATED_WRITE NOT_SERIAL", "", 65, part="transactions"),
    "CHECK_ONLY_LOCKS": Plant("NOT_SERIAL", "", 76, part="transactions"),
    "NEVER_YIELD": Plant("HELD_UP", "", 21, part="transactions"),
    "NO_HOLD": Plant("WRONG_SNAPSHOT", None, 82, "between its cut", part="snapshots"),
    "CONFIRM_IN_HOLD": Plant("WRONG_SNAPSHOT", None, 96, "between its cut", part="snapshots"),
    "COUNT_LATE_CUT": Plant("WRONG_SNAPSHOT", None, 230, "after the moment", part="snapshots"),
    "KEEP_LAPSED_CUT": Plant("WRONG_SNAPSHOT", "pause", 114, "between its cut", part="snapshots"),
    "DATABASES_NOW": Plant("WRONG_SNAPSHOT", None, 170, "does not name", part="snapshots"),
    "SHOW_NEW_KEY": Plant("WRONG_SNAPSHOT", None, 84, "the snapshot of", part="snapshots"),
    "LOSE_EXPIRED": Plant("WRONG_SNAPSHOT", "", 5071, "lacks this value", part="snapshots"),
    "SWEEP_CUT": Plant("WRONG_SNAPSHOT", None, 2597, "lacks this value", part="snapshots"),
    "REMOVE_PINNED": Plant("WRONG_SNAPSHOT", None, 170, "the slow backup", part="snapshots"),
    "BUSY_WHEN_PINNED": Plant("UNAVAILABLE", "", 1955, "BUSY", part="snapshots"),
    "SEARCH_LIVE_ONLY": Plant("WRONG_SNAPSHOT", None, 170, "lacks this value", part="snapshots"),
    "SWEEP_PINNED_PAGE": Plant("WRONG_SNAPSHOT", None, 170, "the slow backup", part="snapshots"),
    "PIN_FOR_EVER": Plant("KEEPS_SNAPSHOT", None, 390, "still has a cut", part="snapshots"),
    "PIN_WHEN_FULL": Plant("STAYS_FULL", "capacity", 84, part="snapshots"),
    "KEEP_OVER_MAP": Plant("KEEPS_SNAPSHOT", None, 82, "with a new map", part="snapshots"),
    "SUM_LATER": Plant("WRONG_BACKUP", None, 61, "do not fit together", part="backups"),
    "BACKUP_ONE_WITNESS": Plant("WRONG_BACKUP", None, 61, "a key", part="backups"),
    "BACKUP_NO_DELETION": Plant("WRONG_BACKUP", None, 39, "its snapshot lacks", part="backups"),
    "BACKUP_SKIP_LOCK": Plant("WRONG_BACKUP", "", 1874, "a key", part="backups transactions"),
    "BACKUP_PARENT_FIRST": Plant("WRONG_BACKUP", None, 15, "before its pages", part="backups"),
    "READ_ONE_WITNESS": Plant("WRONG_SNAPSHOT", None, 96, "the snapshot of", part="snapshots"),
    "GUESS_DECISION": Plant("WRONG_SNAPSHOT", "", 230, "the snapshot of", part="snapshots"),
    "LIVE_DECISION": Plant("WRONG_SNAPSHOT", None, 84, "the snapshot of", part="snapshots"),
    "PREFER_COMMIT": Plant("WRONG_SNAPSHOT", "", 1994, "the snapshot of", part="snapshots"),
    "SKIP_LACKING_KEY": Plant("WRONG_SNAPSHOT", None, 96, "the snapshot of", part="snapshots"),
    "EXPIRE_BY_NOW": Plant("WRONG_SNAPSHOT", None, 212, part="snapshots"),
    "STARVE_FULL_INDEX": Plant("NOT_CONVERGED", "capacity", 13, "holds nothing"),
    "REPAIR_WITHOUT_TYPE": Plant("REUSED_VERSION NOT_LINEAR", "partition", 52, part="commands"),
    "REPAIR_IN_DATABASE_0": Plant(
        "REUSED_VERSION INVENTED_VALUE", "partition", 15, part="databases"
    ),
    "RENEW_WITHOUT_TYPE": Plant("NOT_LINEAR", "kill power_cut", 23, part="commands"),
    "QUERY_ONE_REPLICA": Plant("NOT_LINEAR", "partition", 430, part="commands"),
    "COMMIT_PAST_LIMIT": Plant("NOT_LINEAR", "", 1089, part="commands"),
    "REVIVE_ITEMS": Plant("NOT_LINEAR", "", 52, part="commands"),
    "KEEP_FIELD_END": Plant("NOT_LINEAR", "", 20, "FIELDS", part="commands"),
    "END_LASTING_FIELDS": Plant("NOT_LINEAR", "", 18, "FIELDS", part="commands"),
    "SHORT_MIDDLE_ITEM": Plant("NOT_LINEAR", "", 18, part="commands heavy"),
    "LIBRARY_BY_NAME": Plant("NOT_LINEAR", "", 13, "EVAL", part="commands"),
    "RUN_WITHOUT_SOURCE": Plant("NOT_LINEAR", "", 574, "EVAL", part="commands heavy"),
    "SHARE_FIRST_SOURCE": Plant("NOT_LINEAR", "", 20, "EVAL", part="commands"),
    "KEEP_EMPTY": Plant("NOT_LINEAR", "", 233, part="commands"),
    "WATCH_ONLY_VALUES": Plant("NOT_LINEAR", "", 60, part="commands"),
    "WATCH_NO_TOMBSTONE": Plant("FALSE_CONFLICT", "", 745, part="commands"),
    "CLIENT_WRITES_SETTINGS": Plant(
        "INVENTED_VALUE", "", 588, "settings unchecked", part="settings_drills"
    ),
    "CONFIRM_EARLY": Plant("STALE_READ", "", 1142, "former", part="settings_drills"),
    "LOSE_LIBRARY": Plant("LOST_WRITE", "", 294, "library is missing", part="settings_drills"),
    "CALL_OLD_CODE": Plant("STALE_READ", "", 294, "former code", part="settings_drills"),
    "KEEP_UPVALUES": Plant("WRONG_ANSWERS", "", 294, "outlasted a call", part="settings_drills"),
    "FLUSH_LIBRARIES": Plant("LOST_WRITE", "", 294, "library is missing", part="settings_drills"),
    "POP_FOR_GONE": Plant("LOST_JOB", "", 5, part="queues"),
    "REORDER_IN_GROUP": Plant("HALF_DONE NOT_SERIAL", None, 5, part="queues"),
    "LIMIT_FAILS_GROUP": Plant("UNAVAILABLE", None, 116, "too large", part="queues"),
    "SPLIT_MULTI": Plant("HALF_DONE", "kill", 281, "body", part="queues"),
    "WAKE_NO_NEXT": Plant("NOT_WOKEN", "", 913, part="queues"),
    "LOOK_ONCE": Plant("NOT_WOKEN", "", 895, part="queues"),
    "STAY_IN_DOUBT": Plant("NEEDLESS_UNKNOWN", "kill pause", 6),
    # Only the check of the random workloads says "has answered". It ends before any drill begins.
    "SKIP_POLLS": Plant("NEEDLESS_UNKNOWN", "", 36, "has answered", part="updates"),
    "FAIL_AFTER_PAUSE": Plant("NEEDLESS_UNKNOWN", "pause", 8, "a node has failed"),
    "LEAVE_PUT_UNTRACED": Plant("NEEDLESS_UNKNOWN", "", 58, "has answered", part="updates"),
    "NEW_TICKET_IN_DOUBT": Plant("NOT_LINEAR", "kill", 856, part="updates"),
    "REPEAT_BLINDLY": Plant("REPEATED_WRITE NOT_LINEAR NOT_SERIAL", "kill", 1001, part="updates"),
    "BELIEVE_REFUSAL": Plant("FALSE_NOT_APPLIED", "kill", 477, part="updates"),
    "WAIT_AT_LEVEL_ONE": Plant("GOES_BACK", "partition", 25, part="watchers"),
    "MISS_FORGOTTEN": Plant("STAYS_BEHIND", "", 1904, part="watchers"),
    "SET_AT_MAJORITY": Plant("TOO_FEW_REPLICAS STALE_READ", "", 179, part="sets"),
    "CONFIRM_SKIPPED_SET": Plant("NOT_LINEAR", "", 24, part="sets"),
    "REPEAT_SEEN_SET": Plant("NOT_LINEAR", "", 24, part="sets"),
    "NEVER_VOUCH": aimed("NEEDLESS_UNKNOWN", "sets", 12, "during a change"),
    "ADOPT_LATECOMER": aimed("NOT_LINEAR", "sets", 24),
    "RELAY_CONFIRMS": aimed("FALSE_NOT_FOUND", "sets", 319),
    "WAIT_WITH_LOCKS": Plant("HELD_UP", "", 976, part="heavy"),
    "LOAD_BEFORE_LOCK": Plant("HELD_UP", "", 976, part="heavy"),
    "RUN_WHILE_HELD": Plant("HELD_UP", "", 18, part="heavy"),
    "RENEW_CREATES": Plant("HALF_DONE LOST_WRITE", "", 579, part="heavy"),
    "HEAVY_AFTER_UNKNOWN": Plant("REPEATED_WRITE", "", 190, part="heavy"),
    "COMMIT_FOR_NOBODY": Plant("LOST_JOB", "", 976, part="heavy"),
    "KEEP_OLD_CHECKS": Plant("STALE_READ", "", 342, part="heavy"),
    "TAKE_ONE_HEIR": Plant("REPEATED_WRITE", "", 37, part="heavy"),
    "SKIP_PARTS": Plant("NEEDLESS_ERROR", "", 976, part="heavy"),
    "STARVE_LAST_STREAM": Plant("NOT_WOKEN", "", 496, part="size_drills"),
    "TRUST_OLD_SETTINGS": Plant("WRONG_EVENTS", "", 130, "is lost", part="notification_drills"),
    "NOTIFY_IN_RUN": Plant("WRONG_EVENTS", "", 141, "has come", part="notification_drills"),
    "NOTIFY_ONLY_AWAITED": Plant("WRONG_EVENTS", "", 130, "is lost", part="notification_drills"),
    "LEAK_KEY_NAME": Plant("WRONG_EVENTS", "", 130, "not meant", part="notification_drills"),
    "CLOSE_ALL_SUBSCRIBERS": Plant(
        "WRONG_EVENTS", "", 37, "wants no events", part="notification_drills"
    ),
    "HIDE_GAP": Plant("WRONG_EVENTS", "", 130, "is lost", part="notification_drills"),
    "EVENTS_COST_ANSWER": Plant(
        "NEEDLESS_UNKNOWN", "", 57, "answer was lost", part="notification_drills"
    ),
    "DELIVER_WITH_GAP": aimed("INVENTED_VALUE", "size_drills", 22),
    "IGNORE_NUMBERS": aimed("WRONG_EVENTS", "notification_drills", 57, "out of order"),
    "PUBLISH_BESIDE_LARGE": aimed("WRONG_EVENTS", "notification_drills", 57, "needlessly"),
    "SKIP_WITHOUT_LOSS": aimed("WRONG_EVENTS", "notification_drills", 57, "lacks messages"),
    "PUBLISH_BEFORE_MARK": aimed("WRONG_EVENTS", "notification_drills", 1802, "lacks messages"),
    "AWAIT_LATE_MEMBER": aimed("HELD_UP", "notification_drills", 57, "its event waits"),
    "HIT_WITHOUT_LEASE": aimed("STALE_READ", "sets", 15),
    "SHOW_PAST_HOLDER": aimed("READ_ORDER", "sets", 15),
    "DELETE_IN_LEASE": aimed("STALE_READ", "sets", 15),
    "LOCK_IN_LEASE": aimed("STALE_READ", "sets", 48),
    "ALONE_BY_SUSPICION": aimed("STALE_READ", "sets", 15),
    "READ_OUTVOTED": Plant("STALE_READ", "", 12, "cut off", "sets"),
    "READ_UNOBSERVED": Plant("STALE_READ", "", 12, "cut off", "sets"),
    "HIDE_DOUBT": Plant("STALE_READ", "", 12, "cut off", "sets"),
    "IGNORE_DELETION": Plant("STALE_READ", "", 12, "cut off", "sets"),
    "USE_EARLIER_MAP": aimed("LOST_WRITE", "founder_drills", 32, "founder"),
    "FRESH_AT_ANY_LEVEL": Plant("ABOVE_LEVEL", "upgrade", 46, part="sets", within=FEW),
    "UNEQUAL_FENCES": aimed("WRONG_ANSWERS", "sets", 161, "increments have added"),
    "IGNORE_BALLOT": aimed("HELD_UP", "sets", 161, "delayed a client"),
    "REFUSE_ON_SUSPICION": aimed("NEEDLESS_ERROR", "sets", 161),
    "HAND_PAST_FENCE": Plant("LATE_WRITE", "", 895, part="queues"),
    "HAND_IN_LOCK": Plant("NEEDLESS_ERROR", "", 5, part="queues"),
    "ANSWER_AT_HAND_OVER": Plant("DELIVERED_TWICE", "", 1780, part="queues"),
    "SKIP_EMPTY_ROUND": Plant("LOST_JOB DELIVERED_TWICE", "", 5, part="queues"),
    "HAND_TO_GONE": Plant("LOST_JOB", "", 5, part="queues"),
    "SHORT_RECEIPTS": Plant("NEEDLESS_UNKNOWN", "", 33, part="queues"),
    "UNKNOWN_AT_DEADLINE": Plant("NEEDLESS_UNKNOWN", "", 33, part="queues"),
    "END_IN_ROUND": Plant("NEEDLESS_UNKNOWN", "", 5, part="queues"),
    "BELIEVE_NOTHING": Plant("NOT_WOKEN", "", 5, part="queues"),
    "STARVE_SLEEPER": Plant("NOT_WOKEN", "", 5, part="queues"),
    "PARK_BESIDE_WORK": Plant("NOT_WOKEN", "", 49, "next to a backlog"),
    "UNFIT_BY_REPAIR": Plant("NEEDLESS_WORK", "", 843, "have passed"),
    "HINT_FRESH": Plant("NEEDLESS_WORK", "", 49, "comparisons"),
    "NEVER_COMPARE_FRESH": Plant("NOT_CONVERGED", "", 9, "still lacks"),
    "LOCAL_AFTER_WATCH": Plant("STALE_READ", "", 5, "after WATCH"),
    "SHORT_ROUNDS": Plant("NEEDLESS_WORK", "", 5, "a pipeline"),
    "BORROW_ACROSS_SLICE": Plant("INVENTED_VALUE", "", 846, "a wrong page", part="heavy"),
    "LONG_KEY_TOO_EARLY": Plant("ABOVE_LEVEL", "upgrade", 49),
    "DELETE_UNSTAGED": Plant("DELIVERED_TWICE HALF_DONE", None, 227, part="heavy"),
    "RESOLVER_FINISHES": Plant("HALF_DONE LOST_JOB", None, 15, part="heavy"),
}

# With these rules and bugs, a violation may concern no key.
RULES_WITHOUT_KEY = ("FALSE_DOWN", "ABOVE_LEVEL", "WRONG_LEVEL", "WRONG_SNAPSHOT", "KEEPS_SNAPSHOT")
RULES_WITHOUT_KEY += ("WRONG_EVICTION", "OVERFULL", "WRONG_BACKUP", "WRONG_TEAM")
CONCERN_NO_KEY = {"DROP_WANTED", "SKIP_BARRIER", "IGNORE_REGISTRY"}
CONCERN_NO_KEY |= {"NOTICE_OWN_RENEWAL", "KEEP_UPVALUES", "FLUSH_LIBRARIES"}
CONCERN_NO_KEY |= {"CONFIRM_EARLY", "LOSE_LIBRARY", "CALL_OLD_CODE", "EVICT_LOCALLY"}
CONCERN_NO_KEY |= {"LEAK_KEY_NAME", "CLOSE_ALL_SUBSCRIBERS"}
CONCERN_NO_KEY |= {"FORGET_TOO_EARLY", "FORGET_VOTES", "AWAIT_LOST", "REPAIR_WITHOUT_TYPE"}
CONCERN_NO_KEY |= {"REPAIR_IN_DATABASE_0", "DELIVER_WITH_GAP", "UNFIT_BY_REPAIR", "HINT_FRESH"}
CONCERN_NO_KEY |= {"IGNORE_NUMBERS", "PUBLISH_BESIDE_LARGE"}
CONCERN_NO_KEY |= {"SKIP_WITHOUT_LOSS", "PUBLISH_BEFORE_MARK", "MERGE_NEW_FOUNDER"}
CONCERN_NO_KEY |= {"USE_EARLIER_MAP"}
CONCERN_NO_KEY |= {"ACCEPT_TWIN", "ACCEPT_UNREACHED", "SERVE_REFUSED"}
CONCERN_NO_KEY |= {name for name, plant in PLANTS.items() if plant.part == "absence_drills"}


@pytest.fixture(scope="session")
def planted(tmp_path_factory):
    """The package with a native module that has planted bugs."""
    module = support.make("plant", "build/plant/py/_core.abi3.so") / "py/_core.abi3.so"
    directory = tmp_path_factory.mktemp("planted")
    package = directory / "dkv"
    package.mkdir()
    subpackages = [file.parent for file in support.ROOT.glob("dkv/*/__init__.py")]
    for file in (*support.ROOT.glob("dkv/*.py"), *subpackages, module):
        (package / file.name).symlink_to(file)
    return directory


def simulate(package: Path, *options: str) -> subprocess.CompletedProcess[str]:
    """Runs `python -m dkv.sim` with the package in this directory."""
    return subprocess.run(
        [sys.executable, "-P", "-m", "dkv.sim", "--jobs=1", *options],
        env=os.environ | {"PYTHONPATH": str(package)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def search(package: Path, name: str) -> tuple[str, list[str]]:
    """Searches on until the bug shows as expected. Returns the report, and the options that
    repeat the campaign."""
    plant = PLANTS[name]
    options = [f"--plant={name}", *(f"--fault={fault}" for fault in (plant.faults or "").split())]
    options += ["--no-faults"] * (plant.faults == "")
    options += [f"--with={part}" for part in plant.part.split()]
    seed = plant.first
    for _ in range(OTHER_REPORTS_MAX):
        done = simulate(package, f"--seed={seed}", *options)  # a search would run it twice
        if done.returncode == 0:
            done = simulate(package, f"--seed={seed + 1}", f"--seeds={plant.within}", *options)
        found = re.search(r"^seed (\d+): .*\nVIOLATION (\w+)", done.stdout, re.MULTILINE)
        assert done.returncode == 1 and found, done.stdout
        needs_key = found[2] not in RULES_WITHOUT_KEY and name not in CONCERN_NO_KEY
        says = (plant.says, "history of the key:" * needs_key)
        if found[2] in plant.rules.split() and all(text in done.stdout for text in says):
            print(f"{name}: found by seed {found[1]}, searched from {plant.first}")
            replay = done.stdout.rstrip().rsplit("replay: python -m dkv.sim ", 1)[1]
            return done.stdout, shlex.split(replay)
        seed = int(found[1]) + 1
    pytest.fail(f"{name} has only caused other violations")


@pytest.mark.release
@pytest.mark.parametrize("name", PLANTS)
def test_a_planted_bug_is_found(name, planted):
    """The printed command finds the bug again, and passes without the bug."""
    report, replay = search(planted, name)
    assert "last events:" in report
    again = simulate(planted, *replay)
    assert again.returncode == 1
    assert report.endswith(again.stdout)
    sound = simulate(planted, *(option for option in replay if option != f"--plant={name}"))
    assert sound.returncode == 0, sound.stdout


@pytest.mark.release
def test_the_build_with_planted_bugs_passes_while_none_is_active(planted):
    done = simulate(planted, "--seeds", "20")
    assert done.returncode == 0, done.stdout


def test_every_planted_bug_has_a_test():
    listed = re.findall(
        r"^    X\((\w+)\)", (support.ROOT / "csrc/common/base/plant.c").read_text(), re.M
    )
    in_c = re.findall(r'"([A-Z_]+)"', (support.ROOT / "tests/c/test_planted.py").read_text())
    assert len(listed) > 70
    assert set(listed) - set(in_c) - set(PLANTS) == set()
