/* Reads a range of a snapshot. It asks all witnesses for their versions, chooses one for each key
 * by rules 7 and 8, and then gets each record once: from the own cut if that has it.
 *
 *   COMPARES -> FETCHES   compare: each witness has answered, or is gone
 *   FETCHES -> FETCHES    next_source: a witness has given what it can
 *   any -> end            end */
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "snapshot/internal.h"

#define READS_MAX 32u /* in flight */

typedef enum source_state {
    UNASKED,
    IS_ASKED,
    HAS_LISTED,
    IS_UNSURE,  /* it never counts here */
    HAS_NO_CUT, /* any more */
    IS_SILENT,
} source_state;

/* A witness among the replicas. */
typedef struct source {
    uint16_t member;
    source_state state;
    dkv_buf list;
    size_t at; /* the next entry */
} source;

/* A value that the span wants. */
typedef struct wanted {
    dkv_key_hash hash; /* first, for searches */
    dkv_version version;
    uint8_t holders; /* a mask of sources; 0: it has come */
} wanted;

typedef struct span {
    task task; /* first: a task is cast to its span */
    dkv_span asked;
    bool fetches;
    int err;
    int64_t heard_ns;
    unsigned majority;
    source sources[DKV_REPLICATION_MAX]; /* this node comes first */
    unsigned n_sources;
    wanted *all; /* ascending */
    size_t n, cap, n_got;
    unsigned current; /* the source that is asked for records ... */
    size_t next;      /* ... from this one on */
    unsigned reads;   /* in flight */
} span;

static void span_del(dkv_replica *replica, task *t) {
    span *s = (span *)t;
    dkv_replica_task_remove(replica, t);
    for (unsigned i = 0; i < s->n_sources; i++) dkv_buf_free(&s->sources[i].list);
    free(s->all);
    free(s);
}

static void end(dkv_replica *replica, const dkv_moment *at, span *s, int err) {
    dkv_span asked = s->asked;
    span_del(replica, &s->task);
    asked.ended(replica, at, asked.owner, err, asked.upto);
}

static bool is_own(const dkv_replica *replica, const source *from) {
    return from->member == replica->options.placement->self;
}

static bool is_overdue(const span *s, const dkv_moment *at) {
    return at->now_ns >= s->heard_ns + dkv_ns_of_ms(ANSWER_MS);
}

static void look_again(dkv_replica *replica, const dkv_moment *at, span *s) {
    dkv_replica_task_wake(replica, &s->task, at->now_ns + dkv_ns_of_ms(5 * LOOK_MS));
}

/* ---- choosing versions ---- */

static unsigned count(const span *s, source_state state) {
    unsigned n = 0;
    for (unsigned i = 0; i < s->n_sources; i++) n += s->sources[i].state == state;
    return n;
}

static int why_short(const span *s) {
    return count(s, IS_SILENT) ? DKV_ERR_UNAVAILABLE : DKV_ERR_PRECONDITION;
}

static dkv_key_hash hash_at(const source *from) {
    const uint8_t *entry = from->list.data + from->at;
    return (dkv_key_hash){dkv_le64(entry), dkv_le64(entry + 8)};
}

/* The lowest hash of the span that is still in a list. False if there is none. */
static bool find_lowest(const span *s, dkv_key_hash *out) {
    bool is_found = false;
    *out = s->asked.upto;
    for (const source *from = s->sources; from < s->sources + s->n_sources; from++) {
        if (from->at == from->list.len || dkv_key_hash_cmp(hash_at(from), *out) > 0) continue;
        *out = hash_at(from);
        is_found = true;
        if (DKV_PLANTED(SKIP_LACKING_KEY)) break;
    }
    return is_found && !(DKV_PLANTED(SKIP_LACKING_KEY) && s->sources->at == s->sources->list.len);
}

/* Takes the entries of one->hash from the lists, and chooses among them. *size is as in the entry,
 * or 1 for no record. Returns whether a majority agrees. */
static bool choose(span *s, wanted *one, uint32_t *size) {
    dkv_version versions[DKV_REPLICATION_MAX] = {0};
    uint32_t sizes[DKV_REPLICATION_MAX];
    for (unsigned i = 0; i < s->n_sources; i++) {
        source *from = &s->sources[i];
        sizes[i] = 1;
        if (from->at == from->list.len || dkv_key_hash_cmp(hash_at(from), one->hash)) continue;
        versions[i] = dkv_version_at(from->list.data + from->at + 16);
        sizes[i] = dkv_le32(from->list.data + from->at + 32);
        from->at += DKV_CUT_ENTRY_BYTES;
    }
    *size = 1;
    for (unsigned i = 0; i < s->n_sources; i++) {
        unsigned holders = 0;
        if (s->sources[i].state != HAS_LISTED) continue;
        for (unsigned k = 0; k < s->n_sources; k++) {
            bool is_same =
                !dkv_version_cmp(versions[k], versions[i]) && !((sizes[k] ^ sizes[i]) & 1);
            is_same |= sizes[k] & sizes[i] & 1 && !s->asked.is_decision;
            if (is_same && s->sources[k].state == HAS_LISTED) holders |= 1u << k;
        }
        bool is_agreed =
            (unsigned)__builtin_popcount(holders) >= s->majority || DKV_PLANTED(READ_ONE_WITNESS);
        if (s->asked.is_decision && DKV_PLANTED(PREFER_COMMIT)) { /* a commit is longest */
            if (sizes[i] < *size) continue;
            *one = (wanted){one->hash, versions[i], (uint8_t)holders};
            *size = sizes[i];
            continue;
        }
        if (!is_agreed && s->asked.is_decision && DKV_PLANTED(IGNORE_LONE_COMMIT)) continue;
        if (!is_agreed && dkv_version_cmp(versions[i], one->version) <= 0) continue;
        *one = (wanted){one->hash, versions[i], (uint8_t)holders};
        *size = sizes[i];
        if (is_agreed) return true;
    }
    return DKV_PLANTED(PREFER_COMMIT);
}

/* Fills `all`, and ends the span earlier if the records would not fit. */
static int choose_all(const dkv_replica *replica, span *s) {
    bool has_all = !count(s, HAS_NO_CUT) && !count(s, IS_SILENT);
    uint64_t bytes = 0;
    dkv_key_hash hash, before = {0};
    if (count(s, HAS_LISTED) < s->majority) return why_short(s);
    for (; find_lowest(s, &hash); before = hash) {
        wanted one = {.hash = hash};
        uint32_t size;
        bool is_agreed = choose(s, &one, &size);
        if (s->asked.is_decision && !is_agreed && !has_all && !DKV_PLANTED(GUESS_DECISION)) {
            return why_short(s);
        }
        *s->asked.may_vary |= !is_agreed && !has_all;
        bool is_here = one.holders & 1 && is_own(replica, s->sources);
        if (size & 1 || (is_here && !dkv_search_has(s->asked.search, hash.token))) continue;
        bytes += size >> 1;
        if (s->n && bytes > SPAN_BYTES_MAX) {
            s->asked.upto = before;
            break;
        }
        wanted *all = dkv_grow(s->all, s->n, &s->cap, sizeof *all);
        if (!all) return DKV_ERR_NO_MEMORY;
        s->all = all;
        all[s->n++] = one;
    }
    return DKV_OK;
}

/* ---- records ---- */

static int by_hash(const void *a, const void *b) {
    return dkv_key_hash_cmp(*(const dkv_key_hash *)a, *(const dkv_key_hash *)b);
}

static bool ask_for(dkv_replica *replica, const dkv_moment *at, span *s, dkv_key_hash hash) {
    const source *from = &s->sources[s->current];
    uint64_t id = s->asked.handle->id;
    if (is_own(replica, from)) return !dkv_witness_read(replica, id, hash, s->task.id);
    dkv_message message = {.kind = DKV_MSG_CUT, .id = s->task.id};
    message.cut = (dkv_cut_body){.step = DKV_CUT_RECORD, .snapshot = id, .from = hash};
    return dkv_peers_send(replica->options.peers, at, from->member, &message);
}

/* Late answers of the source before no longer reach the span. */
static void next_source(dkv_replica *replica, const dkv_moment *at, span *s) {
    s->current++;
    s->next = s->reads = 0;
    s->heard_ns = at->now_ns;
    if (!s->err) s->err = dkv_replica_task_renew(replica, &s->task);
}

static void fetch(dkv_replica *replica, const dkv_moment *at, span *s) {
    while (!s->err && s->n_got < s->n && s->current < s->n_sources) {
        const source *from = &s->sources[s->current];
        for (; s->next < s->n && s->reads < READS_MAX; s->next++) {
            const wanted *one = &s->all[s->next];
            if (one->holders >> s->current & 1) s->reads += ask_for(replica, at, s, one->hash);
        }
        bool is_gone = !is_own(replica, from) &&
                       (is_overdue(s, at) ||
                        dkv_peers_reach(replica->options.peers, from->member) != DKV_REACH_UP);
        if (s->reads && !is_gone) {
            look_again(replica, at, s);
            return;
        }
        next_source(replica, at, s);
    }
    end(replica, at, s, s->err ? s->err : s->n_got < s->n ? DKV_ERR_UNAVAILABLE : DKV_OK);
}

/* `record` is NULL after an error. */
static void take(dkv_replica *replica, const dkv_moment *at, span *s, const dkv_record *record) {
    if (!s->fetches || !s->reads) return;
    dkv_key_hash hash = record ? dkv_record_hash(record) : (dkv_key_hash){0};
    wanted *one = record ? bsearch(&hash, s->all, s->n, sizeof *s->all, by_hash) : NULL;
    s->reads--;
    s->heard_ns = at->now_ns;
    if (one && one->holders && !dkv_version_cmp(one->version, record->version)) {
        one->holders = 0;
        s->n_got++;
        s->err = s->asked.got(s->asked.owner, hash, record);
    }
    if (s->err || s->reads % (READS_MAX / 2) == 0) fetch(replica, at, s);
}

/* ---- versions ---- */

static void note_versions(span *s, source *from, const dkv_cut_body *reply) {
    bool is_valid = !reply->err && dkv_key_hash_cmp(reply->upto, s->asked.from) >= 0;
    if (!is_valid || dkv_buf_append(&from->list, reply->list)) {
        from->state = reply->err == DKV_ERR_NOT_FOUND ? HAS_NO_CUT : IS_SILENT;
        return;
    }
    from->state = reply->is_unsure ? IS_UNSURE : HAS_LISTED;
    if (dkv_key_hash_cmp(reply->upto, s->asked.upto) < 0) s->asked.upto = reply->upto;
}

static void consult(dkv_replica *replica, const dkv_moment *at, span *s, source *from) {
    dkv_message message = {.kind = DKV_MSG_CUT, .id = s->task.id};
    message.cut = (dkv_cut_body){.step = DKV_CUT_VERSIONS,
                                 .snapshot = s->asked.handle->id,
                                 .databases = s->asked.databases,
                                 .from = s->asked.from,
                                 .upto = s->asked.upto};
    if (is_own(replica, from)) {
        dkv_cut_body reply = dkv_witness_answer(replica, at, &message.cut);
        note_versions(s, from, &reply);
        return;
    }
    dkv_reach reach = dkv_peers_want(replica->options.peers, at, from->member);
    if (reach == DKV_REACH_DOWN || is_overdue(s, at)) {
        from->state = IS_SILENT;
    } else if (reach != DKV_REACH_UP) { /* a question is lost with its link */
        from->state = UNASKED;
    } else if (from->state == UNASKED) {
        if (dkv_peers_send(replica->options.peers, at, from->member, &message)) {
            from->state = IS_ASKED;
        }
    }
}

static void compare(dkv_replica *replica, const dkv_moment *at, span *s) {
    for (source *from = s->sources; from < s->sources + s->n_sources; from++) {
        if (from->state <= IS_ASKED) consult(replica, at, s, from);
    }
    if (count(s, UNASKED) + count(s, IS_ASKED)) {
        look_again(replica, at, s);
        return;
    }
    s->err = choose_all(replica, s);
    s->fetches = true;
    s->heard_ns = at->now_ns;
    fetch(replica, at, s);
}

/* ---- events ---- */

static void span_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    span *s = (span *)t;
    if (s->asked.handle->epoch != replica->options.placement->map->epoch) {
        end(replica, at, s, DKV_ERR_PRECONDITION);
    } else {
        (s->fetches ? fetch : compare)(replica, at, s);
    }
}

static void span_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                          const dkv_message *message) {
    span *s = (span *)t;
    const dkv_cut_body *reply = &message->cut;
    if (message->kind != DKV_MSG_CUT_REPLY) return;
    if (reply->step == DKV_CUT_RECORD) {
        take(replica, at, s, reply->record.key.len ? &reply->record : NULL);
        return;
    }
    for (source *from = s->sources; from < s->sources + s->n_sources; from++) {
        if (from->member != peer || from->state > IS_ASKED) continue;
        note_versions(s, from, reply);
        span_due(replica, at, t);
        return;
    }
}

static void span_stored(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    take(replica, at, (span *)t, event->err ? NULL : &event->record);
}

static const dkv_task_kind span_kind = {
    .answered = span_answered, .stored = span_stored, .due = span_due, .del = span_del};

int dkv_span_begin(dkv_replica *replica, const dkv_moment *at, const dkv_span *asked) {
    dkv_replicas replicas;
    unsigned n = 0;
    span *s = calloc(1, sizeof *s);
    if (!s) return DKV_ERR_NO_MEMORY;
    s->asked = *asked;
    s->heard_ns = at->now_ns;
    dkv_placement_find(replica->options.placement, asked->from.token, &replicas);
    for (; replicas.reads >> n & 1; n++) {
        if (!dkv_handle_names(asked->handle, replicas.list[n])) continue;
        source *added = &s->sources[s->n_sources++];
        added->member = replicas.list[n];
        if (!is_own(replica, added)) continue;
        added->member = s->sources[0].member;
        s->sources[0].member = replicas.list[n];
    }
    s->majority = n / 2 + 1;
    int err = dkv_replica_task_add(replica, &s->task, &span_kind);
    if (!err) err = dkv_replica_task_set_timer(replica, &s->task, at->now_ns);
    if (err) span_del(replica, &s->task);
    return err;
}
