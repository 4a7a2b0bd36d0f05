/* A repair with one peer, see heal.h.
 *
 *     stack of ranges --SUMS--> differing parts --> stack
 *                     --LIST--> differing records --> transfers --FETCH--> own store
 *                     own index where the peer has nothing    --own store--> APPLY
 *
 * Each range, request and transfer belongs to a share, and is counted in its `open`. Before
 * finished work is taken off this count, the work that follows from it is added. So the count
 * reaches 0 only when the share is done. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/plant.h"
#include "heal/arrivals.h"
#include "heal/horizon.h"
#include "heal/internal.h"
#include "heal/margin.h"
#include "store/pages.h"

#define ASKS_MAX 32u                /* requests for sums and lists in flight */
#define FEW_RECORDS 8u              /* on both sides together: listed, not cut */
#define TRANSFERS_WAITING_MAX 4096u /* found but not started; then the search pauses */
#define SEND_PAGE 256u              /* records looked up at a time in a range that the peer lacks */
#define PAUSE_MS 50u                /* pause after BUSY */
#define LEFT_OUT_MAX 4096u          /* transfers that are left out before other events come first */

/* What is done next with a range. */
typedef enum range_step {
    SUM_WHOLE, /* ask for the sum of the range */
    SUM_PARTS, /* ask for the sums of its parts */
    LIST,
    SEND, /* send all its records: the peer has none there */
} range_step;

typedef struct range {
    dkv_key_hash from; /* the tag is 0, except when a list continues */
    uint64_t last;
    uint32_t share;
    range_step step;
} range;

/* A record to transfer between the two nodes. */
typedef struct transfer {
    dkv_key_hash hash;
    uint32_t share;
    uint32_t len_bytes;
    bool is_value; /* not a tombstone */
    bool fetch;    /* fetch it, because the peer has the newer version; otherwise send it */
    bool is_new;   /* the receiver does not have the key */
    dkv_hlc fresh; /* the time of its version if that is fresh (heal.h, invariant 6); otherwise 0 */
} transfer;

/* A request for sums or a list, or a transfer, in flight. */
typedef struct work {
    task task; /* first: a task is cast to its work */
    repair *repair;
    struct work *next, **link; /* in repair.works */
    bool is_transfer;
    bool erases; /* the peer has forgotten the key, so the own record is replaced by a tombstone */
    transfer transfer;
    uint32_t n; /* number of ranges in the request */
    range ranges[];
} work;

struct repair {
    dkv_heal *heal;
    const dkv_task_kind *kind; /* of its works */
    uint16_t peer;
    range *stack;
    size_t stack_len, stack_cap;
    transfer *transfers;
    size_t transfers_len, transfers_cap;
    uint32_t *open; /* by share: number of its ranges, requests and transfers */
    uint8_t *marks; /* by share: a mask of MARK_* */
    uint32_t open_shares;
    work *works;
    uint32_t asks_in_flight, transfers_in_flight;
    uint64_t bytes_in_flight; /* of transfers */
    uint32_t left_out;        /* transfers that were not necessary or not possible */
    int64_t
        resume_ns; /* the repair pauses until then, to keep its speed or after BUSY; 0: no pause */
    int64_t heard_ns; /* when the repair started, or the last answer arrived */
    bool peer_serves; /* the peer's last answer, however old, has reported clients */
    bool is_recent;   /* it has only hints for records after the closed time */
    bool failed;      /* some share could not be finished */
};

enum {
    MARK_WHOLE = 1,   /* all of the share is compared, not only its hints */
    MARK_FAILED = 2,  /* something in it could not be compared or transferred */
    MARK_RECHECK = 4, /* it stays dirty although nothing failed */
    MARK_CHANGED = 8, /* the transfer of a record that is not fresh has ended */
    MARK_UNSENT = 16, /* the peer has no room for a record */
    MARK_LACKS = 32,  /* this node has left out a record that the peer has */
    MARK_AGAIN = 64,  /* this repair compares it once more */
};

static dkv_replica *replica_of(const repair *rep) {
    return rep->heal->replica;
}

static dkv_trust *trust_of(const repair *rep) {
    return rep->heal->replica->options.trust;
}

static dkv_store *store_of(const repair *rep) {
    return rep->heal->replica->options.store;
}

/* ---- open work by share ---- */

static void add_open(repair *rep, uint32_t share) {
    if (rep->open[share]++ == 0) rep->open_shares++;
}

static void fail_share(repair *rep, uint32_t share) {
    rep->marks[share] |= MARK_FAILED;
    rep->failed = true;
}

/* Lets other repairs transfer records of the share. */
static void release_claim(repair *rep, uint32_t share) {
    if (rep->heal->claims[share] == rep->peer + 1u) rep->heal->claims[share] = 0;
}

static void push_share(repair *rep, uint32_t share);

/* A full peer must fetch what it has room for itself, so it must hear that it lacks records. */
static void note_unsent(repair *rep, const dkv_moment *at, uint32_t share) {
    dkv_peers *peers = replica_of(rep)->options.peers;
    dkv_heal_mark_unsent(rep->heal, rep->peer, share);
    int err = dkv_peers_write_err(peers, rep->peer);
    if (!dkv_err_is_full(err)) return;
    if (!dkv_has(dkv_peers_feature_level(peers), DKV_FEATURE_CATCHING_UP)) return;
    uint64_t token = rep->heal->shares->all[share].last;
    dkv_message message = {.kind = DKV_MSG_MISSED, .missed = {rep->peer, 1, &token}};
    dkv_peers_tell(peers, at, rep->peer, &message);
}

/* Invariant 2 of heal.h. */
static bool awaits_disk(const repair *rep, uint32_t share) {
    return trust_of(rep)->states[share] != DKV_SHARE_IN_SYNC &&
           dkv_store_has_unwritten(replica_of(rep)->options.store) && !DKV_PLANTED(FILL_UNWRITTEN);
}

static void remove_open(repair *rep, const dkv_moment *at, uint32_t share) {
    assert(rep->open[share] > 0);
    if (--rep->open[share] > 0) return;
    rep->open_shares--;
    release_claim(rep, share);
    if (awaits_disk(rep, share)) fail_share(rep, share);
    uint8_t marks = rep->marks[share];
    rep->marks[share] = 0;
    if (marks & MARK_CHANGED) dkv_heal_share_changed(rep->heal, rep->peer, share);
    if ((marks & (MARK_WHOLE | MARK_FAILED | MARK_LACKS | MARK_AGAIN)) == MARK_WHOLE) {
        dkv_heal_catch_up(rep->heal, rep->peer, share);
    }
    if (marks & (MARK_FAILED | MARK_RECHECK)) {
        dkv_heal_mark_dirty(rep->heal, rep->peer, share);
        return;
    }
    if (marks & MARK_AGAIN) {
        push_share(rep, share);
        return;
    }
    if (marks & MARK_UNSENT) note_unsent(rep, at, share);
    if ((marks & MARK_WHOLE) && !(marks & MARK_LACKS)) {
        dkv_heal_share_compared(rep->heal, at, rep->peer, share);
    }
}

/* Adds a range. Without memory its share fails. */
static void push_range(repair *rep, range r) {
    range *stack = dkv_grow(rep->stack, rep->stack_len, &rep->stack_cap, sizeof *stack);
    if (!stack) {
        fail_share(rep, r.share);
        return;
    }
    rep->stack = stack;
    rep->stack[rep->stack_len++] = r;
    add_open(rep, r.share);
}

static void push_share(repair *rep, uint32_t share) {
    const dkv_share *whole = &rep->heal->shares->all[share];
    rep->marks[share] |= MARK_WHOLE;
    push_range(rep, (range){{whole->first, 0}, whole->last, share, SUM_WHOLE});
}

static void push_transfer(repair *rep, transfer t) {
    if (DKV_PLANTED(SKIP_TOMBSTONE) && t.is_new && !t.is_value && dkv_trust_in_sync(trust_of(rep)))
        return;
    transfer *transfers =
        dkv_grow(rep->transfers, rep->transfers_len, &rep->transfers_cap, sizeof *transfers);
    if (!transfers) {
        fail_share(rep, t.share);
        return;
    }
    rep->transfers = transfers;
    rep->transfers[rep->transfers_len++] = t;
    add_open(rep, t.share);
}

/* ---- creation ---- */

static void take_hints(repair *rep) {
    heal_peer *peer = &rep->heal->peers[rep->peer];
    for (size_t i = 0; i < peer->hints.cap; i++) {
        if (!peer->hints.slots[i].value) continue;
        uint64_t token = peer->hints.slots[i].key;
        int64_t share = dkv_shares_find(rep->heal->shares, token);
        if (share < 0 || (rep->marks[share] & MARK_WHOLE)) continue; /* covered anyway */
        push_range(rep, (range){{token, 0}, token, (uint32_t)share, LIST});
    }
    rep->heal->n_hints -= (uint32_t)peer->hints.len;
    dkv_map_free(&peer->hints);
    peer->has_old_hints = false;
}

static void take_dirty(repair *rep) {
    heal_peer *peer = &rep->heal->peers[rep->peer];
    for (uint32_t i = rep->heal->shares->n; i-- > 0 && peer->n_dirty > 0;) {
        if (!dkv_heal_is_due(rep->heal, rep->peer, i)) continue;
        peer->dirty[i] = 0;
        peer->n_dirty--;
        rep->heal->n_dirty--;
        push_share(rep, i);
    }
}

int dkv_repair_new(dkv_heal *heal, const dkv_moment *at, uint16_t peer, const dkv_task_kind *kind,
                   repair **out) {
    repair *rep = calloc(1, sizeof *rep);
    if (!rep) return DKV_ERR_NO_MEMORY;
    rep->heal = heal;
    rep->kind = kind;
    rep->peer = peer;
    rep->heard_ns = at->now_ns;
    rep->open = calloc(heal->shares->n, sizeof *rep->open);
    rep->marks = calloc(heal->shares->n, sizeof *rep->marks);
    if (!rep->open || !rep->marks) {
        free(rep->open);
        free(rep->marks);
        free(rep);
        return DKV_ERR_NO_MEMORY;
    }
    if (!dkv_heal_waits(heal, at, peer)) take_dirty(rep);
    rep->is_recent = !rep->open_shares && !heal->peers[peer].has_old_hints;
    take_hints(rep);
    *out = rep;
    return DKV_OK;
}

static work *work_new(repair *rep, size_t n_ranges) {
    work *w = calloc(1, sizeof *w + n_ranges * sizeof(range));
    if (!w) return NULL;
    if (dkv_replica_task_add(replica_of(rep), &w->task, rep->kind)) {
        free(w);
        return NULL;
    }
    w->repair = rep;
    w->next = rep->works;
    w->link = &rep->works;
    if (w->next) w->next->link = &w->next;
    rep->works = w;
    return w;
}

static void work_del(work *w) {
    dkv_replica_task_remove(replica_of(w->repair), &w->task);
    *w->link = w->next;
    if (w->next) w->next->link = w->link;
    free(w);
}

void dkv_repair_del(repair *rep) {
    if (!rep) return;
    while (rep->works) work_del(rep->works);
    for (uint32_t i = 0; i < rep->heal->shares->n; i++) {
        release_claim(rep, i);
        if (rep->marks[i] & MARK_CHANGED) dkv_heal_share_changed(rep->heal, rep->peer, i);
        /* Without memory, a share may have failed before any of its work was counted. */
        bool is_undone = rep->open[i] || (rep->marks[i] & MARK_FAILED);
        if (is_undone) dkv_heal_mark_dirty(rep->heal, rep->peer, i);
    }
    free(rep->stack);
    free(rep->transfers);
    free(rep->open);
    free(rep->marks);
    free(rep);
}

static int64_t stall_ns(const repair *rep) {
    return rep->heard_ns + dkv_ns_of_ms(DKV_HEAL_STALL_MS);
}

int64_t dkv_repair_due_ns(const repair *rep) {
    return rep->resume_ns ? rep->resume_ns : stall_ns(rep);
}

bool dkv_repair_stalled(const repair *rep, const dkv_moment *at) {
    return at->now_ns >= stall_ns(rep);
}

bool dkv_repair_ended(const repair *rep, bool *failed) {
    *failed = rep->failed;
    return rep->open_shares == 0;
}

bool dkv_repair_is_recent(const repair *rep) {
    return rep->is_recent;
}

void dkv_repair_recheck(repair *rep, uint32_t share) {
    if (rep->open[share]) rep->marks[share] |= MARK_AGAIN;
    rep->is_recent = false;
}

uint16_t dkv_repair_task_peer(const task *t) {
    return ((const work *)t)->repair->peer;
}

uint32_t dkv_repair_open_shares(const repair *rep) {
    return rep->open_shares;
}

/* ---- comparing ---- */

/* Whether a member soon drops the share: other replicas have all its keys. */
static bool drops(const repair *rep, uint16_t member, uint32_t share) {
    const dkv_heal *heal = rep->heal;
    int place = dkv_share_place(heal->shares, share, member);
    return heal->map->move == DKV_MOVE_LEAVES && place >= 0 &&
           (heal->shares->all[share].leave >> place & 1);
}

/* True if the peer is fetching what it lacks of the share in its own repair. The share then stays
 * dirty, so that it is compared again. But a node that is not in sync sends its records itself:
 * only so does it learn which of them were deleted and forgotten, and until then it has not caught
 * up. */
static bool leaves_to_peer(repair *rep, const dkv_moment *at, uint32_t share) {
    if (trust_of(rep)->states[share] == DKV_SHARE_LOST && trust_of(rep)->horizons.latest)
        return false;
    bool leaves = (rep->marks[share] & MARK_WHOLE) && dkv_heal_yields(rep->heal, at, rep->peer) &&
                  !drops(rep, rep->peer, share);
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
    push_range(rep, next);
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
        remove_open(rep, at, r.share);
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
        if (DKV_PLANTED(COUNT_FORGOTTEN)) fail_share(rep, share);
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
            fail_share(rep, share);
        }
    }
    if (newer == 0) return;
    if (DKV_PLANTED(REPAIR_WITH_OLDER) && own && list) newer = -newer;
    t.fetch = newer < 0;
    t.fresh = if_fresh(at, t.fetch ? list->hlcs[k] : own->version.hlc);
    if (!t.fetch && !t.fresh && leaves_to_peer(rep, at, share)) return;
    t.len_bytes = t.fetch ? list->sizes[k] >> 1 : own->len_bytes;
    t.is_value = t.fetch ? !(list->sizes[k] & 1) : own->kind == DKV_KIND_VALUE;
    push_transfer(rep, t);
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
    if (dkv_key_hash_next(&rest.from) && rest.from.token <= rest.last) push_range(rep, rest);
}

/* Adds transfers for the next records of a range in which the peer has none. */
static void send_page(repair *rep, const dkv_moment *at, range r) {
    dkv_key_hash hash;
    dkv_store_entry own;
    for (unsigned i = 0; i < SEND_PAGE; i++) {
        if (dkv_store_next(store_of(rep), r.from, &hash, &own) || hash.token > r.last) break;
        bool is_value = own.kind == DKV_KIND_VALUE;
        if (!is_forgotten(rep, hash.token, &own, NULL, 0)) {
            push_transfer(rep, (transfer){hash, r.share, own.len_bytes, is_value, false, true,
                                          if_fresh(at, own.version.hlc)});
        }
        r.from = hash;
        if (!dkv_key_hash_next(&r.from)) break;
        if (i == SEND_PAGE - 1) push_range(rep, r);
    }
    remove_open(rep, at, r.share);
}

/* ---- asking ---- */

/* The message is lost if the peer is going down, which ends the repair anyway. */
static void send_to_peer(repair *rep, const dkv_moment *at, const dkv_message *message) {
    dkv_peers_send(replica_of(rep)->options.peers, at, rep->peer, message);
}

static void ask_sums(repair *rep, const dkv_moment *at, const work *w) {
    uint64_t bounds[2 * DKV_SUMS_RANGES_MAX];
    for (uint32_t i = 0; i < w->n; i++) {
        bounds[2 * i] = w->ranges[i].from.token;
        bounds[2 * i + 1] = w->ranges[i].last;
    }
    dkv_message message = {.kind = DKV_MSG_SUMS, .id = w->task.id};
    uint32_t parts = w->ranges[0].step == SUM_WHOLE ? 1 : DKV_SUMS_PARTS_MAX;
    message.sums = (dkv_sums_request){w->n, parts, bounds};
    send_to_peer(rep, at, &message);
}

static void ask_list(repair *rep, const dkv_moment *at, const work *w) {
    dkv_message message = {.kind = DKV_MSG_LIST, .id = w->task.id};
    message.list = (dkv_list_request){w->ranges[0].from, w->ranges[0].last};
    send_to_peer(rep, at, &message);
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

/* Moves the topmost range that is not claimed by another repair to the top of the stack. Returns
 * false if there is none. This repair has not cut a claimed share yet, and the share may be equal
 * when the other repair is done, so its comparison starts again with its sum. */
static bool find_next(repair *rep) {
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
    work *w = work_new(rep, n);
    if (!w) return NULL;
    w->n = (uint32_t)n;
    rep->stack_len -= n;
    memcpy(w->ranges, &rep->stack[rep->stack_len], n * sizeof *w->ranges);
    for (size_t i = 0; i < n && w->ranges[0].step != SUM_WHOLE; i++) claim(rep, w->ranges[i].share);
    return w;
}

/* Performs the next step for the top of the stack. Returns false if there is no memory. */
static bool ask_next(repair *rep, const dkv_moment *at) {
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

/* ---- transferring records ---- */

static bool gives_way(const repair *rep, const dkv_moment *at) {
    return !rep->heal->is_urgent && (rep->peer_serves || dkv_heal_gives_way(rep->heal, at));
}

static bool may_transfer(const repair *rep, const dkv_moment *at) {
    bool is_limited = gives_way(rep, at);
    if (is_limited && !dkv_heal_has_budget(rep->heal, at)) return false;
    uint32_t most = is_limited ? DKV_HEAL_TRANSFERS_BUSY : DKV_HEAL_TRANSFERS_MAX;
    if (rep->transfers_in_flight >= most) return false;
    const transfer *t = &rep->transfers[rep->transfers_len - 1];
    return rep->transfers_in_flight == 0 ||
           rep->bytes_in_flight + t->len_bytes <= DKV_HEAL_BYTES_MAX;
}

/* `changes`: one of the two nodes has a record that it did not have before. */
static void transfer_end(work *w, const dkv_moment *at, bool changes) {
    repair *rep = w->repair;
    uint32_t share = w->transfer.share;
    dkv_hlc closed = DKV_PLANTED(DEFER_CLOSED) ? 0 : trust_of(rep)->closed;
    if (changes && w->transfer.fresh <= closed) {
        rep->marks[share] |= MARK_CHANGED;
    } else if (changes && !DKV_PLANTED(FORGET_FRESH)) {
        dkv_heal_compare_later(rep->heal, at, share, DKV_HEAL_REST_MS);
    }
    rep->transfers_in_flight--;
    rep->bytes_in_flight -= w->transfer.len_bytes;
    work_del(w);
    remove_open(rep, at, share);
}

static void transfer_failed(work *w, const dkv_moment *at, int err) {
    repair *rep = w->repair;
    if (err == DKV_ERR_BUSY) { /* try again after a pause */
        rep->resume_ns = at->now_ns + dkv_ns_of_ms(PAUSE_MS);
        push_transfer(rep, w->transfer);
    } else {
        fail_share(rep, w->transfer.share);
    }
    transfer_end(w, at, true);
}

/* Whether the peer has probably removed the value because it has expired. Then it needs no room to
 * answer that it has forgotten the key (horizon.h, rule 8). */
static bool may_be_forgotten(const repair *rep, const transfer *t) {
    dkv_store_entry own;
    return !t->fetch && rep->heal->map->move == DKV_MOVE_NONE &&
           dkv_store_peek(store_of(rep), t->hash, &own) == DKV_OK &&
           dkv_horizon_is_old(replica_of(rep), t->hash.token, own.version);
}

/* Whether the value that this node would fetch may need less space than its own record. For a root,
 * rule 7 of arrivals.h decides. */
static bool may_free_space(const repair *rep, const transfer *t) {
    dkv_store_entry own;
    return t->fetch && dkv_store_peek(store_of(rep), t->hash, &own) == DKV_OK &&
           (own.names_pages || t->len_bytes < own.len_bytes) && !DKV_PLANTED(REFUSE_SMALLER);
}

static bool takes_margin(const repair *rep, const transfer *t) {
    return t->fetch && t->is_new && dkv_margin_check(replica_of(rep), t->hash.token, t->len_bytes);
}

/* True if the receiver has no room for the record. The disk space that it has left is for writes
 * that have started, and for deletions: tombstones are transferred nevertheless. A full disk also
 * fetches values that free space, and a full index new keys into its reserve. It is not sent any,
 * because only the node itself knows what it has. */
static bool receiver_is_full(const repair *rep, const transfer *t) {
    const dkv_replica *replica = replica_of(rep);
    int err = t->fetch ? dkv_replica_write_err(replica)
                       : dkv_peers_write_err(replica->options.peers, rep->peer);
    bool takes_keys = t->fetch && !DKV_PLANTED(STARVE_FULL_INDEX)
                          ? dkv_store_has_reserve(store_of(rep), DKV_RESERVE_REPAIR)
                          : err != DKV_ERR_NO_MEMORY;
    if (err == DKV_ERR_NO_SPACE && t->is_value) return !may_free_space(rep, t);
    return !takes_keys && t->is_new && !may_be_forgotten(rep, t);
}

/* Whether a record that was read must not be sent after all. A full peer that has lost records
 * would take old ones, so it only gets those that have expired. It may be in sync again by now:
 * this node hears of that only in a handshake. */
static bool would_overfill(const repair *rep, const transfer *t, const dkv_record *record) {
    const dkv_replica *replica = replica_of(rep);
    return t->is_new && dkv_peers_lacks_records(replica->options.peers, rep->peer) &&
           dkv_peers_write_err(replica->options.peers, rep->peer) == DKV_ERR_NO_MEMORY &&
           !dkv_horizon_has_ended(replica, t->hash.token, record->version, record->expires_ms);
}

/* Whether this node learns something by sending the record: if it has lost something, and the peer
 * has forgotten that the key was deleted. */
static bool must_ask(const repair *rep, const transfer *t) {
    dkv_store_entry own;
    return !t->fetch && trust_of(rep)->states[t->share] == DKV_SHARE_LOST && t->is_new &&
           dkv_store_peek(store_of(rep), t->hash, &own) == DKV_OK &&
           dkv_horizon_is_old(replica_of(rep), t->hash.token, own.version);
}

static bool is_needless(const repair *rep, const transfer *t) {
    uint16_t receiver = t->fetch ? replica_of(rep)->options.placement->self : rep->peer;
    return drops(rep, receiver, t->share) && !must_ask(rep, t);
}

/* The receiver has no room for the record. The peer's lack of room does not matter for what this
 * node has, unless this node soon drops the record. */
static void leave_out(repair *rep, const transfer *t) {
    bool hands_over = drops(rep, replica_of(rep)->options.placement->self, t->share);
    if (t->fetch || hands_over || must_ask(rep, t)) {
        fail_share(rep, t->share);
    } else {
        rep->marks[t->share] |= MARK_UNSENT;
        rep->failed = true; /* so that there is a pause before the next attempt */
    }
}

/* Other events of the node come first. */
static void pause_briefly(repair *rep, const dkv_moment *at) {
    rep->resume_ns = at->now_ns + 1;
    rep->heard_ns = at->now_ns; /* not waiting for the peer: not stalled */
}

/* Returns false if there is no memory; the transfer then stays in the list. */
static bool transfer_begin(repair *rep, const dkv_moment *at) {
    transfer next = rep->transfers[rep->transfers_len - 1];
    bool needless = is_needless(rep, &next);
    if (needless || receiver_is_full(rep, &next) || takes_margin(rep, &next)) {
        rep->transfers_len--;
        if (!needless) leave_out(rep, &next);
        if (needless && next.fetch) rep->marks[next.share] |= MARK_LACKS;
        remove_open(rep, at, next.share);
        if (++rep->left_out % LEFT_OUT_MAX == 0) pause_briefly(rep, at);
        return true;
    }
    work *w = work_new(rep, 0);
    if (!w) return false;
    w->is_transfer = true;
    w->transfer = next;
    rep->transfers_len--;
    rep->transfers_in_flight++;
    rep->bytes_in_flight += w->transfer.len_bytes;
    dkv_speed_note_move(&replica_of(rep)->speed, at->now_ns);
    bool is_small = w->transfer.len_bytes < DKV_HEAL_RECORD_MIN;
    if (gives_way(rep, at)) {
        rep->heal->budget -= is_small ? DKV_HEAL_RECORD_MIN : w->transfer.len_bytes;
    }
    if (w->transfer.fetch) {
        dkv_message message = {.kind = DKV_MSG_FETCH, .id = w->task.id};
        message.fetch.hash = w->transfer.hash;
        send_to_peer(rep, at, &message);
        return true;
    }
    int err = dkv_store_read(store_of(rep), (dkv_slice){0}, w->transfer.hash, w->task.id);
    if (err) transfer_failed(w, at, err);
    return true;
}

void dkv_repair_pump(repair *rep, const dkv_moment *at) {
    if (at->now_ns < rep->resume_ns) return;
    rep->resume_ns = 0;
    for (bool able = true; able;) {
        if (rep->resume_ns) return; /* other events come first, or this node's store was busy */
        if (rep->transfers_len > 0 && may_transfer(rep, at)) {
            able = transfer_begin(rep, at);
        } else if (rep->stack_len > 0 && rep->asks_in_flight < ASKS_MAX &&
                   rep->transfers_len < TRANSFERS_WAITING_MAX) {
            able = find_next(rep) && ask_next(rep, at);
        } else {
            break;
        }
    }
    /* The end of what is in flight calls this again, but may come later than the next group. */
    bool lacks_budget = rep->transfers_len > 0 && gives_way(rep, at) && rep->heal->budget <= 0;
    if (rep->works && !lacks_budget) return;
    if (rep->transfers_len == 0 && rep->stack_len == 0) return;
    rep->resume_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAL_WINDOW_MS);
    if (rep->heal->window_end_ns > at->now_ns) rep->resume_ns = rep->heal->window_end_ns;
    if (!rep->works) rep->heard_ns = at->now_ns; /* not waiting for the peer: not stalled */
}

/* ---- answers ---- */

/* An answer tells whether the peer serves clients. */
static void note_serves(repair *rep, const dkv_moment *at, bool serves) {
    rep->peer_serves = serves;
    if (serves) rep->heal->peer_served_ns = at->now_ns;
}

/* The root that was fetched has its pages now, or the repair has waited long enough for them. */
static void walked(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                   const dkv_message *message, int err) {
    (void)link;
    dkv_message again = *message;
    again.fetch_reply.err = err;
    dkv_replica_tasks_answered(replica, at, peer, &again);
}

/* Stores the record that was fetched. */
static void fetched(work *w, const dkv_moment *at, const dkv_message *message) {
    repair *rep = w->repair;
    const dkv_record *record = &message->fetch_reply.record;
    dkv_verdict verdict = DKV_TAKE;
    dkv_store_applied applied;
    int err = message->fetch_reply.err;
    note_serves(rep, at, message->fetch_reply.serves);
    dkv_speed_note_told(&replica_of(rep)->speed, at->now_ns, rep->peer, message->speed);
    if (!err && dkv_key_hash_cmp(dkv_record_hash(record), w->transfer.hash)) {
        err = DKV_ERR_PROTOCOL;
    }
    bool has_reserve = dkv_store_has_reserve(store_of(rep), DKV_RESERVE_REPAIR);
    if (!err && w->transfer.is_new && (!has_reserve || takes_margin(rep, &w->transfer))) {
        leave_out(rep, &w->transfer); /* the records before it have used up the room */
        transfer_end(w, at, false);
        return;
    }
    if (!err) {
        dkv_clock_observe(&replica_of(rep)->clock, at->wall_ms, record->version.hlc);
        dkv_late late = DKV_LATE_UNSURE;
        if (message->fetch_reply.in_sync && message->horizon >= trust_of(rep)->horizons.least) {
            late = DKV_LATE_CONFIRMED;
        }
        dkv_store_let_wait(store_of(rep), gives_way(rep, at));
        err = dkv_horizon_apply(replica_of(rep), record, late, w->task.id, &verdict, &applied);
        dkv_store_let_wait(store_of(rep), false);
        if (err == DKV_LACKS_PAGES) {
            err = dkv_arrivals_hold(replica_of(rep), at, 0, rep->peer, message, walked);
            if (!err) return;
        }
    }
    if (err) {
        transfer_failed(w, at, err);
    } else if (verdict == DKV_FORGET && message->fetch_reply.in_sync &&
               !dkv_horizon_has_ended(replica_of(rep), w->transfer.hash.token, record->version,
                                      record->expires_ms)) {
        transfer_failed(w, at, DKV_ERR_BUSY); /* the peer did not know the horizon yet */
    } else if (!dkv_verdict_takes(verdict)) {
        transfer_end(w, at, false);
    }
}

/* The peer has forgotten the key: reads the record, to see what that means. */
static void forgotten(work *w, const dkv_moment *at) {
    repair *rep = w->repair;
    w->erases = true;
    int err = dkv_store_read(store_of(rep), (dkv_slice){0}, w->transfer.hash, w->task.id);
    if (err) transfer_failed(w, at, err);
}

/* The record that the peer has forgotten was read. If it has expired, or if this node is not in
 * sync and has missed the deletion, deletes the key too. Otherwise the peer takes the record when
 * this node knows the horizon. */
static void erase(work *w, const dkv_moment *at, const dkv_record *record) {
    repair *rep = w->repair;
    const dkv_replica *replica = replica_of(rep);
    uint64_t token = w->transfer.hash.token;
    int err = DKV_ERR_BUSY; /* there is a newer record by now, or the peer will take this one */
    bool may = trust_of(rep)->states[w->transfer.share] == DKV_SHARE_LOST ||
               dkv_horizon_has_ended(replica, token, record->version, record->expires_ms);
    bool is_old = dkv_horizon_is_old(replica, token, record->version);
    if (may && is_old && record->kind == DKV_KIND_VALUE) {
        dkv_record tombstone = dkv_horizon_tombstone(record);
        dkv_store_applied applied;
        err = dkv_store_apply(store_of(rep), &tombstone, w->task.id, &applied);
        if (!err)
            dkv_replica_note_stored(replica_of(rep), w->transfer.hash,
                                    applied.is_stored ? &tombstone : NULL);
    }
    if (err) transfer_failed(w, at, err);
}

/* The peer may have forgotten deletions in this range. So this node must know the horizon there
 * before it can be in sync (horizon.h, rule 9). */
static void learn_horizon(repair *rep, const range *r, dkv_hlc horizon) {
    if (dkv_trust_learn_horizon(trust_of(rep), r->from.token, r->last, horizon)) {
        fail_share(rep, r->share);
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
    note_serves(rep, at, list->serves);
    learn_horizon(rep, &r, list->horizon);
    if (is_within(list, &r)) {
        compare_list(rep, at, &r, list);
        if (list->more) continue_list(rep, &r, list);
    } else {
        fail_share(rep, r.share);
    }
    remove_open(rep, at, r.share);
}

static void ask_end(work *w) {
    w->repair->asks_in_flight--;
    work_del(w);
}

static void ask_answered(work *w, const dkv_moment *at, const dkv_message *message) {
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
            fail_share(w->repair, w->ranges[i].share);
            remove_open(w->repair, at, w->ranges[i].share);
        }
    }
    ask_end(w);
}

void dkv_repair_answered(task *t, const dkv_moment *at, const dkv_message *message) {
    work *w = (work *)t;
    repair *rep = w->repair;
    rep->heard_ns = at->now_ns;
    if (!w->is_transfer) {
        ask_answered(w, at, message);
    } else if (w->transfer.fetch && message->kind == DKV_MSG_FETCH_REPLY) {
        fetched(w, at, message);
    } else if (!w->transfer.fetch && message->kind == DKV_MSG_APPLY_REPLY) {
        int err = message->apply_reply.err;
        bool is_gone = !err && message->apply_reply.held == DKV_FORGOTTEN;
        rep->peer_serves = false; /* this kind of answer has no such field */
        rep->heal->sent += !err && !is_gone;
        if (dkv_err_is_full(err)) {
            leave_out(rep, &w->transfer);
            transfer_end(w, at, false);
        } else if (err) {
            transfer_failed(w, at, err);
        } else if (is_gone) {
            forgotten(w, at);
        } else {
            transfer_end(w, at, true);
        }
    }
}

void dkv_repair_stored(task *t, const dkv_moment *at, const dkv_store_event *event) {
    work *w = (work *)t;
    repair *rep = w->repair;
    if (!w->is_transfer) return;
    rep->heard_ns = at->now_ns;
    if (event->err) {
        transfer_failed(w, at, event->err);
    } else if (event->kind == DKV_STORE_DURABLE) {
        rep->heal->fetched++;
        dkv_heal_note_repaired(rep->heal, at, w->transfer.hash.token);
        transfer_end(w, at, true);
    } else if (w->erases) {
        erase(w, at, &event->record);
    } else if (would_overfill(rep, &w->transfer, &event->record)) {
        leave_out(rep, &w->transfer);
        transfer_end(w, at, false);
    } else {
        dkv_message message = {.kind = DKV_MSG_APPLY, .id = w->task.id, .apply = event->record};
        message.late = dkv_horizon_late(replica_of(rep), w->transfer.hash.token);
        if (message.late && !dkv_horizon_vouches(replica_of(rep), w->transfer.hash, &event->record))
            message.late = DKV_LATE_UNSURE;
        send_to_peer(rep, at, &message);
    }
}
