#include "redis/requests/replication.h"

#include <stdlib.h>

#include "base/units.h"
#include "redis/answers/internal.h"
#include "value/request.h"

#define KEY_HEAD 4u
#define CHECKS_MAX 32u /* of one session at a time */
#define PAUSE_MS 20u   /* rule 2 */

/* Rule 4. A tally can always have OWN_BYTES, and more while all of them are within the budget. */
#define OWN_BYTES 1024u
#define BUDGET_BYTES (8u << 20)

typedef dkv_redis_session session;
typedef dkv_copies_tally tally;

static unsigned fewer(unsigned a, unsigned b) {
    return a < b ? a : b;
}

static size_t entry_len(const uint8_t *entry) {
    return KEY_HEAD + dkv_le16(entry + 2);
}

static void set_copies(tally *t, uint8_t *entry, unsigned copies) {
    t->n_with[*entry]--;
    t->n_with[copies]++;
    *entry = (uint8_t)copies;
}

static unsigned fewest_listed(const tally *t, unsigned replicas) {
    unsigned copies = 1;
    while (copies < replicas && !t->n_with[copies]) copies++;
    return copies;
}

/* ---- writes ---- */

static int add_key(void *keys, const dkv_named_key *named) {
    uint8_t head[KEY_HEAD] = {0, named->database};
    if (!named->writes || named->database >= DKV_DATABASES) return DKV_OK;
    dkv_put_le16(head + 2, (uint16_t)named->key.len);
    int err = dkv_buf_append(keys, (dkv_slice){head, sizeof head});
    return err ? err : dkv_buf_append(keys, named->key);
}

static void keys_del(dkv_buf *keys) {
    if (keys) dkv_buf_free(keys);
    free(keys);
}

void dkv_replication_note_request(session *s, uint64_t id, const dkv_request *request) {
    if (!dkv_op_writes(request->op) || request->key.len > DKV_KEY_MAX) return;
    dkv_named_key only = {request->database, request->key, .writes = true};
    bool has_several = request->op == DKV_OP_TRANSACTION;
    dkv_buf *keys = calloc(1, sizeof *keys);
    s->is_broken |= !keys;
    if (!keys) return;
    int err = has_several ? dkv_commands_keys(request->database, request->commands, add_key, keys)
                          : add_key(keys, &only);
    bool writes = keys->len || !has_several || dkv_commands_needs(request->commands).writes;
    if (!err && writes) err = dkv_map_set(&s->replication.writes, id, keys);
    if (err || !writes) keys_del(keys);
    dkv_redis_check(s, err);
}

/* Even a healthy cluster leaves many syncs unreported, so these get the smallest part. */
static bool has_room(const session *s, dkv_copies_kind kind, size_t len) {
    const tally *t = &s->replication.tallies[kind];
    size_t budget = BUDGET_BYTES / (t->has_waited ? 1 : kind == DKV_COPIES_HELD ? 2 : 16);
    return t->keys.len + len <= OWN_BYTES || s->redis->tally_bytes + len <= budget;
}

/* Returns false if there is no room. A check in flight says nothing about this later write. */
static bool list_key(session *s, dkv_copies_kind kind, const uint8_t *entry, unsigned copies) {
    tally *t = &s->replication.tallies[kind];
    size_t len = entry_len(entry);
    if (t->last_at + len == t->keys.len && !s->replication.n_checks &&
        memcmp(t->keys.data + t->last_at + 1, entry + 1, len - 1) == 0) {
        set_copies(t, t->keys.data + t->last_at, copies);
        return true;
    }
    if (!has_room(s, kind, len) || dkv_buf_append(&t->keys, (dkv_slice){entry, len})) return false;
    s->redis->tally_bytes += len;
    t->last_at = t->keys.len - len;
    t->keys.data[t->last_at] = (uint8_t)copies;
    t->n_with[copies]++;
    return true;
}

/* A reply that names no replicas, like that of a transaction, stands for a majority of syncs. A
 * coordinator that has the write in memory is neither holding nor missing. */
static unsigned copies_in(const dkv_reply *reply, dkv_copies_kind kind, dkv_redis_now now) {
    unsigned synced = reply->holding.n ? reply->holding.n : fewer(now.replicas / 2 + 1, now.copies);
    if (kind == DKV_COPIES_SYNCED || !dkv_has(now.feature_level, DKV_FEATURE_OWN_WRITES))
        return synced;
    return now.copies > synced + reply->missing.n ? now.copies - reply->missing.n : synced;
}

static void note_write(session *s, const dkv_buf *keys, const dkv_reply *reply) {
    dkv_redis_now now = dkv_redis_now_of(s);
    for (dkv_copies_kind kind = DKV_COPIES_HELD; kind <= DKV_COPIES_SYNCED; kind++) {
        tally *t = &s->replication.tallies[kind];
        unsigned copies = copies_in(reply, kind, now);
        if (t->is_told) t->unlisted = 0;
        t->is_told = false;
        if (copies >= now.replicas) continue;
        bool is_listed = keys->len;
        for (size_t at = 0; is_listed && at < keys->len; at += entry_len(keys->data + at))
            is_listed = list_key(s, kind, keys->data + at, copies);
        if (!is_listed && (!t->unlisted || copies < t->unlisted)) t->unlisted = (uint8_t)copies;
    }
}

/* ---- checks ---- */

/* The id has the place of the key, and the kind in its lowest bit. A key that lacks a majority
 * gets that first, which also works while a replica is down. */
static void check(session *s, dkv_copies_kind kind, size_t at, unsigned replicas) {
    const uint8_t *entry = s->replication.tallies[kind].keys.data + at;
    dkv_request request = {.op = DKV_OP_QUERY,
                           .level = *entry > replicas / 2 ? DKV_LEVEL_ALL : DKV_LEVEL_QUORUM,
                           .no_touch = true,
                           .database = entry[1],
                           .key = {entry + KEY_HEAD, entry_len(entry) - KEY_HEAD}};
    s->in_flight++;
    s->replication.n_checks++;
    s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES;
    s->redis->port->submit(s, DKV_REDIS_CHECKS | (uint64_t)at << 1 | kind, &request);
}

/* The reply for an absent key names no replicas, and a level does without lost ones. */
static void note_check(session *s, uint64_t id, const dkv_reply *reply) {
    dkv_redis_replication *r = &s->replication;
    tally *t = &r->tallies[id & 1];
    uint8_t *entry = t->keys.data + (id >> 1);
    unsigned all = dkv_redis_now_of(s).replicas, asked = *entry > all / 2 ? all : all / 2 + 1;
    unsigned copies =
        fewer(asked, reply->holding.n ? reply->holding.n : all - fewer(r->n_lost, all));
    r->n_checks--;
    if (reply->err == DKV_ERR_DEADLINE || reply->err == DKV_ERR_BUSY ||
        reply->reason == DKV_REASON_HELD) {
        r->wait.resume_ns = s->redis->port->clock_ns(s) + dkv_ns_of_ms(PAUSE_MS);
    } else if (!reply->err && copies > *entry) {
        set_copies(t, entry, copies);
    } else {
        r->wait.goal = fewer(r->wait.goal, *entry);
    }
}

void dkv_replication_note_reply(session *s, uint64_t id, const dkv_reply *reply) {
    if (id & DKV_REDIS_CHECKS) {
        note_check(s, id & ~DKV_REDIS_CHECKS, reply);
        return;
    }
    dkv_buf *keys = s->replication.writes.len ? dkv_map_remove(&s->replication.writes, id) : NULL;
    if (keys && reply->outcome == DKV_OUTCOME_APPLIED) note_write(s, keys, reply);
    keys_del(keys);
}

/* Drops the keys that all replicas have. */
static void shrink(session *s, tally *t, unsigned replicas) {
    size_t kept = 0;
    if (s->replication.n_checks || !t->n_with[replicas]) return;
    for (size_t at = 0, len; at < t->keys.len; at += len) {
        len = entry_len(t->keys.data + at);
        if (t->keys.data[at] == replicas) continue;
        memmove(t->keys.data + kept, t->keys.data + at, len);
        t->last_at = kept;
        kept += len;
    }
    t->n_with[replicas] = 0;
    s->redis->tally_bytes -= t->keys.len - kept;
    t->keys.len = kept;
    if (!kept) dkv_buf_free(&t->keys);
}

/* ---- waiting ---- */

static void begin_wait(session *s, tally *t, unsigned goal, int64_t timeout_ms) {
    bool ends = timeout_ms && timeout_ms < INT64_MAX / 2 / DKV_NS_PER_MS;
    int64_t until_ns = ends ? s->redis->port->clock_ns(s) + timeout_ms * DKV_NS_PER_MS : INT64_MAX;
    s->replication.wait = (dkv_copies_wait){
        .is_active = true, .goal = goal, .next_at = t->keys.len, .until_ns = until_ns};
    s->replication.n_lost = dkv_redis_facts_of(s).lost_members;
    t->has_waited = true;
}

/* Checks the keys in passes, so that none has two checks. Returns false if the wait has ended. */
static bool wait_on(session *s, dkv_copies_kind kind, unsigned replicas) {
    const dkv_redis_port *port = s->redis->port;
    dkv_redis_replication *r = &s->replication;
    dkv_copies_wait *w = &r->wait;
    tally *t = &r->tallies[kind];
    int64_t now_ns = port->clock_ns(s);
    if (now_ns >= w->until_ns || (port->is_ending && port->is_ending(s))) return false;
    while (fewest_listed(t, replicas) < w->goal) {
        bool has_passed = w->next_at == t->keys.len, pauses = now_ns < w->resume_ns;
        if (pauses || r->n_checks >= (has_passed ? 1 : CHECKS_MAX)) {
            int64_t wake_ns = pauses && w->resume_ns < w->until_ns ? w->resume_ns : w->until_ns;
            port->set_alarm(s, (uint64_t)((wake_ns - now_ns) / DKV_NS_PER_MS) + 1);
            return true;
        }
        if (has_passed) shrink(s, t, replicas);
        size_t at = has_passed ? 0 : w->next_at;
        w->next_at = at + entry_len(t->keys.data + at);
        if (t->keys.data[at] < w->goal) check(s, kind, at, replicas);
    }
    return false;
}

unsigned dkv_replication_await(session *s, dkv_copies_kind kind, uint64_t goal,
                               int64_t timeout_ms) {
    const dkv_redis_port *port = s->redis->port;
    dkv_copies_wait *w = &s->replication.wait;
    tally *t = &s->replication.tallies[kind];
    unsigned replicas = dkv_redis_now_of(s).replicas;
    bool may_block = !s->exec && port->set_alarm && port->clock_ns;
    if (goal > replicas) goal = replicas;
    if (!w->is_active && may_block && fewest_listed(t, replicas) < goal)
        begin_wait(s, t, (unsigned)goal, timeout_ms);
    if (w->is_active) {
        if (wait_on(s, kind, replicas)) return 0;
        s->redis->port->set_alarm(s, 0);
        w->is_active = false;
    }
    shrink(s, t, replicas);
    t->is_told = true;
    return fewest_listed(t, t->unlisted ? fewer(t->unlisted, replicas) : replicas);
}

bool dkv_replication_unblock(session *s, bool with_error) {
    dkv_copies_wait *w = &s->replication.wait;
    if (!w->is_active || !w->goal) return false;
    w->goal = 0;
    w->fails = with_error;
    dkv_redis_wake(s);
    return true;
}

void dkv_replication_end(session *s) {
    dkv_redis_replication *r = &s->replication;
    if (r->wait.is_active) s->redis->port->set_alarm(s, 0);
    for (size_t i = 0; i < r->writes.cap; i++) keys_del(r->writes.slots[i].value);
    dkv_map_free(&r->writes);
    for (dkv_copies_kind kind = DKV_COPIES_HELD; kind <= DKV_COPIES_SYNCED; kind++) {
        s->redis->tally_bytes -= r->tallies[kind].keys.len;
        dkv_buf_free(&r->tallies[kind].keys);
    }
}
