/* What reads, writes and rounds have in common: their replicas, how many of these must answer, and
 * their deadline. */
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "coordinator/request/internal.h"

void dkv_replica_forget(dkv_replica *replica, request *r) {
    dkv_replica_task_remove(replica, &r->task);
    *r->link = r->next;
    if (r->next) r->next->link = r->link;
    if (r->is_write && r->phase == WRITE_LINGERING) {
        replica->coordinator->lingering--;
    } else {
        replica->counts.requests--;
    }
    replica->coordinator->forwarded_bytes -= r->forwarded_bytes;
}

void dkv_replica_set_timer(dkv_replica *replica, request *r, int64_t at_ns) {
    dkv_replica_task_wake(replica, &r->task, at_ns < r->deadline_ns ? at_ns : r->deadline_ns);
}

/* ---- the replicas of a request ---- */

static quota quota_of(const request *r, const dkv_replicas *replicas, uint16_t places) {
    unsigned n = 0, lost = 0;
    for (unsigned i = 0; i < replicas->n; i++) {
        if (!(places >> i & 1)) continue;
        n++;
        lost += r->placement->map->members[replicas->list[i]].lost;
    }
    unsigned needs = dkv_level_needs(r->level, r->op, n);
    if (needs > n - lost) needs = n - lost;
    return (quota){places, (uint8_t)n, (uint8_t)needs};
}

void dkv_replica_place_request(const dkv_replica *replica, request *r) {
    r->placement = dkv_placement_hold(replica->options.placement);
    dkv_replicas replicas;
    dkv_placement_find(r->placement, r->hash.token, &replicas);
    r->quotas[0] = quota_of(r, &replicas, replicas.reads);
    r->quotas[1] = quota_of(r, &replicas, replicas.others);
    if (!dkv_op_writes(r->op) && !r->quotas[0].needs) r->quotas[0].needs = 1; /* all are lost */
    if (DKV_PLANTED(WRITE_FORMER) && r->placement->map->move == DKV_MOVE_FILLS) {
        r->quotas[1] = r->quotas[0];
    }
    if (!dkv_op_writes(r->op) && r->level <= DKV_LEVEL_ONE) {
        r->quotas[1] = r->quotas[0]; /* nothing is written back, so the others do not matter */
        replicas.n = r->quotas[0].n;
    }
    r->n = replicas.n;
    memcpy(r->list, replicas.list, r->n * sizeof r->list[0]);
    r->own_place = (int8_t)dkv_replica_place(r, r->placement->self);
}

int dkv_replica_place(const request *r, uint16_t peer) {
    for (int i = 0; i < r->n; i++) {
        if (r->list[i] == peer) return i;
    }
    return -1;
}

unsigned dkv_replica_count(const request *r, unsigned set) {
    unsigned count = 0;
    for (unsigned i = 0; i < r->n; i++) count += (set >> r->progress[i]) & 1;
    return count;
}

unsigned dkv_replica_count_in(const request *r, const quota *q, unsigned set) {
    unsigned count = 0;
    for (unsigned i = 0; i < r->n; i++) count += (set >> r->progress[i]) & q->places >> i & 1;
    return count;
}

const quota *dkv_replica_short(const request *r, unsigned set) {
    const quota *q = r->quotas;
    if (dkv_replica_count_in(r, q, set) < q->needs) return q;
    bool is_moving = q[1].places != q->places;
    return is_moving && dkv_replica_count_in(r, q + 1, set) < q[1].needs ? q + 1 : NULL;
}

dkv_node_names dkv_replica_names(const request *r, unsigned set) {
    dkv_node_names names = {0};
    for (unsigned i = 0; i < r->n; i++) {
        if ((set >> r->progress[i]) & 1) {
            names.ids[names.n++] = dkv_slice_of(r->placement->map->members[r->list[i]].id);
        }
    }
    return names;
}

void dkv_replica_list(char *text, size_t size, dkv_node_names names) {
    dkv_phrases list;
    dkv_phrases_init(&list, text, size, ", ");
    if (names.n == 0) dkv_phrases_add(&list, "none");
    for (unsigned i = 0; i < names.n; i++) {
        char name[DKV_NAME_MAX + 1];
        snprintf(name, sizeof name, "%.*s", (int)names.ids[i].len, (const char *)names.ids[i].data);
        dkv_phrases_add(&list, name);
    }
}
