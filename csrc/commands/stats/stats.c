#include "stats/stats.h"

#include <assert.h>
#include <stdio.h>

#include "base/err.h"
#include "base/units.h"
#include "value/request.h"

static uint16_t number_of_name(const char *name) {
    return dkv_stats_number_of(dkv_command_find(dkv_slice_of(name)));
}

void dkv_stats_init(dkv_stats *stats, dkv_stats_options options) {
    assert(DKV_STATS_FIRST_ROW + dkv_commands_n <= DKV_STATS_COMMANDS_MAX);
    stats->options = options;
    stats->hot.rand.state = options.seed;
    stats->hot.secret = dkv_rand_next(&stats->hot.rand);
    stats->slow.least_us = DKV_SLOW_DEFAULT_US;
    stats->commands[DKV_STATS_READ].name = "read";
    stats->commands[DKV_STATS_EXEC].name = "exec";
    for (size_t i = 0; i < dkv_commands_n; i++)
        stats->commands[DKV_STATS_FIRST_ROW + i].name = dkv_commands[i].name;
    stats->of_op[DKV_OP_GET] = number_of_name("get");
    stats->of_op[DKV_OP_PUT] = number_of_name("set");
    stats->of_op[DKV_OP_DELETE] = number_of_name("del");
    stats->of_op[DKV_OP_INCREMENT] = number_of_name("incrby");
    stats->of_op[DKV_OP_TRANSACTION] = DKV_STATS_EXEC;
}

/* ---- commands ---- */

const dkv_stats_tally *dkv_stats_next(const dkv_stats *stats, const dkv_stats_tally *after) {
    const dkv_stats_tally *each = after ? after + 1 : stats->commands;
    for (; each < stats->commands + DKV_STATS_COMMANDS_MAX; each++) {
        if (each->calls || each->rejected) return each;
    }
    return NULL;
}

dkv_stats_tally dkv_stats_total(const dkv_stats *stats) {
    dkv_stats_tally total = {0};
    for (const dkv_stats_tally *each = NULL; (each = dkv_stats_next(stats, each));) {
        total.calls += each->calls;
        total.ns += each->ns;
        total.failed += each->failed;
        total.rejected += each->rejected;
    }
    return total;
}

bool dkv_stats_is_failure(const dkv_reply *reply) {
    switch (reply->err) {
    case DKV_OK:
        return reply->has_answers && reply->answers.len &&
               reply->answers.data[0] == DKV_ANSWER_ERROR;
    case DKV_ERR_NOT_FOUND:
    case DKV_ERR_CONDITION:
    case DKV_ERR_CANCELLED: return false;
    default:
        return !reply->stale && !dkv_reply_needs_transaction(reply) &&
               !dkv_reply_needs_heavy(reply);
    }
}

/* ---- runs ---- */

void dkv_stats_set_key(dkv_stats_run *run, uint8_t database, dkv_slice key) {
    run->database = database;
    run->key_len = key.len <= DKV_KEY_MAX && database < DKV_DATABASES ? (uint16_t)key.len : 0;
    if (run->key_len) memcpy(run->key, key.data, dkv_stats_key_of(run).len);
}

void dkv_stats_set_script(dkv_stats *stats, dkv_stats_run *run, dkv_slice source) {
    uint64_t sum = dkv_checksum(source, stats->hot.secret);
    struct dkv_stats_script *known = &stats->scripts[sum % DKV_STATS_SCRIPTS];
    if (known->sum != sum) stats->options.name_script(source, known->name);
    known->sum = sum;
    memcpy(run->script, known->name, sizeof run->script);
}

/* ---- the slow log ---- */

static bool admits(struct dkv_slow_share *share, int64_t now_ns, uint64_t us) {
    if (now_ns >= share->second_ns)
        *share = (struct dkv_slow_share){share->n, .second_ns = now_ns + dkv_ns_of_ms(1000)};
    if (share->in_second == DKV_SLOW_MAX && us <= share->most_us) return false;
    if (share->in_second < DKV_SLOW_MAX) share->in_second++;
    if (share->most_us < us) share->most_us = us;
    return true;
}

/* Returns the place of a new entry, which is the last one in `order`. */
static dkv_slow *make_room(dkv_slow_log *log) {
    size_t victim = 0, most = 0;
    if (log->n < DKV_SLOW_MAX) {
        log->order[log->n] = (uint8_t)log->n;
        return &log->all[log->n++];
    }
    for (size_t i = 0; i < log->n && most <= DKV_SLOW_MAX / 2; i++) {
        size_t n = log->shares[log->all[log->order[i]].run.command].n;
        if (n <= most) continue;
        most = n;
        victim = i;
    }
    uint8_t place = log->order[victim];
    log->shares[log->all[place].run.command].n--;
    memmove(log->order + victim, log->order + victim + 1, log->n - 1 - victim);
    log->order[log->n - 1] = place;
    return &log->all[place];
}

void dkv_stats_end(dkv_stats *stats, const dkv_stats_run *run, int64_t now_ns) {
    dkv_slow_log *log = &stats->slow;
    uint64_t ns = now_ns > run->began_ns ? (uint64_t)(now_ns - run->began_ns) : 0, us = ns / 1000;
    stats->commands[run->command].ns += ns;
    stats->commands[run->command].failed += run->has_failed;
    if (log->least_us < 0 || us < (uint64_t)log->least_us) return;
    if (!admits(&log->shares[run->command], now_ns, us)) return;
    dkv_slow *entry = make_room(log);
    log->shares[run->command].n++;
    *entry = (dkv_slow){log->n_added++, *stats->options.wall_ms, us, .run = *run};
    entry->run.caller = NULL;
    entry->run.from = NULL;
    if (run->caller) memcpy(entry->address, run->caller->address, sizeof entry->address);
    snprintf(entry->user, sizeof entry->user, "%s", dkv_stats_user_of(run->caller));
    const dkv_buf *name = run->from ? run->from->name : NULL;
    if (name && name->len)
        memcpy(entry->name, name->data, name->len < DKV_CALLER_MAX ? name->len : DKV_CALLER_MAX);
}

void dkv_slow_clear(dkv_slow_log *log) {
    log->n = 0;
    memset(log->shares, 0, sizeof log->shares);
}

/* ---- clients ---- */

void dkv_stats_add_client(dkv_stats *stats, dkv_stats_client *client) {
    client->since_ns = client->latest_ns = *stats->options.now_ns;
    client->next = stats->clients;
    if (client->next) client->next->prev = client;
    stats->clients = client;
    stats->n_clients++;
}

void dkv_stats_remove_client(dkv_stats *stats, dkv_stats_client *client) {
    if (!client->prev && stats->clients != client) return;
    if (client->next) client->next->prev = client->prev;
    *(client->prev ? &client->prev->next : &stats->clients) = client->next;
    client->next = client->prev = NULL;
    stats->n_clients--;
}

/* ---- who sees what ---- */

static const dkv_user *user_of(dkv_viewer viewer) {
    return viewer.caller ? viewer.caller->user : NULL;
}

bool dkv_viewer_sees_key(dkv_viewer viewer, uint8_t database, dkv_slice start) {
    const dkv_user *user = user_of(viewer);
    if (!user) return viewer.is_operator;
    return !user->is_removed && dkv_user_has_database(user, database) &&
           dkv_prefixes_cover(&user->read, start);
}

bool dkv_viewer_sees_user(dkv_viewer viewer, const char *user) {
    if (user_of(viewer) && user_of(viewer)->is_removed) return false;
    return viewer.is_operator || strcmp(dkv_stats_user_of(viewer.caller), user) == 0;
}

bool dkv_viewer_sees_slow(dkv_viewer viewer, const dkv_slow *entry, dkv_slow *out) {
    const dkv_stats_run *run = &entry->run;
    bool sees_key =
        run->key_len && dkv_viewer_sees_key(viewer, run->database, dkv_stats_key_of(run));
    bool sees_user = dkv_viewer_sees_user(viewer, entry->user);
    if (!sees_key && !sees_user) return false;
    *out = *entry;
    if (!sees_key) dkv_stats_set_key(&out->run, 0, (dkv_slice){0});
    if (!sees_user) out->address[0] = out->user[0] = out->name[0] = out->run.script[0] = 0;
    return true;
}
