/* Takes the transactions of clients, and brings each to its line: at this node, or at the first
 * replica of its first key (transaction.h, rule 11). Any node can coordinate any transaction, so
 * this one does it itself if it has no link to that replica, or if the replica has refused.
 * It also keeps one that `stays`: then no other node that hangs can hide the outcome. */
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/restart.h"
#include "transaction/internal.h"
#include "value/request.h"
#include "value/transaction.h"

/* "r", the database, the length of the user's name, that name, the id. */
#define RECEIPT_KEY_MAX (3 + UINT8_MAX + DKV_TRANSACTION_ID_MAX)

#define NO_MEMORY_TEXT "the node is out of memory; nothing was changed"

int dkv_transactions_new(dkv_replica *replica) {
    replica->transactions = calloc(1, sizeof *replica->transactions);
    return replica->transactions ? DKV_OK : DKV_ERR_NO_MEMORY;
}

void dkv_transactions_del(dkv_replica *replica) {
    if (!replica->transactions) return;
    dkv_map_free(&replica->transactions->lines);
    dkv_map_free(&replica->transactions->resolvers);
    free(replica->transactions);
    replica->transactions = NULL;
}

/* ---- lines ---- */

static void line_del(dkv_replica *replica, task *self) {
    dkv_map_remove(&replica->transactions->lines, ((dkv_line *)self)->token);
    dkv_replica_task_remove(replica, self);
    free(self);
}

static void line_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    dkv_line *line = (dkv_line *)self;
    if (line->attempt) return; /* it wakes the line when it leaves */
    if (at->now_ns < line->held_until_ns) {
        dkv_replica_task_wake(replica, self, line->held_until_ns);
    } else if (line->waiting.first) {
        line->awaited = 0;
        dkv_attempt_begin(replica, at, line);
    } else {
        line_del(replica, self);
    }
}

static const dkv_task_kind line_kind = {.due = line_due, .del = line_del};

static dkv_line *line_of(dkv_replica *replica, uint64_t token) {
    dkv_line *line = dkv_map_get(&replica->transactions->lines, token);
    if (line) return line;
    line = malloc(sizeof *line);
    if (!line) return NULL;
    *line = (dkv_line){.task.kind = &line_kind, .token = token};
    if (dkv_replica_task_set_timer(replica, &line->task, INT64_MAX)) {
        free(line);
        return NULL;
    }
    if (!dkv_map_set(&replica->transactions->lines, token, line)) return line;
    line_del(replica, &line->task);
    return NULL;
}

static void line_up(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    dkv_line *line = line_of(replica, t->token);
    t->forwarded_to = -1;
    if (!line) {
        dkv_transaction_refuse(replica, at, t, DKV_ERR_NO_MEMORY, NO_MEMORY_TEXT);
        return;
    }
    dkv_transaction_move(t, &line->waiting);
    if (line->awaited && t->asked.conflicts >= line->awaited) line->held_until_ns = 0;
    if (!line->attempt) dkv_replica_task_wake(replica, &line->task, at->now_ns);
}

/* ---- forwarding ---- */

/* The first replica that is not down, if this is another node and has a link; otherwise -1. */
static int find_coordinator(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, token, &replicas);
    for (unsigned i = 0; i < replicas.n; i++) {
        uint16_t m = replicas.list[i];
        if (!(replicas.reads >> i & 1)) continue;
        if (m == replica->options.placement->self) return -1;
        dkv_reach reach = dkv_restart_want(replica, at, m);
        if (reach != DKV_REACH_DOWN) return reach == DKV_REACH_UP ? m : -1;
    }
    return -1;
}

static bool forward(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t) {
    bool stays = t->asked.stays && at->now_ns >= replica->transactions->contended_until_ns;
    bool may = !t->to.link && !stays && !replica->options.scatters_updates;
    t->forwarded_to = may ? find_coordinator(replica, at, t->token) : -1;
    if (t->forwarded_to < 0 || dkv_replica_task_add(replica, &t->task, t->task.kind)) return false;
    uint32_t left_ms = (uint32_t)((t->deadline_ns - at->now_ns) / DKV_NS_PER_MS);
    dkv_message message = {.kind = DKV_MSG_FORWARD, .id = t->task.id};
    message.forward = t->asked;
    message.forward.timeout_ms = left_ms - left_ms / 16; /* it must answer before this node */
    message.forward.wait_ms = 0;
    if (!t->asked.begin_by_ms) message.forward.begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
    dkv_peers_send(replica->options.peers, at, (uint16_t)t->forwarded_to, &message);
    return true;
}

/* The coordinator has not answered. */
static void end_forwarded(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t, int err) {
    if (dkv_commands_needs(t->asked.commands).writes || t->asked.transaction_id.len) {
        const char *why =
            "the outcome of the transaction is unknown: its coordinator has failed or stopped "
            "answering; read its keys, or give it an id and repeat it";
        dkv_reply reply = {.err = err, .outcome = DKV_OUTCOME_UNKNOWN, .detail = dkv_slice_of(why)};
        dkv_transaction_end(replica, at, t, &reply);
    } else if (at->now_ns < t->deadline_ns) {
        line_up(replica, at, t);
    } else {
        dkv_transaction_refuse(replica, at, t, err, "the coordinator has not answered in time");
    }
}

static void transaction_answered(dkv_replica *replica, const dkv_moment *at, task *asked,
                                 uint16_t peer, const dkv_message *message) {
    dkv_transaction *t = (dkv_transaction *)asked;
    const dkv_reply *reply = &message->forward_reply;
    if (message->kind != DKV_MSG_FORWARD_REPLY || t->forwarded_to != peer) return;
    bool is_applied = reply->outcome == DKV_OUTCOME_APPLIED;
    bool is_valid = reply->err ? !is_applied && reply->outcome != DKV_OUTCOME_NONE &&
                                     dkv_answers_check(reply->answers) >= 0
                               : is_applied && reply->has_answers;
    if (!is_valid) {
        end_forwarded(replica, at, t, DKV_ERR_PROTOCOL);
    } else if (reply->err == DKV_ERR_UNAVAILABLE && reply->outcome == DKV_OUTCOME_NOT_APPLIED) {
        line_up(replica, at, t);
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
    } else {
        dkv_transaction_refuse(replica, at, t, DKV_ERR_DEADLINE,
                               "the deadline passed while the transaction waited for others with "
                               "the same keys; nothing was changed");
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

/* ---- new transactions ---- */

static void copy_to(uint8_t **to, dkv_slice from) {
    if (from.len) memcpy(*to, from.data, from.len);
    *to += from.len;
}

/* Returns NULL if the node is busy. *room: RECEIPT_KEY_MAX bytes if the transaction has an id. */
static dkv_transaction *transaction_new(dkv_replica *replica, const dkv_moment *at, reply_to to,
                                        const dkv_request *asked, uint8_t **room) {
    size_t len = dkv_request_bytes(asked) + (asked->transaction_id.len ? RECEIPT_KEY_MAX : 0);
    /* Steps need the other halves. */
    if (replica->kept_bytes + len > KEPT_BYTES_MAX / 2) return NULL;
    if (replica->counts.requests >= DKV_REQUESTS_MAX / 2) return NULL;
    dkv_transaction *t = malloc(sizeof *t + len);
    if (!t) return NULL;
    uint32_t timeout_ms = asked->timeout_ms ? asked->timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
    *t = (dkv_transaction){.task.kind = &transaction_kind,
                           .to = to,
                           .asked = *asked,
                           .len_bytes = len,
                           .deadline_ns = at->now_ns + dkv_ns_of_ms(timeout_ms),
                           .age = at->wall_ms + 1};
    if (asked->wait_ms) t->waits_until_ns = at->now_ns + dkv_ns_of_ms(asked->wait_ms);
    dkv_request_move(&t->asked, (uint8_t *)(t + 1));
    *room = (uint8_t *)(t + 1) + dkv_request_bytes(asked);
    t->asked.level = dkv_request_level(asked);
    t->asked.borrows = t->asked.is_spelled_out = false;
    if (dkv_replica_task_set_timer(replica, &t->task, t->deadline_ns)) {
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
    dkv_slice user = dkv_grant_user(t->asked.grant);
    uint8_t *end = room;
    if (user.len > UINT8_MAX) user.len = UINT8_MAX; /* no name is so long */
    copy_to(&end, (dkv_slice){(uint8_t[]){'r', t->asked.database, (uint8_t)user.len}, 3});
    copy_to(&end, user);
    copy_to(&end, t->asked.transaction_id);
    dkv_slice key = {room, (size_t)(end - room)};
    return dkv_transaction_add_key(t,
                                   (dkv_used_key){.database = DKV_DATABASE_RESERVED,
                                                  .key = key,
                                                  .hash = dkv_hash_key(DKV_DATABASE_RESERVED, key),
                                                  .writes = t->asked.commands.len > 0,
                                                  .changes = t->asked.commands.len > 0});
}

static int add_named(void *user, const dkv_named_key *named) {
    dkv_transaction *t = user;
    dkv_key_hash hash = dkv_hash_key(named->database, named->key);
    dkv_used_key *known = dkv_transaction_key(t, hash);
    if (!t->token || hash.token < t->token) t->token = hash.token;
    bool changes = DKV_PLANTED(LOCK_UNCHANGED) ? named->writes : named->changes;
    if (known) known->writes |= named->writes;
    if (known) known->changes |= changes;
    dkv_used_key key = {.database = named->database,
                        .key = named->key,
                        .hash = hash,
                        .writes = named->writes,
                        .changes = changes};
    return known ? DKV_OK : dkv_transaction_add_key(t, key);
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
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_BUSY,
                           "too many requests in flight in this node");
        return;
    }
    int err = asked->transaction_id.len ? add_receipt(t, room) : DKV_OK;
    if (!err) err = dkv_transaction_keys(&t->asked, add_named, t);
    if (!t->token && t->n_keys) t->token = t->keys[0].hash.token;
    t->n_named = t->n_keys;
    t->is_alone = has_watch(asked->conditions);
    t->is_cautious = t->is_alone || dkv_commands_needs(asked->commands).is_script;
    if (err) {
        dkv_transaction_refuse(replica, at, t, err,
                               err == DKV_ERR_INVALID ? DKV_TOO_MANY_KEYS : NO_MEMORY_TEXT);
    } else if (asked->begin_by_ms && at->wall_ms > asked->begin_by_ms) {
        const char *why = "the transaction reached its coordinator too late: nothing was changed";
        dkv_transaction_end(replica, at, t,
                            &(dkv_reply){.err = DKV_ERR_DEADLINE,
                                         .outcome = DKV_OUTCOME_NOT_APPLIED,
                                         .detail = dkv_slice_of(why),
                                         .stale = true});
    } else if (!forward(replica, at, t)) {
        line_up(replica, at, t);
    }
}
