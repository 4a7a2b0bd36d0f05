/* Takes the transactions of clients, and brings each to its line: at this node, or at the home of
 * its meeting key (transaction.h, rules 11 and 12). Any node can coordinate any transaction, so
 * this one does it itself if it gets no link to the home, or if the home has refused. */
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/retry.h"
#include "coordinator/request/meeting.h"
#include "coordinator/write/forward.h"
#include "replica/sources.h"
#include "transaction/gate_state.h"
#include "transaction/internal.h"
#include "value/request.h"
#include "value/transaction.h"

#define LINK_POLL_MS 2u
#define CALM_MS 100u /* rule 25 */

#define WAITED_TEXT                                                                                \
    "the deadline passed while the transaction waited for others with the same keys; nothing was " \
    "changed"
#define NO_MEMORY_TEXT "the node is out of memory; nothing was changed"

int dkv_transactions_new(dkv_replica *replica) {
    replica->transactions = calloc(1, sizeof *replica->transactions);
    return replica->transactions ? DKV_OK : DKV_ERR_NO_MEMORY;
}

void dkv_transactions_del(dkv_replica *replica) {
    if (!replica->transactions) return;
    dkv_map_free(&replica->transactions->lines);
    dkv_map_free(&replica->transactions->gates);
    dkv_map_free(&replica->transactions->finishers);
    dkv_map_free(&replica->transactions->ticketed);
    replica->kept_bytes -= replica->transactions->memos.bytes;
    dkv_lru_free(&replica->transactions->memos);
    free(replica->transactions->heats);
    free(replica->transactions);
    replica->transactions = NULL;
}

/* ---- lines ---- */

static void line_del(dkv_replica *replica, task *self) {
    dkv_map_remove(&replica->transactions->lines, ((dkv_line *)self)->id);
    dkv_replica_task_remove(replica, self);
    free(self);
}

static void line_up(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t);
static void send_home(dkv_replica *replica, const dkv_moment *at, dkv_line *line);

/* A node with slow links would hold locks for long, even for transactions that their entry nodes
 * have already taken back. So it returns those of other nodes. */
static void return_if_slow(dkv_replica *replica, const dkv_moment *at, dkv_line *line) {
    if (!dkv_peers_is_avoided(replica->options.peers, at, replica->options.placement->self)) return;
    for (dkv_transaction *t = line->waiting.first, *next; t; t = next) {
        next = t->next;
        if (t->kept.to.link)
            dkv_transaction_refuse(replica, at, t, DKV_ERR_UNAVAILABLE,
                                   "the coordinator is slow; nothing was changed");
    }
}

/* Rule 26. The oldest come first. The last one stays, because it can harm nobody. */
static void shed_late(dkv_replica *replica, const dkv_moment *at, dkv_line *line) {
    int64_t factor = dkv_own_busy_ns(replica) ? 1 : 3;
    for (dkv_transaction *t; (t = line->waiting.first) && t->next && !DKV_PLANTED(RUN_TOO_LATE);) {
        int64_t left_ns = t->kept.deadline_ns - at->now_ns;
        if (left_ns > 2 * line->attempt_ns || factor * left_ns > at->now_ns - t->kept.to.begun_ns)
            return;
        dkv_transaction_refuse_late(replica, at, t, WAITED_TEXT);
    }
}

static void move_apart(dkv_replica *replica, const dkv_moment *at, dkv_line *shared) {
    const dkv_map *lines = &replica->transactions->lines;
    for (dkv_transaction *t = shared->waiting.first, *next; t; t = next) {
        next = t->next;
        const dkv_line *own = dkv_has_stems(replica) ? dkv_map_get(lines, t->token) : NULL;
        if (t->is_apart || (own && own != shared)) line_up(replica, at, t);
    }
}

/* Rule 25. Returns true if it has freed the line. */
static bool merge(dkv_replica *replica, const dkv_moment *at, dkv_line *line) {
    if (!dkv_has_stems(replica) || DKV_PLANTED(STAY_APART)) return false;
    for (const dkv_transaction *t = line->waiting.first; t; t = t->next) {
        if (t->is_apart) line->merges_ns = at->now_ns + dkv_ns_of_ms(CALM_MS);
    }
    if (!line->has_succeeded || at->now_ns < line->merges_ns) return false;
    dkv_map_remove(&replica->transactions->lines, line->id);
    while (line->waiting.first) line_up(replica, at, line->waiting.first);
    dkv_replica_task_remove(replica, &line->task);
    free(line);
    return true;
}

static void line_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    dkv_line *line = (dkv_line *)self;
    if (line->attempt) return; /* it wakes the line when it leaves */
    return_if_slow(replica, at, line);
    if (dkv_has_stems(replica)) shed_late(replica, at, line);
    if (line->has_collided) send_home(replica, at, line);
    if (line->is_shared) move_apart(replica, at, line);
    if (at->now_ns < line->held_until_ns) {
        dkv_replica_task_wake(replica, self, line->held_until_ns);
    } else if (line->waiting.first) {
        if (!line->is_shared && merge(replica, at, line)) return;
        line->awaited = 0;
        dkv_attempt_begin(replica, at, line);
    } else {
        line_del(replica, self);
    }
}

static const dkv_task_kind line_kind = {.due = line_due, .del = line_del};

/* While the meeting key has a line, new transactions join that one, so that no two attempts of this
 * node compete for the key. */
static dkv_line *line_of(dkv_replica *replica, const dkv_transaction *t) {
    dkv_map *lines = &replica->transactions->lines;
    bool is_shared = !t->is_apart && !dkv_map_get(lines, t->token);
    uint64_t id = t->token;
    if (is_shared) {
        id = dkv_has_stems(replica) ? dkv_node_line(t->kept.asked.level)
                                    : dkv_set_at(replica, t->token);
    }
    dkv_line *line = dkv_map_get(lines, id);
    if (line) return line;
    line = malloc(sizeof *line);
    if (!line) return NULL;
    *line = (dkv_line){.task.kind = &line_kind, .id = id, .is_shared = is_shared};
    if (dkv_replica_task_set_timer(replica, &line->task, INT64_MAX)) {
        free(line);
        return NULL;
    }
    if (!dkv_map_set(lines, id, line)) return line;
    line_del(replica, &line->task);
    return NULL;
}

static void line_up(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    dkv_line *line = line_of(replica, t);
    t->forwarded_to = -1;
    if (!line) {
        dkv_transaction_refuse(replica, at, t, DKV_ERR_NO_MEMORY, NO_MEMORY_TEXT);
        return;
    }
    dkv_transaction_move(t, &line->waiting);
    if (line->awaited && t->kept.asked.conflicts >= line->awaited) line->held_until_ns = 0;
    if (!line->attempt) dkv_replica_task_wake(replica, &line->task, at->now_ns);
}

/* ---- forwarding ---- */

/* Rule 11. Transactions with watches always meet, or they would break each other's watches. */
static bool stays(dkv_replica *replica, const dkv_moment *at, const dkv_transaction *t,
                  const dkv_homes *homes) {
    const dkv_placement *placement = replica->options.placement;
    if (!dkv_has_homes(replica)) return t->kept.asked.local.stays;
    bool is_script = t->is_cautious && t->n_keys > 1 && !t->is_large;
    bool may_compete = t->has_hot || (is_script && dkv_has_suspicion(replica));
    if ((t->is_alone && !t->is_large) || (may_compete && placement->map->n_members > homes->n))
        return false;
    for (size_t i = 0; i < t->n_keys; i++) {
        if (!dkv_meeting_is_contended(replica, at, t->keys[i].hash)) continue;
        if (t->has_stem) dkv_collisions_expect(replica, at);
        return false;
    }
    if (t->collisions || (t->has_stem && dkv_collisions_are_expected(replica, at))) return false;
    return !dkv_homes_contain(homes, placement->self) ||
           dkv_meeting_sees_ballots(replica, at, homes, t->token);
}

static dkv_way find_way(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    const dkv_way here = {.kind = DKV_WAY_HERE};
    if (replica->options.scatters_updates || t->kept.asked.peer.passes >= DKV_PASSES_MAX)
        return here;
    dkv_homes homes = dkv_meeting_key_homes(replica, t);
    if (!t->kept.to.link && stays(replica, at, t, &homes)) return here;
    if (t->kept.to.link && !t->kept.asked.peer.avoids) {
        return dkv_meeting_way_if_unfit(replica, at, &homes, t->token, 0);
    }
    return dkv_meeting_way(replica, at, &homes, t->token, &t->kept.asked, t->kept.to.link != 0, 0);
}

static bool may_change(const dkv_transaction *t) {
    return dkv_commands_needs(t->kept.asked.commands).writes || t->kept.asked.transaction_id.len;
}

static bool forward(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t, dkv_way way) {
    if (way.kind != DKV_WAY_THERE) return false;
    if (t->task.id ? dkv_replica_task_renew(replica, &t->task)
                   : dkv_replica_task_add(replica, &t->task, t->task.kind))
        return false;
    if (t->has_left || t->queue) dkv_transaction_renew_begin(at, t);
    t->noticed = (dkv_version){0};
    t->has_early_doubt = false;
    if (!t->kept.to.link && dkv_has(replica->options.features->level, DKV_FEATURE_TICKETS) &&
        may_change(t)) {
        t->kept.asked.ticket = dkv_ticket_issue(replica, at, &t->kept.lane);
    }
    t->forwarded_to = way.member;
    dkv_forward_kept(replica, at, &t->kept, t->task.id, &way);
    return true;
}

/* Idle nodes have no links. If each one coordinated until it had them, a burst of transactions
 * would begin with a fight for locks. The steps would need this link too. */
static void set_out(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    const dkv_cluster_map *map = replica->options.placement->map;
    dkv_way way = find_way(replica, at, t);
    int64_t next_ns = at->now_ns + dkv_ns_of_ms(LINK_POLL_MS);
    bool is_early = 3 * (next_ns - t->kept.to.begun_ns) < t->kept.deadline_ns - next_ns;
    bool waits = way.kind == DKV_WAY_WAITS && is_early && map->n_members > map->replication &&
                 dkv_has_suspicion(replica);
    dkv_replica_task_wake(replica, &t->task, waits ? next_ns : t->kept.deadline_ns);
    uint16_t coordinator =
        way.kind == DKV_WAY_THERE ? way.member : replica->options.placement->self;
    if (waits || dkv_gate_holds(replica, at, t, coordinator)) return;
    if (!forward(replica, at, t, way)) line_up(replica, at, t);
}

static bool has_half_its_time(const dkv_moment *at, const dkv_transaction *t) {
    return at->now_ns - t->kept.to.begun_ns <= t->kept.deadline_ns - at->now_ns;
}

/* Rule 25. No attempt can commit a transaction that waits in a line, so it is as good as new. */
static void send_home(dkv_replica *replica, const dkv_moment *at, dkv_line *line) {
    line->has_collided = false;
    for (dkv_transaction *t = line->waiting.first, *next; t; t = next) {
        next = t->next;
        if (t->has_early_doubt || t->is_large || !has_half_its_time(at, t)) continue;
        if (!t->kept.to.link) t->kept.asked.peer.passes = 0; /* a doubt may have kept it here */
        if (forward(replica, at, t, find_way(replica, at, t)) && !DKV_PLANTED(GO_HOME_AND_STAY))
            dkv_transaction_move(t, NULL);
    }
}

/* Its coordinator will not commit the transaction. If that one has failed, all other nodes take
 * theirs back too, and would fight for locks unless they met at the next home. If it is busy,
 * a rival would only slow it down. */
static void take_back(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    const dkv_peers *peers = replica->options.peers;
    uint16_t peer = (uint16_t)t->forwarded_to;
    bool has_failed =
        dkv_peers_is_avoided(peers, at, peer) || dkv_peers_reach(peers, peer) == DKV_REACH_DOWN;
    bool meets = (has_failed || t->gate) && !t->has_left && dkv_has_suspicion(replica);
    if (t->gate && at->wall_ms > t->kept.asked.begin_by_ms && !dkv_transaction_is_awaited(at, t)) {
        dkv_transaction_refuse_late(replica, at, t, WAITED_TEXT);
        return;
    }
    t->has_left = true;
    if (!meets || !forward(replica, at, t, find_way(replica, at, t))) line_up(replica, at, t);
}

static void resolve(dkv_replica *replica, const dkv_moment *at, const dkv_transaction *t,
                    dkv_version attempt) {
    for (size_t i = 0; i < t->n_keys && !DKV_PLANTED(DECIDE_BY_READ); i++) {
        dkv_attempt_resolve(replica, at, attempt, t->keys[i].database, t->keys[i].key);
    }
}

/* Rule 3 of notices.c, after a confirmed notice. The caller then ends the transaction, and its
 * reply goes to the client only if the node cannot find out more. */
static void doubt(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    t->is_in_doubt = true;
    t->kept.asked.peer.passes = DKV_PASSES_MAX; /* only this node knows yet which one has failed */
    resolve(replica, at, t, t->noticed);
}

/* The coordinator does not know the outcome, or has not answered. */
static void end_unknown(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                        const dkv_reply *reply) {
    bool is_entry = !t->kept.to.link && t->kept.asked.ticket.hlc;
    if (is_entry ? t->noticed.hlc : may_change(t)) {
        if (is_entry) doubt(replica, at, t);
        dkv_transaction_end(replica, at, t, reply);
    } else if (at->now_ns < t->kept.deadline_ns) {
        take_back(replica, at, t);
    } else {
        dkv_transaction_refuse(replica, at, t, reply->err,
                               "the coordinator has not answered in time; nothing was changed");
    }
}

static void end_forwarded(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t, int err) {
    const char *why =
        "the outcome of the transaction is unknown: its coordinator has failed or stopped "
        "answering; read its keys, or give it an id and repeat it";
    dkv_reply reply = {.err = err, .outcome = DKV_OUTCOME_UNKNOWN, .detail = dkv_slice_of(why)};
    end_unknown(replica, at, t, &reply);
}

static bool can_avoid_home(const dkv_replica *replica, const dkv_moment *at,
                           const dkv_transaction *t) {
    dkv_homes homes = dkv_homes_at(replica, t->token);
    return dkv_has_suspicion(replica) && homes.n >= 3 && t->kept.asked.level != DKV_LEVEL_ALL &&
           dkv_homes_can_avoid(replica, at, &homes);
}

static void transaction_answered(dkv_replica *replica, const dkv_moment *at, task *asked,
                                 uint16_t peer, const dkv_message *message) {
    dkv_transaction *t = (dkv_transaction *)asked;
    const dkv_reply *reply = &message->forward_reply;
    if (message->kind == DKV_MSG_NOTICE)
        dkv_notices_receive(replica, at, t, peer, message->attempt);
    if (message->kind != DKV_MSG_FORWARD_REPLY || t->forwarded_to != peer) return;
    bool is_applied = reply->outcome == DKV_OUTCOME_APPLIED;
    bool is_valid = reply->err ? !is_applied && reply->outcome != DKV_OUTCOME_NONE &&
                                     dkv_answers_check(reply->answers) >= 0
                               : is_applied && reply->has_answers;
    bool is_refused = reply->err == DKV_ERR_UNAVAILABLE || (reply->stale && dkv_has_homes(replica));
    if (reply->err == DKV_ERR_NO_SPACE) is_refused = can_avoid_home(replica, at, t);
    if (!is_valid) {
        end_forwarded(replica, at, t, DKV_ERR_PROTOCOL);
    } else if (reply->outcome == DKV_OUTCOME_UNKNOWN) {
        end_unknown(replica, at, t, reply);
    } else if (dkv_sources_take_refusal(&t->kept.asked, reply)) {
        if (!forward(replica, at, t, find_way(replica, at, t))) line_up(replica, at, t);
    } else if (is_refused && !t->kept.to.link) {
        take_back(replica, at, t);
    } else {
        dkv_transaction_end(replica, at, t, reply);
    }
}

static void transaction_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    dkv_transaction *t = (dkv_transaction *)self;
    if (t->forwarded_to >= 0) {
        end_forwarded(replica, at, t, DKV_ERR_DEADLINE);
    } else if (t->attempt) {
        dkv_attempt_time_out(replica, at, t);
    } else if (!t->queue && at->now_ns < t->kept.deadline_ns) {
        set_out(replica, at, t);
    } else {
        dkv_transaction_refuse_late(replica, at, t, WAITED_TEXT);
    }
}

static const dkv_task_kind transaction_kind = {
    .answered = transaction_answered, .due = transaction_due, .del = dkv_transaction_del};

bool dkv_transactions_await(const dkv_replica *replica, uint16_t peer) {
    const dkv_transaction *t = replica->transactions->all;
    while (t && t->forwarded_to != peer) t = t->next_of_all;
    return t != NULL;
}

void dkv_transactions_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    if (dkv_peers_reach(replica->options.peers, peer) == DKV_REACH_UP) return;
    for (dkv_transaction *t = replica->transactions->all, *next; t; t = next) {
        next = t->next_of_all; /* the call may end this transaction, but no other one */
        if (t->forwarded_to == peer) end_forwarded(replica, at, t, DKV_ERR_UNAVAILABLE);
    }
}

static bool may_leave(const dkv_replica *replica, const dkv_moment *at, const dkv_transaction *t) {
    if (t->has_early_doubt || t->is_large || t->len_bytes > DKV_PACE_VALUE_MAX) return false;
    if (!t->kept.asked.ticket.hlc && may_change(t)) return false;
    /* Late in its time, another attempt is less likely to succeed than the one that runs. */
    if (!has_half_its_time(at, t)) return false;
    return can_avoid_home(replica, at, t);
}

void dkv_transactions_peer_avoided(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    for (dkv_transaction *t = replica->transactions->all, *next; t; t = next) {
        next = t->next_of_all; /* the calls may end this transaction, but no other one */
        if (t->forwarded_to != peer || !may_leave(replica, at, t)) continue;
        dkv_version confirmed = t->kept.to.link ? t->passed : t->noticed;
        if (confirmed.hlc) {
            t->has_early_doubt = true;
            resolve(replica, at, t, confirmed);
            dkv_doubt_begin_early(replica, at, &t->kept, (dkv_forwarder){t->task.id, peer},
                                  confirmed);
        } else {
            take_back(replica, at, t);
        }
    }
}

/* ---- new transactions ---- */

/* Returns NULL if the node is busy. *room: DKV_RECEIPT_KEY_MAX bytes if the transaction has an id.
 */
static dkv_transaction *transaction_new(dkv_replica *replica, const dkv_moment *at, reply_to to,
                                        const dkv_request *asked, uint8_t **room) {
    size_t len = dkv_request_bytes(asked) + (asked->transaction_id.len ? DKV_RECEIPT_KEY_MAX : 0);
    /* Steps need the other halves. */
    if (replica->kept_bytes + len > KEPT_BYTES_MAX / 2) return NULL;
    if (replica->counts.requests >= DKV_REQUESTS_MAX / 2) return NULL;
    dkv_transaction *t = malloc(sizeof *t + len);
    if (!t) return NULL;
    *t = (dkv_transaction){.task.kind = &transaction_kind,
                           .kept = dkv_kept_of(at, to, asked),
                           .len_bytes = len,
                           .age = at->wall_ms + 1,
                           .forwarded_to = -1};
    dkv_request_move(&t->kept.asked, (uint8_t *)(t + 1));
    *room = (uint8_t *)(t + 1) + dkv_request_bytes(asked);
    t->kept.asked.level = dkv_request_level(asked);
    t->kept.asked.borrows = t->kept.asked.local.is_spelled_out = false;
    t->kept.gives_tickets = !to.link;
    if (!to.link) t->kept.asked.ticket = (dkv_version){0};
    if (dkv_replica_task_set_timer(replica, &t->task, t->kept.deadline_ns)) {
        free(t);
        return NULL;
    }
    t->next_of_all = replica->transactions->all;
    t->link = &replica->transactions->all;
    if (t->next_of_all) t->next_of_all->link = &t->next_of_all;
    replica->transactions->all = t;
    replica->kept_bytes += len;
    replica->counts.requests++;
    return t;
}

static int add_receipt(dkv_transaction *t, uint8_t *room) {
    dkv_slice key = dkv_receipt_key(&t->kept.asked, room);
    return dkv_transaction_add_key(t,
                                   (dkv_used_key){.database = DKV_DATABASE_RESERVED,
                                                  .key = key,
                                                  .hash = dkv_hash_key(DKV_DATABASE_RESERVED, key),
                                                  .writes = t->kept.asked.commands.len > 0,
                                                  .changes = t->kept.asked.commands.len > 0});
}

/* The keys that a new transaction names. */
typedef struct naming {
    const dkv_replica *replica;
    dkv_transaction *t;
    dkv_map places;  /* by token, once the keys are many: an address in `place_marks` */
    const char *why; /* after INVALID; NULL: the transaction is too large for a light one */
} naming;

#define FEW_KEYS 32u

static char place_marks[DKV_TRANSACTION_KEYS_MAX + 1]; /* only their addresses are used */

static dkv_used_key *find_named(const naming *n, dkv_key_hash hash) {
    const dkv_transaction *t = n->t;
    for (size_t i = 0; i < t->n_keys && i < FEW_KEYS; i++) {
        if (!dkv_key_hash_cmp(t->keys[i].hash, hash)) return &t->keys[i];
    }
    const char *mark = dkv_map_get(&n->places, hash.token);
    dkv_used_key *key = mark ? &t->keys[mark - place_marks] : NULL;
    return !key || key->hash.tag == hash.tag ? key : dkv_transaction_key(t, hash);
}

static int add_named(void *user, const dkv_named_key *named) {
    naming *n = user;
    dkv_transaction *t = n->t;
    dkv_key_hash hash = dkv_hash_key(named->database, named->key);
    dkv_used_key *known = find_named(n, hash);
    if (!t->token || hash.token < t->token) t->token = hash.token;
    bool changes = DKV_PLANTED(LOCK_UNCHANGED) ? named->writes : named->changes;
    if (known) {
        known->writes |= named->writes;
        known->changes |= changes;
        return DKV_OK;
    }
    if (dkv_transaction_outgrows(n->replica, t, named->key)) return DKV_ERR_INVALID;
    n->why = dkv_transaction_why_no_key(n->replica, t, named->key);
    if (n->why) return DKV_ERR_INVALID;
    if (t->n_keys >= FEW_KEYS && dkv_map_set(&n->places, hash.token, &place_marks[t->n_keys])) {
        return DKV_ERR_NO_MEMORY;
    }
    return dkv_transaction_add_key(t, (dkv_used_key){.database = named->database,
                                                     .key = named->key,
                                                     .hash = hash,
                                                     .writes = named->writes,
                                                     .changes = changes});
}

static bool has_watch(dkv_slice conditions) {
    while (conditions.len) {
        if (dkv_conditions_next(&conditions).kind == DKV_EXPECT_WATCH) return true;
    }
    return false;
}

void dkv_transaction_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                           const dkv_request *asked) {
    uint8_t *room;
    dkv_transaction *t = transaction_new(replica, at, to, asked, &room);
    if (!t) {
        dkv_retry_when_busy(replica, at, to, asked,
                            "too many requests in flight in this node: try again later");
        return;
    }
    int err = asked->transaction_id.len ? add_receipt(t, room) : DKV_OK;
    naming named = {.replica = replica, .t = t};
    if (!err) err = dkv_transaction_keys(&t->kept.asked, add_named, &named);
    dkv_map_free(&named.places);
    if (!err) err = dkv_notices_expect(replica, t);
    if (!t->token && t->n_keys) t->token = t->keys[0].hash.token;
    t->n_named = t->n_keys;
    t->named_len = t->names_len;
    bool watches = has_watch(asked->conditions);
    t->is_alone |= watches;
    t->is_apart |= asked->conditions.len || !dkv_has_homes(replica);
    dkv_needs needs = dkv_commands_needs(asked->commands);
    t->is_cautious = watches || needs.is_script;
    t->use = dkv_transaction_use(t, needs.room);
    if (err == DKV_ERR_INVALID && !named.why) {
        dkv_transaction_refuse_large(replica, at, t);
    } else if (err) {
        dkv_transaction_refuse(replica, at, t, err, named.why ? named.why : NO_MEMORY_TEXT);
    } else if (asked->begin_by_ms && at->wall_ms > asked->begin_by_ms) {
        const char *why = "the transaction reached its coordinator too late: nothing was changed";
        dkv_transaction_end(replica, at, t,
                            &(dkv_reply){.err = DKV_ERR_DEADLINE,
                                         .outcome = DKV_OUTCOME_NOT_APPLIED,
                                         .detail = dkv_slice_of(why),
                                         .stale = true});
    } else {
        if (!t->is_apart) dkv_meeting_key_choose(replica, at, t, needs.is_script);
        set_out(replica, at, t);
    }
}
