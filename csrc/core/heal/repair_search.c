/* Finds the records in which a repair's two nodes differ, by sums and lists; see repair.h. */
#include <string.h>

#include "base/plant.h"
#include "heal/horizon.h"
#include "heal/repair.h"

#define FEW_RECORDS 8u /* on both sides together: listed, not cut */
#define SEND_PAGE 256u /* records looked up at a time in a range that the peer lacks */

/* ---- comparing ---- */

/* True if the peer is fetching what it lacks of the share in its own repair. The share then stays
 * dirty, so that it is compared again. But a node that is not in sync sends its records itself:
 * only so does it learn which of them were deleted and forgotten, and until then it has not caught
 * up. */
static bool leaves_to_peer(repair *rep, const dkv_moment *at, uint32_t share) {
    if (trust_of(rep)->states[share] == DKV_SHARE_LOST && trust_of(rep)->horizons.latest)
        return false;
    bool leaves = (rep->marks[share] & MARK_WHOLE) && dkv_heal_yields(rep->heal, at, rep->peer) &&
                  !dkv_repair_drops(rep, rep->peer, share);
    if (leaves) rep->marks[share] |= MARK_RECHECK;
    return leaves;
}

/* The range `r`, a part of a compared range, differs: chooses the next step by the number of
 * records on each side. */
static void refine(repair *rep, const dkv_moment *at, const range *r, uint64_t own,
                   uint64_t theirs) {
    range next = *r;
    if (theirs == 0 && leaves_to_peer(rep, at, r->share)) return;
    if (theirs == 0) {
        next.step = SEND;
    } else if (own == 0 || own + theirs <= FEW_RECORDS || r->from.token == r->last) {
        next.step = LIST;
    } else {
        next.step = SUM_PARTS;
    }
    dkv_repair_push_range(rep, next);
}

static void compare_parts(repair *rep, const dkv_moment *at, const work *w, const dkv_sums *sums) {
    uint32_t parts = w->ranges[0].step == SUM_WHOLE ? 1 : DKV_SUMS_PARTS_MAX;
    for (uint32_t i = 0; i < w->n; i++) {
        range r = w->ranges[i];
        bool skipped = DKV_PLANTED(SKIP_LAST_RANGE) && i + 1 == w->n;
        for (uint32_t part = 0; part < parts && !skipped; part++) {
            range cut = r;
            uint32_t k = i * parts + part;
            if (!dkv_range_part(r.from.token, r.last, parts, part, &cut.from.token, &cut.last)) {
                continue;
            }
            dkv_store_range own = dkv_store_digest(store_of(rep), cut.from.token, cut.last);
            if (own.records == sums->counts[k] && own.digest.lo == sums->digests[k]) continue;
            refine(rep, at, &cut, own.records, sums->counts[k]);
        }
        dkv_repair_remove_open(rep, at, r.share);
    }
}

/* Whether one of the two nodes has a tombstone that the other one may have forgotten already. */
static bool is_forgotten(const repair *rep, uint64_t token, const dkv_store_entry *own,
                         const dkv_list *list, uint32_t k) {
    if (own && list) return false;
    if (own) return dkv_horizon_ignores(replica_of(rep), token, own->version, own->kind);
    dkv_kind kind = list->sizes[k] & 1 ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE;
    return dkv_horizon_ignores(replica_of(rep), token,
                               (dkv_version){list->hlcs[k], list->origins[k]}, kind);
}

/* `time` if a write with this version may still be in flight; otherwise 0. */
static dkv_hlc if_fresh(const dkv_moment *at, dkv_hlc time) {
    bool is_fresh = dkv_hlc_ms(time) + DKV_HEAL_FRESH_MS > at->wall_ms;
    return is_fresh && !DKV_PLANTED(CHASE_HOT_KEY) ? time : 0;
}

/* Compares one record, of which the peer's list, this node, or both have a version. Adds a transfer
 * if they differ. */
static void compare_record(repair *rep, const dkv_moment *at, uint32_t share, dkv_key_hash hash,
                           const dkv_store_entry *own, const dkv_list *list, uint32_t k) {
    transfer t = {.hash = hash, .share = share, .is_new = !own || !list};
    if (is_forgotten(rep, hash.token, own, list, k)) {
        if (DKV_PLANTED(COUNT_FORGOTTEN)) dkv_repair_fail_share(rep, share);
        return;
    }
    int newer = own ? 1 : -1; /* > 0: this node's version is newer */
    if (own && list) {
        newer = dkv_version_cmp(own->version, (dkv_version){list->hlcs[k], list->origins[k]});
        uint32_t size = own->len_bytes << 1 | (own->kind == DKV_KIND_TOMBSTONE);
        /* The log may have tombstones of the same version in different lengths (store/guards.h).
         * One node may have a tombstone instead of a value that has expired (horizon.h, rule 8). */
        bool may_differ = (size & list->sizes[k] & 1) ||
                          ((size ^ list->sizes[k]) & 1 &&
                           dkv_horizon_is_old(replica_of(rep), hash.token, own->version));
        if (newer == 0 && size != list->sizes[k] && !may_differ) {
            dkv_replica_log_conflict(at, own->version);
            dkv_repair_fail_share(rep, share);
        }
    }
    if (newer == 0) return;
    if (DKV_PLANTED(REPAIR_WITH_OLDER) && own && list) newer = -newer;
    t.fetch = newer < 0;
    t.fresh = if_fresh(at, t.fetch ? list->hlcs[k] : own->version.hlc);
    if (!t.fetch && !t.fresh && leaves_to_peer(rep, at, share)) return;
    t.len_bytes = t.fetch ? list->sizes[k] >> 1 : own->len_bytes;
    t.is_value = t.fetch ? !(list->sizes[k] & 1) : own->kind == DKV_KIND_VALUE;
    dkv_repair_push_transfer(rep, t);
}

/* Finds the differences between the peer's list and this node's records in the same range. */
static void compare_list(repair *rep, const dkv_moment *at, const range *r, const dkv_list *list) {
    dkv_key_hash from = r->from;
    bool inside = true; /* false when `from` has passed the last hash */
    for (uint32_t k = 0;;) {
        dkv_key_hash hash;
        dkv_store_entry own;
        bool has_own =
            inside && !dkv_store_next(store_of(rep), from, &hash, &own) && hash.token <= r->last;
        bool has_theirs = k < list->n && list->tokens[k] <= r->last;
        /* The rest of the range is requested next if the peer has more records than it could
         * list. */
        if (!has_theirs && (list->more || !has_own)) return;
        dkv_key_hash named = {0, 0};
        if (has_theirs) named = (dkv_key_hash){list->tokens[k], list->tags[k]};
        int order = !has_own ? 1 : !has_theirs ? -1 : dkv_key_hash_cmp(hash, named);
        compare_record(rep, at, r->share, order <= 0 ? hash : named, order <= 0 ? &own : NULL,
                       order >= 0 ? list : NULL, k);
        if (order >= 0) k++;
        if (order <= 0) {
            from = hash;
            inside = dkv_key_hash_next(&from);
        }
    }
}

static void continue_list(repair *rep, const range *r, const dkv_list *list) {
    range rest = *r;
    rest.from = (dkv_key_hash){list->tokens[list->n - 1], list->tags[list->n - 1]};
    if (dkv_key_hash_next(&rest.from) && rest.from.token <= rest.last)
        dkv_repair_push_range(rep, rest);
}

/* Adds transfers for the next records of a range in which the peer has none. */
static void send_page(repair *rep, const dkv_moment *at, range r) {
    dkv_key_hash hash;
    dkv_store_entry own;
    for (unsigned i = 0; i < SEND_PAGE; i++) {
        if (dkv_store_next(store_of(rep), r.from, &hash, &own) || hash.token > r.last) break;
        bool is_value = own.kind == DKV_KIND_VALUE;
        if (!is_forgotten(rep, hash.token, &own, NULL, 0)) {
            dkv_repair_push_transfer(rep, (transfer){hash, r.share, own.len_bytes, is_value, false,
                                                     true, if_fresh(at, own.version.hlc)});
        }
        r.from = hash;
        if (!dkv_key_hash_next(&r.from)) break;
        if (i == SEND_PAGE - 1) dkv_repair_push_range(rep, r);
    }
    dkv_repair_remove_open(rep, at, r.share);
}

/* ---- asking ---- */

static void ask_sums(repair *rep, const dkv_moment *at, const work *w) {
    uint64_t bounds[2 * DKV_SUMS_RANGES_MAX];
    for (uint32_t i = 0; i < w->n; i++) {
        bounds[2 * i] = w->ranges[i].from.token;
        bounds[2 * i + 1] = w->ranges[i].last;
    }
    dkv_message message = {.kind = DKV_MSG_SUMS, .id = w->task.id};
    uint32_t parts = w->ranges[0].step == SUM_WHOLE ? 1 : DKV_SUMS_PARTS_MAX;
    message.sums = (dkv_sums_request){w->n, parts, bounds};
    dkv_repair_send_to_peer(rep, at, &message);
}

static void ask_list(repair *rep, const dkv_moment *at, const work *w) {
    dkv_message message = {.kind = DKV_MSG_LIST, .id = w->task.id};
    message.list = (dkv_list_request){w->ranges[0].from, w->ranges[0].last};
    dkv_repair_send_to_peer(rep, at, &message);
}

/* True if the repair with another peer is transferring records of the share, so that each record is
 * transferred only once. Hints do not respect claims: they are few, and do not cover whole
 * shares. */
static bool is_claimed_elsewhere(const repair *rep, uint32_t share) {
    uint16_t claimer = rep->heal->claims[share];
    return (rep->marks[share] & MARK_WHOLE) && claimer && claimer != rep->peer + 1u;
}

static void claim(repair *rep, uint32_t share) {
    if (rep->marks[share] & MARK_WHOLE) rep->heal->claims[share] = (uint16_t)(rep->peer + 1);
}

bool dkv_repair_find_next(repair *rep) {
    for (size_t i = rep->stack_len; i-- > 0;) {
        range found = rep->stack[i];
        if (!is_claimed_elsewhere(rep, found.share)) {
            rep->stack[i] = rep->stack[rep->stack_len - 1];
            rep->stack[rep->stack_len - 1] = found;
            return true;
        }
        rep->stack[i].step = SUM_WHOLE;
    }
    return false;
}

/* Takes as many ranges from the stack as fit into one request. All have the same step as the
 * top. */
static work *take_ranges(repair *rep) {
    const range *top = &rep->stack[rep->stack_len - 1];
    size_t most = top->step == LIST ? 1 : DKV_SUMS_RANGES_MAX, n = 1;
    if (most > rep->stack_len) most = rep->stack_len;
    while (n < most && top[-(ptrdiff_t)n].step == top->step &&
           !is_claimed_elsewhere(rep, top[-(ptrdiff_t)n].share)) {
        n++;
    }
    work *w = dkv_repair_work_new(rep, n);
    if (!w) return NULL;
    w->n = (uint32_t)n;
    rep->stack_len -= n;
    memcpy(w->ranges, &rep->stack[rep->stack_len], n * sizeof *w->ranges);
    for (size_t i = 0; i < n && w->ranges[0].step != SUM_WHOLE; i++) claim(rep, w->ranges[i].share);
    return w;
}

bool dkv_repair_ask_next(repair *rep, const dkv_moment *at) {
    range top = rep->stack[rep->stack_len - 1];
    if (top.step == SEND) {
        rep->stack_len--;
        send_page(rep, at, top);
        return true;
    }
    work *w = take_ranges(rep);
    if (!w) return false;
    rep->asks_in_flight++;
    if (top.step == LIST) {
        ask_list(rep, at, w);
    } else {
        ask_sums(rep, at, w);
    }
    return true;
}

/* ---- answers ---- */

/* The peer may have forgotten deletions in this range. So this node must know the horizon there
 * before it can be in sync (horizon.h, rule 9). */
static void learn_horizon(repair *rep, const range *r, dkv_hlc horizon) {
    if (dkv_trust_learn_horizon(trust_of(rep), r->from.token, r->last, horizon)) {
        dkv_repair_fail_share(rep, r->share);
    }
}

/* True if the list stays within its range. Otherwise the repair might never end, or fetch records
 * that this node does not replicate. */
static bool is_within(const dkv_list *list, const range *r) {
    if (list->n == 0) return true;
    dkv_key_hash first = {list->tokens[0], list->tags[0]};
    return dkv_key_hash_cmp(first, r->from) >= 0 && list->tokens[list->n - 1] <= r->last;
}

static void listed(work *w, const dkv_moment *at, const dkv_list *list) {
    repair *rep = w->repair;
    range r = w->ranges[0];
    dkv_repair_note_serves(rep, at, list->serves);
    learn_horizon(rep, &r, list->horizon);
    if (is_within(list, &r)) {
        compare_list(rep, at, &r, list);
        if (list->more) continue_list(rep, &r, list);
    } else {
        dkv_repair_fail_share(rep, r.share);
    }
    dkv_repair_remove_open(rep, at, r.share);
}

static void ask_end(work *w) {
    w->repair->asks_in_flight--;
    dkv_repair_work_del(w);
}

void dkv_repair_ask_answered(work *w, const dkv_moment *at, const dkv_message *message) {
    range_step step = w->ranges[0].step;
    uint32_t parts = step == SUM_WHOLE ? 1 : DKV_SUMS_PARTS_MAX;
    if (step == LIST && message->kind == DKV_MSG_LIST_REPLY) {
        listed(w, at, &message->list_reply);
    } else if (step != LIST && message->kind == DKV_MSG_SUMS_REPLY &&
               message->sums_reply.n == w->n * parts) {
        for (uint32_t i = 0; i < w->n && i < message->sums_reply.n_ranges; i++) {
            learn_horizon(w->repair, &w->ranges[i], message->sums_reply.horizons[i]);
        }
        compare_parts(w->repair, at, w, &message->sums_reply);
    } else {
        for (uint32_t i = 0; i < w->n; i++) {
            dkv_repair_fail_share(w->repair, w->ranges[i].share);
            dkv_repair_remove_open(w->repair, at, w->ranges[i].share);
        }
    }
    ask_end(w);
}
