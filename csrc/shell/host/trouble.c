#include "host/trouble.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "host/internal.h"

#define HIGH_PERCENT 80u
#define LOW_PERCENT 75u
#define SPACE_CHECKS 5u /* between two questions to the disk, which other programs fill too */

/* See dkv_trouble_add_cure. */
static const char *const cures[DKV_CAUSES] = {
    [DKV_CAUSE_NO_MEMORY] = "deleted keys leave the index only after some minutes",
    [DKV_CAUSE_DEADLINE] = "look for a slow node or disk with `dkv status`",
    [DKV_CAUSE_DAMAGE] = "check the disks, and restore lost keys from a backup",
};

const char *const dkv_cause_names[DKV_CAUSES] = {
    [DKV_CAUSE_NO_MEMORY] = "no_memory",
    [DKV_CAUSE_NO_SPACE] = "no_space",
    [DKV_CAUSE_BUSY] = "busy",
    [DKV_CAUSE_CONNECTIONS] = "connections",
    [DKV_CAUSE_UNAVAILABLE] = "unavailable",
    [DKV_CAUSE_DEADLINE] = "deadline",
    [DKV_CAUSE_DAMAGE] = "damage",
    [DKV_CAUSE_CLOCK] = "clock",
    [DKV_CAUSE_FEATURE_LEVEL] = "feature_level",
    [DKV_CAUSE_PERMISSION] = "permission",
};

/* ---- refusals ---- */

static void count(dkv_host *host, dkv_cause cause, uint64_t n, dkv_slice text) {
    dkv_refusals *of = &host->trouble.refusals[cause];
    size_t len = text.len < sizeof of->text ? text.len : sizeof of->text - 1;
    of->n += n;
    of->latest_ns = host->now_ns;
    /* The text may come from another node. */
    for (size_t i = 0; i < len; i++) {
        of->text[i] = (char)(text.data[i] < ' ' || text.data[i] > '~' ? '?' : text.data[i]);
    }
    of->text[len] = 0;
    /* rights.c logs those itself, with the name of the user. */
    if (cause == DKV_CAUSE_PERMISSION || !dkv_host_may_warn(host, &of->logged_ns)) return;
    char line[2 * DKV_DETAIL_MAX];
    uint64_t since = of->n - of->n_logged;
    snprintf(line, sizeof line, "refused %" PRIu64 " %s%s (%s): %s", since,
             cause == DKV_CAUSE_CONNECTIONS ? "client" : "request", since == 1 ? "" : "s",
             dkv_cause_names[cause], of->text);
    of->n_logged = of->n;
    dkv_host_log(host, DKV_LOG_WARN, "requests_refused", line);
}

void dkv_trouble_refused(dkv_host *host, dkv_cause cause, const char *text) {
    count(host, cause, 1, dkv_slice_of(text));
}

/* DKV_CAUSES: it is no refusal. rights.c counts those for which a right is missing. */
static dkv_cause cause_of(const dkv_reply *reply) {
    if (reply->stale || reply->restarting) return DKV_CAUSES;
    if (reply->reason == DKV_REASON_FEATURE_LEVEL) return DKV_CAUSE_FEATURE_LEVEL;
    switch (reply->err) {
    case DKV_ERR_NO_MEMORY: return DKV_CAUSE_NO_MEMORY;
    case DKV_ERR_NO_SPACE: return DKV_CAUSE_NO_SPACE;
    case DKV_ERR_BUSY: return DKV_CAUSE_BUSY;
    case DKV_ERR_UNAVAILABLE: return DKV_CAUSE_UNAVAILABLE;
    case DKV_ERR_DEADLINE: return DKV_CAUSE_DEADLINE;
    case DKV_ERR_IO:
    case DKV_ERR_DATA_LOSS: return DKV_CAUSE_DAMAGE;
    case DKV_ERR_CLOCK: return DKV_CAUSE_CLOCK;
    default: return DKV_CAUSES;
    }
}

static dkv_slice text_of(const dkv_reply *reply) {
    return reply->detail.len ? reply->detail : dkv_slice_of(dkv_err_sentence(reply->err));
}

const dkv_reply *dkv_trouble_add_cure(const dkv_host *host, const dkv_reply *reply,
                                      dkv_advised *room) {
    dkv_cause cause = cause_of(reply);
    if (cause == DKV_CAUSES || !cures[cause]) return reply;
    if (cause == DKV_CAUSE_NO_MEMORY && !dkv_node_knows_full_index(host->node)) return reply;
    dkv_slice text = text_of(reply);
    int len = snprintf(room->text, sizeof room->text, "%.*s; %s", (int)text.len,
                       (const char *)text.data, cures[cause]);
    if (len < 0 || (size_t)len >= sizeof room->text) return reply;
    room->reply = *reply;
    room->reply.detail = dkv_slice_of(room->text);
    return &room->reply;
}

void dkv_trouble_answered(dkv_host *host, const dkv_reply *reply) {
    dkv_cause cause = cause_of(reply);
    if (cause != DKV_CAUSES && !host->stopping) count(host, cause, 1, text_of(reply));
}

/* Another thread closes the connections to the port for gRPC. */
static void check_grpc(dkv_host *host) {
    uint64_t n = dkv_rpc_server_overloaded(host->server);
    if (n <= host->trouble.n_overloaded) return;
    count(host, DKV_CAUSE_CONNECTIONS, n - host->trouble.n_overloaded,
          dkv_slice_of("the port for gRPC has too many connections or calls: close idle clients, "
                       "let the node open more files (ulimit -n), or add nodes"));
    host->trouble.n_overloaded = n;
}

/* ---- the index and the disk ---- */

/* 0 if there is no limit. */
static unsigned percent_of(uint64_t used, uint64_t limit) {
    return limit ? (unsigned)(100 * (double)used / (double)limit) : 0;
}

static dkv_fill fill_of(dkv_fill before, bool is_full, unsigned percent) {
    if (is_full) return DKV_FILL_FULL;
    return percent >= (before ? LOW_PERCENT : HIGH_PERCENT) ? DKV_FILL_HIGH : DKV_FILL_LOW;
}

#define CURE_MAX (DKV_NAME_MAX + 80)

typedef struct log_event {
    dkv_log_level level;
    const char *name;
} log_event;

/* What the log says about the index or the disk. */
typedef struct fill_words {
    const char *part;
    const char *full;    /* its state while the node refuses something */
    const char *refused; /* what the node refuses then */
    const char *cure;
    log_event fills, is_full, has_room;
} fill_words;

static const fill_words index_words = {
    .part = "index",
    .full = "full",
    .refused = "keys",
    .cure = DKV_CURE_INDEX,
    .fills = {DKV_LOG_WARN, "index_fills"},
    .is_full = {DKV_LOG_WARN, "index_full"},
    .has_room = {DKV_LOG_INFO, "index_has_room"},
};

static const fill_words disk_words = {
    .part = "disk",
    .full = "almost full",
    .refused = "values",
    .cure = DKV_CURE_DISK,
    .fills = {DKV_LOG_WARN, "disk_fills"},
    .is_full = {DKV_LOG_WARN, "disk_full"},
    .has_room = {DKV_LOG_INFO, "disk_has_room"},
};

/* Deleting keys makes no room while purging waits for a node. */
static const char *cure_of(const dkv_host *host, const fill_words *words, char text[CURE_MAX]) {
    const char *absent = dkv_node_purge_awaits(host->node);
    if (!*absent) return words->cure;
    snprintf(text, CURE_MAX, "deleted and expired keys wait for %s: start or replace that node",
             absent);
    return text;
}

/* Updates *fill, and logs a change. */
static void note_fill(dkv_host *host, const fill_words *words, dkv_fill *fill, bool is_full,
                      unsigned percent) {
    char line[DKV_DETAIL_MAX], cure[CURE_MAX];
    dkv_fill before = *fill, now = fill_of(before, is_full, percent);
    *fill = now;
    if (now == DKV_FILL_FULL && before != now) {
        snprintf(line, sizeof line, "the %s is %s, so this node refuses new %s: %s", words->part,
                 words->full, words->refused, cure_of(host, words, cure));
        dkv_host_log(host, words->is_full.level, words->is_full.name, line);
    } else if (before == DKV_FILL_FULL && now != before) {
        snprintf(line, sizeof line, "the %s has room for new %s again", words->part,
                 words->refused);
        dkv_host_log(host, words->has_room.level, words->has_room.name, line);
    } else if (now > before) {
        snprintf(line, sizeof line,
                 "the %s is %u %% full, and at 100 %% this node refuses new %s: %s", words->part,
                 percent, words->refused, cure_of(host, words, cure));
        dkv_host_log(host, words->fills.level, words->fills.name, line);
    }
}

void dkv_trouble_check(dkv_host *host) {
    dkv_store *store = dkv_node_store(host->node);
    dkv_store_stats stats;
    dkv_store_stats_get(store, &stats);
    note_fill(host, &index_words, &host->trouble.index, stats.index_full,
              percent_of(stats.index_used_bytes, stats.index_limit_bytes));
    note_fill(host, &disk_words, &host->trouble.disk, dkv_store_is_almost_full(store),
              percent_of(stats.disk_used_bytes, stats.disk_limit_bytes));
    check_grpc(host);
    if (++host->trouble.n_checks % SPACE_CHECKS == 0) dkv_store_ask_space(store);
}
