#include "replica/touches.h"

#include <stdlib.h>

#include "model/commands.h"
#include "replica/ages.h"

#define COLLECTED_MAX (16 * DKV_TOUCHED_MAX) /* in one step; further touches are lost */

/* Exists from the first touch on. */
typedef struct dkv_touches {
    task task;       /* first. It has only a timer */
    dkv_map tokens;  /* a set */
    bool has_waited; /* for a link, in the previous period */
} touches;

void dkv_touches_receive(dkv_replica *replica, const dkv_moment *at, dkv_touched touched) {
    for (uint32_t i = 0; i < touched.n; i++) dkv_ages_note_read(replica, at, touched.tokens[i]);
}

/* ---- sending ---- */

/* Appends each token to the lists of its replicas, as far as there is memory. */
static void distribute(const dkv_replica *replica, const dkv_map *tokens, dkv_buf *lists) {
    for (size_t i = 0; i < tokens->cap; i++) {
        const dkv_map_slot *slot = &tokens->slots[i];
        dkv_replicas replicas;
        if (!slot->value) continue;
        dkv_placement_find(replica->options.placement, slot->key, &replicas);
        if (DKV_PLANTED(TELL_ONE_REPLICA)) replicas.n = 1;
        dkv_slice token = {(const uint8_t *)&slot->key, sizeof slot->key};
        for (unsigned k = 0; k < replicas.n; k++) dkv_buf_append(&lists[replicas.list[k]], token);
    }
}

/* Returns false if the link is still being opened. Nothing answers a TOUCH, so the node observes
 * the peer. Otherwise the messages for a hung one would pile up. */
static bool tell(dkv_replica *replica, const dkv_moment *at, uint16_t member, dkv_touched all) {
    dkv_peers *peers = replica->options.peers;
    if (member == replica->options.placement->self) {
        dkv_touches_receive(replica, at, all);
        return true;
    }
    dkv_reach reach = dkv_peers_observe(peers, at, member);
    if (reach != DKV_REACH_UP) return reach == DKV_REACH_DOWN;
    for (uint32_t i = 0; i < all.n; i += DKV_TOUCHED_MAX) {
        dkv_message message = {.kind = DKV_MSG_TOUCH, .touched = {all.n - i, all.tokens + i}};
        if (message.touched.n > DKV_TOUCHED_MAX) message.touched.n = DKV_TOUCHED_MAX;
        dkv_peers_send(peers, at, member, &message);
    }
    return true;
}

static bool has_touches(const dkv_replica *replica) {
    return replica->caches && dkv_has(replica->options.features->level, DKV_FEATURE_LRU);
}

static void send_all(dkv_replica *replica, const dkv_moment *at, task *t) {
    touches *self = (touches *)t;
    size_t n = replica->options.placement->map->n_numbers;
    bool sends = has_touches(replica) && !replica->is_stopping, lacks_link = false;
    dkv_buf *lists = sends ? calloc(n, sizeof *lists) : NULL;
    if (lists) distribute(replica, &self->tokens, lists);
    for (size_t m = 0; lists && m < n; m++) {
        dkv_touched all = {(uint32_t)(lists[m].len / sizeof(uint64_t)), (void *)lists[m].data};
        if (all.n) lacks_link |= !tell(replica, at, (uint16_t)m, all);
        dkv_buf_free(&lists[m]);
    }
    free(lists);
    self->has_waited = lacks_link && !self->has_waited && self->tokens.len < DKV_TOUCHED_MAX;
    if (self->has_waited) {
        dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(DKV_TOUCH_MS));
    } else {
        dkv_map_free(&self->tokens);
    }
}

void dkv_touches_flush(dkv_replica *replica, const dkv_moment *at) {
    if (replica->touches) send_all(replica, at, &replica->touches->task);
}

/* ---- collecting ---- */

static void touches_del(dkv_replica *replica, task *t) {
    dkv_map_free(&((touches *)t)->tokens);
    free(t);
    replica->touches = NULL;
}

static const dkv_task_kind touches_kind = {.due = send_all, .del = touches_del};

/* NULL if there is no memory. */
static touches *touches_new(dkv_replica *replica) {
    touches *self = malloc(sizeof *self);
    if (!self) return NULL;
    *self = (touches){.task.kind = &touches_kind};
    if (!dkv_replica_task_set_timer(replica, &self->task, INT64_MAX)) return self;
    free(self);
    return NULL;
}

bool dkv_touches_apply_to(const dkv_replica *replica, const dkv_request *asked) {
    if (!has_touches(replica)) return false;
    if (asked->op == DKV_OP_GET) return !asked->peer.no_touch;
    if (!dkv_op_has_answers(asked->op) || dkv_commands_check(asked->commands) < 0) return false;
    for (dkv_slice list = asked->commands; list.len;) {
        const dkv_command *row = dkv_command_find(dkv_commands_skip(&list));
        if (!row || row->never_touches || row->always_changes) continue;
        if (row->always_touches || !asked->peer.no_touch) return true;
    }
    return false;
}

void dkv_touches_add(dkv_replica *replica, const dkv_moment *at, uint8_t database, uint64_t token) {
    if (!(replica->caches >> database & 1)) return;
    if (!replica->touches) replica->touches = touches_new(replica);
    touches *self = replica->touches;
    if (!self || self->tokens.len >= (size_t)COLLECTED_MAX) return;
    if (!self->tokens.len)
        dkv_replica_task_wake(replica, &self->task, at->now_ns + dkv_ns_of_ms(DKV_TOUCH_MS));
    dkv_map_set(&self->tokens, token, self);
    if (self->tokens.len == DKV_TOUCHED_MAX)
        dkv_replica_task_wake(replica, &self->task, at->now_ns);
}
