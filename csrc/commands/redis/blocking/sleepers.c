/* Commands that wait for keys, see sleepers.h. */
#include <stdlib.h>

#include "redis/answers/internal.h"
#include "redis/blocking/internal.h"
#include "value/stream_reads.h"

#define LOOKOUT_MS 60000u /* the timeout of each wait */

/* The name of a roster: database, type, whether it has a group, 2 bytes length, key, group. */
#define NAME_HEAD 5u
#define NAME_BYTES (NAME_HEAD + DKV_KEY_MAX + DKV_STREAM_NAME_MAX)

typedef dkv_redis_session session;

struct dkv_redis_lookout {
    dkv_roster_entry entry; /* first, here and in its roster; without a session */
    dkv_seen seen;
    bool is_asking;
    bool is_submitting; /* a reply now comes at once */
    bool has_key;       /* probably */
    bool is_stale;      /* rule 6 */
    bool is_busy;       /* rule 7 */
    dkv_version newest; /* that it has reported ... */
    uint64_t n_states;  /* ... and how many states */
};

/* ---- lookouts ---- */

static dkv_redis_lookout *lookout_of(const dkv_roster *roster) {
    return (dkv_redis_lookout *)roster->first;
}

static dkv_slice name_of(const session *s, size_t i, uint8_t to[NAME_BYTES]) {
    dkv_slice key = s->sleeper->keys[i];
    dkv_slice group = s->sleeper->group ? *s->sleeper->group : (dkv_slice){0};
    to[0] = s->database;
    to[1] = (uint8_t)s->sleeper->type;
    to[2] = s->sleeper->group != NULL;
    dkv_put_le16(to + 3, (uint16_t)key.len);
    memcpy(to + NAME_HEAD, key.data, key.len);
    if (group.len) memcpy(to + NAME_HEAD + key.len, group.data, group.len);
    return (dkv_slice){to, NAME_HEAD + key.len + group.len};
}

/* Rule 5. */
static bool is_first(const dkv_roster_entry *entry) {
    const dkv_redis_sleeper *sleeper = entry->session->sleeper;
    return entry->prev == entry->roster->first ||
           (sleeper->type == DKV_TYPE_STREAM && !sleeper->group);
}

bool dkv_redis_lookout_is_needed(const dkv_redis_lookout *lookout) {
    return lookout->entry.next && !lookout->is_stale;
}

/* Wakes the first sleeper if it has something to do. Frees a lookout that has no more use. */
static void pass_on(dkv_redis *redis, dkv_redis_lookout *lookout) {
    if (lookout->is_asking) return;
    if (lookout->entry.next) {
        dkv_redis_wake(lookout->entry.next->session);
        return;
    }
    dkv_rosters_remove(&redis->sleepers.rosters, &lookout->entry);
    free(lookout);
}

static void look_out(session *s, dkv_redis_lookout *lookout, bool may_park) {
    dkv_slice name = lookout->entry.roster->name;
    if (lookout->is_stale) lookout->seen = (dkv_seen){0};
    lookout->is_stale = false;
    dkv_request request = {.op = DKV_OP_WAIT,
                           .timeout_ms = LOOKOUT_MS,
                           .seen = lookout->seen,
                           .omits_value = true,
                           .peer.may_park = may_park,
                           .last_seen = lookout->newest,
                           .database = name.data[0],
                           .key = {name.data + NAME_HEAD, dkv_le16(name.data + 3)}};
    lookout->is_asking = lookout->is_submitting = true;
    s->redis->port->look_out(s, lookout, &request);
    lookout->is_submitting = false;
}

/* Rule 3. */
void dkv_redis_lookout_reply(dkv_redis *redis, dkv_redis_lookout *lookout, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    int err = reply->err;
    bool has_lasted =
        err == DKV_ERR_CANCELLED || err == DKV_ERR_UNAVAILABLE || err == DKV_ERR_DEADLINE;
    bool fails = err && (lookout->is_submitting || !has_lasted);
    lookout->is_asking = false;
    if (!err && reply->has_changed) {
        lookout->n_states += lookout->seen.is_known || !DKV_PLANTED(WAIT_FROM_NOW);
        bool is_newer = dkv_version_cmp(reply->seen.version, lookout->newest) > 0;
        lookout->is_busy = is_newer && lookout->newest.hlc && !dkv_seen_is_present(&reply->seen);
        if (is_newer) lookout->newest = reply->seen.version;
        lookout->seen = reply->seen;
        lookout->has_key =
            dkv_seen_is_present(&reply->seen) && reply->type == lookout->entry.roster->name.data[1];
        for (dkv_roster_entry *at = lookout->entry.next; at && is_first(at); at = at->next)
            dkv_redis_wake(at->session);
    }
    for (dkv_roster_entry *entry = lookout->entry.next; fails && entry; entry = entry->next) {
        session *s = entry->session;
        if (s->sleeper->error) continue;
        dkv_redis_describe(s, reply, false, text);
        s->sleeper->error = strdup(text);
        s->is_broken |= !s->sleeper->error;
        dkv_redis_wake(s);
    }
    if (DKV_PLANTED(LOOK_ONCE) && !reply->has_changed && lookout->entry.next) return;
    pass_on(redis, lookout);
}

/* ---- sleeping ---- */

bool dkv_redis_has_sleepers(const session *s, size_t i) {
    uint8_t room[NAME_BYTES];
    const dkv_roster *roster = dkv_rosters_find(&s->redis->sleepers.rosters, name_of(s, i, room));
    return roster && roster->n > 1;
}

/* BUSY if the node has too many lookouts; NO_MEMORY. */
static int join(session *s, size_t i) {
    uint8_t room[NAME_BYTES];
    dkv_rosters *rosters = &s->redis->sleepers.rosters;
    dkv_slice name = name_of(s, i, room);
    if (!dkv_rosters_find(rosters, name)) {
        if (rosters->by_sum.len >= DKV_LOOKOUTS_MAX) return DKV_ERR_BUSY;
        dkv_redis_lookout *lookout = malloc(sizeof *lookout);
        dkv_seen seen = s->sleeper->type == DKV_TYPE_STREAM ? (dkv_seen){0} : DKV_SEEN_ABSENT;
        if (lookout) *lookout = (dkv_redis_lookout){.seen = seen};
        if (!lookout || dkv_rosters_add(rosters, name, &lookout->entry, s->redis->rand)) {
            free(lookout);
            return DKV_ERR_NO_MEMORY;
        }
    }
    dkv_roster_entry *entry = &s->sleeper->entries[i], *later = entry;
    entry->session = s;
    if (dkv_rosters_add(rosters, name, entry, s->redis->rand)) return DKV_ERR_NO_MEMORY;
    while (later->prev->session && later->prev->session->sleeper->arrival > s->sleeper->arrival)
        later = later->prev;
    if (later != entry) dkv_roster_move_before(entry, later);
    return DKV_OK;
}

int dkv_redis_sleep(session *s) {
    dkv_redis_sleepers *all = &s->redis->sleepers;
    s->sleeper->sleeps = true;
    all->n++;
    all->bytes += s->sleeper_bytes;
    int err = all->bytes > dkv_redis_client_bytes(&s->redis->limits) / 8 ? DKV_ERR_BUSY : DKV_OK;
    for (size_t i = 0; !err && i < s->sleeper->n_keys; i++) err = join(s, i);
    return err;
}

/* Rules 4 and 6. A stream that has expired keeps its version, and only groups need to know. */
static bool has_news(const dkv_redis_sleeper *self, dkv_redis_mark *mark,
                     dkv_redis_lookout *lookout) {
    int order = dkv_version_cmp(lookout->seen.version, mark->version);
    bool is_new = mark->n_states != lookout->n_states;
    mark->n_states = lookout->n_states;
    if (order < 0 && dkv_seen_is_present(&lookout->seen)) {
        lookout->is_stale = true;
        mark->version = (dkv_version){0};
    }
    return is_new && (order > 0 || (self->group && !lookout->has_key));
}

dkv_redis_sight dkv_redis_sleeper_look(session *s, size_t *i) {
    dkv_redis_sleeper *self = s->sleeper;
    bool parks = false;
    for (size_t at = 0; at < self->n_keys; at++) {
        dkv_redis_lookout *lookout = lookout_of(self->entries[at].roster);
        if (!self->keys[at].len || !is_first(&self->entries[at])) continue;
        if (self->marks ? has_news(self, &self->marks[at], lookout) : lookout->has_key) {
            *i = at;
            return DKV_REDIS_SEES_KEY;
        }
        if (lookout->is_asking || self->is_time_up) continue;
        if (!at && self->may_park && lookout->is_busy) {
            parks = true;
            continue;
        }
        look_out(s, lookout, !at && self->may_park);
        if (!lookout->is_asking) return DKV_REDIS_LOOKS_AGAIN;
    }
    return parks ? DKV_REDIS_SEES_BUSY : DKV_REDIS_SEES_NOTHING;
}

/* A lookout that has failed while the command tried the key gets another try. */
void dkv_redis_sleeper_missed(session *s, size_t i) {
    const dkv_roster *roster = s->sleeper->entries[i].roster;
    if (!roster) return;
    lookout_of(roster)->has_key = lookout_of(roster)->is_busy = false;
    lookout_of(roster)->seen = DKV_SEEN_ABSENT; /* the same value may come again */
    free(s->sleeper->error);
    s->sleeper->error = NULL;
}

/* If the lookout knows an older state, the key may return to that one, as in rule 6. */
void dkv_redis_sleeper_was_refused(session *s, size_t i, dkv_version version) {
    dkv_redis_lookout *lookout = lookout_of(s->sleeper->entries[i].roster);
    lookout->has_key = lookout->is_busy = false;
    if (dkv_version_cmp(lookout->seen.version, version) < 0) lookout->seen = DKV_SEEN_ABSENT;
}

void dkv_redis_sleeper_has_read(session *s, size_t i, const dkv_version *version) {
    dkv_redis_mark *mark = &s->sleeper->marks[i];
    mark->version = version ? *version : (dkv_version){0};
    if (version) return;
    dkv_redis_lookout *lookout = lookout_of(s->sleeper->entries[i].roster);
    lookout->is_stale = true;
    mark->n_states = lookout->n_states;
}

void dkv_redis_alarm(session *s) {
    if (s->sleeper) s->sleeper->is_time_up = true;
}

/* ---- beginning and ending ---- */

int dkv_redis_sleeper_begin(session *s, dkv_type type, const dkv_slice *keys, size_t n_keys,
                            size_t bytes, uint64_t timeout_ms) {
    dkv_redis_sleeper *self = calloc(1, sizeof *self + n_keys * sizeof *self->entries);
    if (!self) return DKV_ERR_NO_MEMORY;
    if (type == DKV_TYPE_STREAM && !(self->marks = calloc(n_keys, sizeof *self->marks))) {
        free(self);
        return DKV_ERR_NO_MEMORY;
    }
    self->keys = keys;
    self->n_keys = n_keys;
    self->type = type;
    self->arrival = s->redis->sleepers.arrivals++;
    s->sleeper = self;
    s->sleeper_bytes = bytes + n_keys * DKV_ROSTER_ENTRY_BYTES;
    s->redis->port->set_alarm(s, timeout_ms);
    return DKV_OK;
}

void dkv_redis_sleeper_end(session *s) {
    dkv_redis_sleeper *self = s->sleeper;
    dkv_redis_sleepers *all = &s->redis->sleepers;
    if (!self) return;
    for (dkv_roster_entry *at = self->entries; at < self->entries + self->n_keys; at++) {
        dkv_redis_lookout *lookout = at->roster ? lookout_of(at->roster) : NULL;
        dkv_rosters_remove(&all->rosters, at);
        if (DKV_PLANTED(WAKE_NO_NEXT) && lookout && lookout->entry.next) continue;
        if (lookout) pass_on(s->redis, lookout);
    }
    all->n -= self->sleeps;
    all->bytes -= self->sleeps ? s->sleeper_bytes : 0;
    s->redis->port->set_alarm(s, 0);
    s->sleeper_bytes = 0;
    s->sleeper = NULL;
    free(self->error);
    free(self->marks);
    free(self);
}
