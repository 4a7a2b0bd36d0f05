#include "pubsub/commit_order.h"

#include <stdlib.h>

#include "base/plant.h"
#include "model/effects.h"
#include "model/publication.h"
#include "value/keyspace.h"
#include "value/request.h"

/* The claims for one key. */
typedef struct key_line {
    dkv_order_list pending; /* by turn */
    dkv_order_list held;    /* by stamp */
} key_line;

typedef struct dkv_claim {
    dkv_order_link link;    /* first */
    struct dkv_claim *next; /* of its owner */
    dkv_ordered *owner;
    dkv_stamp stamp; /* while it is pending, only the key */
    bool is_blocked;
} claim;

/* ---- lists ---- */

static void take_out(dkv_order_link *link) {
    if (!link->list) return;
    *(link->prev ? &link->prev->next : &link->list->first) = link->next;
    *(link->next ? &link->next->prev : &link->list->last) = link->prev;
    link->list = NULL;
}

static void put_after(dkv_order_list *list, dkv_order_link *before, dkv_order_link *link) {
    *link = (dkv_order_link){before ? before->next : list->first, before, list};
    *(before ? &before->next : &list->first) = link;
    *(link->next ? &link->next->prev : &list->last) = link;
}

static void move_to(dkv_order_list *list, dkv_ordered *one) {
    take_out(&one->link);
    put_after(list, list->last, &one->link);
}

static dkv_ordered *first_of(const dkv_order_list *list) {
    return (dkv_ordered *)list->first;
}

/* The owner of the first claim, if it began before the reply of `one`. */
static dkv_ordered *pending_before(const key_line *line, const dkv_ordered *one) {
    const claim *first = (const claim *)line->pending.first;
    return first && first->owner->turn < one->turn ? first->owner : NULL;
}

/* ---- claims ---- */

static bool is_later(const dkv_stamp *a, const dkv_stamp *b) {
    int by_version = dkv_version_cmp(a->version, b->version);
    return by_version ? by_version > 0 : a->place > b->place;
}

/* Rules 1 and 2. Frees a line without claims. */
static void review(dkv_commit_order *order, uint64_t key) {
    key_line *line = dkv_map_get(&order->keys, key);
    if (!line) return;
    claim *first = (claim *)line->held.first;
    if (!first && !line->pending.first) {
        free(dkv_map_remove(&order->keys, key));
    } else if (first && first->is_blocked && !pending_before(line, first->owner)) {
        first->is_blocked = false;
        if (!--first->owner->n_blocked && first->owner->link.list == &order->held)
            move_to(&order->ready, first->owner);
    }
}

/* Returns false if there is no room. */
static bool add_claim(dkv_commit_order *order, dkv_ordered *one, dkv_stamp stamp, bool is_held) {
    claim *c = order->n_claims < DKV_ORDER_CLAIMS_MAX ? malloc(sizeof *c) : NULL;
    if (!c) return false;
    key_line *line = dkv_map_get(&order->keys, stamp.key);
    if (!line) {
        line = calloc(1, sizeof *line);
        if (!line || dkv_map_set(&order->keys, stamp.key, line)) {
            free(line);
            free(c);
            return false;
        }
    }
    dkv_order_list *list = is_held ? &line->held : &line->pending;
    claim *before = (claim *)list->last;
    /* A command that has changed nothing may have no version. */
    if (before && dkv_version_is_none(stamp.version)) stamp = before->stamp;
    while (before && is_later(&before->stamp, &stamp)) before = (claim *)before->link.prev;
    *c = (claim){.next = one->claims, .owner = one, .stamp = stamp, .is_blocked = is_held};
    put_after(list, (dkv_order_link *)before, &c->link);
    one->claims = c;
    one->n_blocked += is_held;
    order->n_claims++;
    claim *displaced = (claim *)c->link.next;
    if (displaced && !displaced->is_blocked) {
        displaced->is_blocked = true;
        displaced->owner->n_blocked++;
    }
    return true;
}

static void drop_claims(dkv_commit_order *order, claim *c) {
    for (claim *next; c; c = next) {
        next = c->next;
        take_out(&c->link);
        review(order, c->stamp.key);
        order->n_claims--;
        free(c);
    }
}

/* ---- requests ---- */

typedef struct naming {
    dkv_commit_order *order;
    dkv_ordered *one;
    size_t n_keys;
} naming;

static int name_key(void *user, const dkv_named_key *key) {
    naming *n = user;
    if (!key->writes) return 0;
    dkv_stamp stamp = {dkv_stamp_key(key->database, key->key), {0}, 0};
    if (n->one->claims && n->one->claims->stamp.key == stamp.key) return 0;
    return !add_claim(n->order, n->one, stamp, false) || ++n->n_keys == DKV_STAMPS_MAX;
}

void dkv_commit_order_begin(dkv_commit_order *order, dkv_ordered *one, const dkv_request *request) {
    naming n = {order, one, 0};
    if (DKV_PLANTED(PUBLISH_BY_ARRIVAL)) return;
    one->turn = ++order->last_turn;
    one->has_one_key = request->op != DKV_OP_TRANSACTION;
    if (one->has_one_key) {
        name_key(&n, &(dkv_named_key){request->database, request->key,
                                      .writes = request->op == DKV_OP_COMMAND});
        return;
    }
    (void)dkv_commands_keys(request->database, request->commands, name_key, &n);
    if (dkv_commands_needs(request->commands).is_script && !DKV_PLANTED(PUBLISH_PAST_SCRIPT))
        move_to(&order->scripts, one);
}

void dkv_commit_order_hold(dkv_commit_order *order, dkv_ordered *one, int64_t now_ns,
                           dkv_slice stamps, dkv_version version) {
    claim *named = one->claims;
    one->claims = NULL;
    if (one->has_one_key && named)
        add_claim(order, one, (dkv_stamp){named->stamp.key, version, 0}, true);
    for (dkv_stamp stamp; dkv_stamps_next(&stamps, &stamp);) add_claim(order, one, stamp, true);
    for (claim *c = named; c; c = c->next) take_out(&c->link);
    one->turn = ++order->last_turn;
    one->held_ns = now_ns;
    move_to(one->claims ? &order->recent : &order->ready, one);
    drop_claims(order, named);
    for (const claim *c = one->claims; c; c = c->next) review(order, c->stamp.key);
}

void dkv_commit_order_remove(dkv_commit_order *order, dkv_ordered *one) {
    take_out(&one->link);
    drop_claims(order, one->claims);
    one->claims = NULL;
}

/* Rule 3. */
static bool awaits_script(const dkv_commit_order *order, const dkv_ordered *one) {
    return order->scripts.first && first_of(&order->scripts)->turn < one->turn;
}

dkv_ordered *dkv_commit_order_next(dkv_commit_order *order) {
    for (dkv_ordered *one; (one = first_of(&order->recent)) && !awaits_script(order, one);)
        move_to(one->n_blocked ? &order->held : &order->ready, one);
    dkv_ordered *next = first_of(&order->ready);
    if (next) dkv_commit_order_remove(order, next);
    return next;
}

/* ---- rule 4 ---- */

static int64_t due_ns(const dkv_order_list *list, uint32_t ms) {
    return list->first ? first_of(list)->held_ns + dkv_ns_of_ms(ms) : INT64_MAX;
}

void dkv_commit_order_tick(dkv_commit_order *order, int64_t now_ns) {
    if (order->recent.first && due_ns(&order->recent, DKV_ORDER_SCRIPTS_MS) <= now_ns) {
        while (awaits_script(order, first_of(&order->recent))) take_out(order->scripts.first);
    }
    dkv_ordered *one = first_of(&order->held);
    if (!one || due_ns(&order->held, DKV_ORDER_KEYS_MS) > now_ns) return;
    for (const claim *c = one->claims; c; c = c->next) {
        const key_line *line = dkv_map_get(&order->keys, c->stamp.key);
        for (dkv_ordered *stuck; (stuck = pending_before(line, one));)
            dkv_commit_order_remove(order, stuck);
    }
    if (!order->ready.first) move_to(&order->ready, one);
}

int64_t dkv_commit_order_next_timer(const dkv_commit_order *order) {
    int64_t scripts_ns = due_ns(&order->recent, DKV_ORDER_SCRIPTS_MS);
    int64_t keys_ns = due_ns(&order->held, DKV_ORDER_KEYS_MS);
    return scripts_ns < keys_ns ? scripts_ns : keys_ns;
}
