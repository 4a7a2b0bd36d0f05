#include "ring/map_change.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "model/features.h"

int dkv_map_edit(dkv_cluster_map *map, const dkv_cluster_map *wanted) {
    map->epoch++; /* from now on, all members keep their numbers */
    map->replication = wanted->replication;
    DKV_EACH_MEMBER(m, map) map->members[m].leaves = true;
    DKV_EACH_MEMBER(w, wanted) {
        const dkv_member *member = &wanted->members[w];
        int at = dkv_cluster_map_find(map, member->id);
        bool is_lost = at >= 0 && map->members[at].lost;
        int err = DKV_OK;
        if (at >= 0) err = dkv_cluster_map_remove(map, member->id);
        if (!err) {
            err = at >= 0 ? dkv_cluster_map_put(map, (uint32_t)at, member)
                          : dkv_cluster_map_add(map, member);
        }
        if (err) return err;
        if (is_lost) map->members[at].lost = true;
    }
    return DKV_OK;
}

static int set_text(char **to, const char *text) {
    char *copy = strdup(text);
    if (!copy) return DKV_ERR_NO_MEMORY;
    free(*to);
    *to = copy;
    return DKV_OK;
}

int dkv_map_take_addresses(dkv_cluster_map *map, const dkv_cluster_map *from) {
    DKV_EACH_MEMBER(m, map) {
        dkv_member *member = &map->members[m];
        int at = dkv_cluster_map_find(from, member->id);
        if (at < 0) continue;
        int err = set_text(&member->address, from->members[at].address);
        if (!err) err = set_text(&member->plain, from->members[at].plain);
        if (err) return err;
    }
    return map->former ? dkv_map_take_addresses(map->former, from) : DKV_OK;
}

/* Gives `map` the members of `other` that it lacks. They leave. */
static int add_leaving(dkv_cluster_map *map, const dkv_cluster_map *other, bool are_lost) {
    int err = DKV_OK;
    if (other->n_numbers > map->n_numbers) err = dkv_cluster_map_extend(map, other->n_numbers);
    DKV_EACH_MEMBER(m, other) {
        if (err || map->members[m].id) continue;
        dkv_member leaving = other->members[m];
        leaving.leaves = true;
        leaving.lost |= are_lost;
        err = dkv_cluster_map_put(map, m, &leaving);
    }
    return err;
}

static int finish(dkv_cluster_map *map, int err, dkv_cluster_map **out) {
    if (!err) err = dkv_cluster_map_check(map, NULL, 0);
    if (err) {
        dkv_cluster_map_del(map);
    } else {
        *out = map;
    }
    return err;
}

int dkv_map_begin(const dkv_cluster_map *from, const dkv_cluster_map *to, dkv_cluster_map **out) {
    dkv_cluster_map *map;
    if (from->former || to->n_numbers < from->n_numbers) return DKV_ERR_INVALID;
    int err = dkv_cluster_map_clone(to, &map);
    if (err) return err;
    map->epoch = from->epoch + 1;
    map->move = DKV_MOVE_FILLS;
    DKV_EACH_MEMBER(m, to) {
        if (m >= from->n_numbers || !from->members[m].id) map->move = DKV_MOVE_JOINS;
    }
    err = dkv_cluster_map_clone(from, &map->former);
    if (!err) err = dkv_cluster_map_set_registry(map, from->registry);
    if (!err) err = add_leaving(map, from, false);
    return finish(map, err, out);
}

int dkv_map_advance(const dkv_cluster_map *map, dkv_cluster_map **out) {
    int err = dkv_cluster_map_clone(map, out);
    if (err) return err;
    dkv_cluster_map *next = *out;
    next->epoch++;
    bool any_leaves = false;
    DKV_EACH_MEMBER(m, map) any_leaves |= map->members[m].leaves;
    if (next->move == DKV_MOVE_LEAVES && next->former->former) { /* after a recovery */
        dkv_cluster_map *compared = next->former;
        next->former = compared->former;
        compared->former = NULL;
        dkv_cluster_map_del(compared);
        return DKV_OK;
    }
    if (next->move < DKV_MOVE_LEAVES || (next->move == DKV_MOVE_LEAVES && any_leaves)) {
        next->move++;
        return DKV_OK;
    }
    next->move = DKV_MOVE_NONE;
    next->returns = false;
    dkv_cluster_map_del(next->former);
    next->former = NULL;
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].leaves) dkv_cluster_map_remove(next, map->members[m].id);
    }
    return DKV_OK;
}

static unsigned count_former_lost(const dkv_cluster_map *map) {
    unsigned n = 0;
    DKV_EACH_MEMBER(m, map->former) n += map->members[m].lost;
    return n;
}

static bool can_turn(const dkv_cluster_map *map) {
    return map->move != DKV_MOVE_NONE && map->move != DKV_MOVE_ENDS && !map->former->former;
}

/* `is_direct`: see can_end_directly. */
static int turn(const dkv_cluster_map *map, bool is_direct, dkv_cluster_map **out) {
    static const dkv_move turned[] = {[DKV_MOVE_JOINS] = DKV_MOVE_ENDS,
                                      [DKV_MOVE_FILLS] = DKV_MOVE_LEAVES,
                                      [DKV_MOVE_LEAVES] = DKV_MOVE_FILLS};
    dkv_cluster_map *back;
    int err = dkv_cluster_map_clone(map->former, &back);
    if (err) return err;
    back->epoch = map->epoch + 1;
    back->move = is_direct ? DKV_MOVE_ENDS : turned[map->move];
    back->returns = true;
    DKV_EACH_MEMBER(m, back) back->members[m].lost |= map->members[m].lost;
    err = dkv_cluster_map_clone(map, &back->former);
    if (!err) {
        dkv_cluster_map_del(back->former->former);
        back->former->former = NULL;
        back->former->move = DKV_MOVE_NONE;
        back->former->returns = false;
        /* No read has asked the new members yet, so nobody needs to wait for them. */
        err = add_leaving(back, map, map->move != DKV_MOVE_LEAVES && !is_direct);
    }
    return finish(back, err, out);
}

/* While no read has asked the new replicas, and none of the former ones is lost, these have every
 * confirmed write. So the change can go straight to its last step. Writes need the half-filled
 * replicas no longer, and new members keep their links until the requests in flight have ended. */
static bool can_end_directly(const dkv_cluster_map *map) {
    return map->move != DKV_MOVE_LEAVES && !map->returns && count_former_lost(map) == 0 &&
           dkv_has(map->feature_level, DKV_FEATURE_FAREWELLS);
}

int dkv_map_cancel(const dkv_cluster_map *map, dkv_cluster_map **out) {
    if (!can_turn(map)) return DKV_ERR_PRECONDITION;
    unsigned n_lost = count_former_lost(map);
    bool is_recovery = 2 * n_lost >= map->former->n_members;
    bool may_strand = n_lost >= map->former->replication && map->move != DKV_MOVE_JOINS;
    /* Below level 2, only a cancellation ends the wait for a new member that has died. */
    may_strand &= dkv_has(map->feature_level, DKV_FEATURE_LOSS_IN_CHANGE);
    if (DKV_PLANTED(RETURN_TO_LOST)) may_strand = false;
    return is_recovery || may_strand ? DKV_ERR_PRECONDITION : turn(map, can_end_directly(map), out);
}

/* ---- a member is lost during a change ---- */

/* The members that hold keys after the change: those that are lost, or the others. */
static unsigned count_holders(const dkv_cluster_map *map, bool are_lost) {
    unsigned n = 0;
    DKV_EACH_MEMBER(m, map) n += !map->members[m].leaves && map->members[m].lost == are_lost;
    return n;
}

bool dkv_map_may_strand_keys(const dkv_cluster_map *map) {
    return count_holders(map, true) >= map->replication;
}

/* Lets lost members leave while more than N remain. If one of them stays, all other members hold
 * every key. */
static void let_lost_leave(dkv_cluster_map *map) {
    unsigned n = count_holders(map, true) + count_holders(map, false);
    if (dkv_map_for_reads(map) == map || DKV_PLANTED(FILL_LOST)) return;
    DKV_EACH_MEMBER(m, map) {
        dkv_member *member = &map->members[m];
        if (!member->lost || member->leaves || n == map->replication) continue;
        member->leaves = true;
        n--;
    }
}

static bool has_former_holder(const dkv_cluster_map *map) {
    DKV_EACH_MEMBER(m, map->former) {
        if (!map->former->members[m].leaves && !map->members[m].lost) return true;
    }
    return false;
}

static bool must_turn(const dkv_cluster_map *map) {
    if (!can_turn(map)) return false;
    if (map->move == DKV_MOVE_LEAVES) {
        return dkv_map_may_strand_keys(map) && has_former_holder(map) && !DKV_PLANTED(END_ON_LOST);
    }
    bool are_few = count_holders(map, false) < map->replication;
    return are_few && !map->returns && count_former_lost(map) == 0;
}

int dkv_map_lose(const dkv_cluster_map *map, uint16_t lost, dkv_cluster_map **out) {
    dkv_cluster_map *next;
    if (map->move == DKV_MOVE_NONE) return DKV_ERR_PRECONDITION;
    int err = dkv_cluster_map_clone(map, &next);
    if (err) return err;
    next->members[lost].lost = !DKV_PLANTED(AWAIT_LOST);
    if (must_turn(next)) {
        dkv_cluster_map *ahead = next;
        err = turn(ahead, false, &next);
        dkv_cluster_map_del(ahead);
        if (err) return err;
        next->returns = !map->returns;
    }
    next->epoch = map->epoch + 1;
    let_lost_leave(next);
    return finish(next, count_holders(next, false) ? DKV_OK : DKV_ERR_PRECONDITION, out);
}

const dkv_cluster_map *dkv_map_for_reads(const dkv_cluster_map *map) {
    bool is_former = map->move == DKV_MOVE_JOINS || map->move == DKV_MOVE_FILLS;
    return is_former ? map->former : map;
}

/* Marks the members that `wanted` marks as lost, and lets them leave. */
static void lose_members(dkv_cluster_map *map, const dkv_cluster_map *wanted) {
    unsigned n_stay = 0;
    DKV_EACH_MEMBER(m, map) {
        dkv_member *member = &map->members[m];
        member->lost |= m < wanted->n_numbers && wanted->members[m].lost;
        member->leaves |= member->lost;
        n_stay += !member->leaves;
    }
    bool are_enough = n_stay >= map->replication;
    n_stay = 0;
    DKV_EACH_MEMBER(m, map) {
        dkv_member *member = &map->members[m];
        if (!are_enough) member->leaves = member->lost;
        n_stay += !member->leaves;
    }
    if (map->replication > n_stay) map->replication = (uint8_t)n_stay;
}

/* Links the maps whose replicas may have keys, beginning with the one whose replicas reads ask.
 * Takes ownership of `own`, a copy of the current map. */
static dkv_cluster_map *link_former(dkv_cluster_map *own) {
    bool reads_former = dkv_map_for_reads(own) != own;
    dkv_cluster_map *former = own->former, *first = own;
    if (reads_former) {
        own->former = former->former;
        former->former = own;
        first = former;
    }
    if (DKV_PLANTED(RECOVER_HALF)) {
        dkv_cluster_map_del(first->former);
        first->former = NULL;
    }
    for (dkv_cluster_map *map = first; map; map = map->former) {
        map->move = map->former ? DKV_MOVE_LEAVES : DKV_MOVE_NONE;
    }
    return first;
}

static unsigned count_former(const dkv_cluster_map *map) {
    unsigned n = 0;
    while ((map = map->former)) n++;
    return n;
}

int dkv_map_recover(const dkv_cluster_map *map, const dkv_cluster_map *wanted,
                    dkv_cluster_map **out) {
    dkv_cluster_map *next, *own;
    uint64_t n_recoveries = map->epoch >> 48;
    if (n_recoveries == UINT16_MAX || count_former(map) == DKV_FORMER_MAPS_MAX) {
        return DKV_ERR_PRECONDITION;
    }
    int err = dkv_cluster_map_clone(map, &next);
    if (err) return err;
    err = dkv_cluster_map_clone(map, &own);
    if (err) {
        dkv_cluster_map_del(next);
        return err;
    }
    lose_members(next, wanted);
    dkv_cluster_map_del(next->former);
    next->former = link_former(own);
    next->move = DKV_MOVE_FILLS;
    next->returns = false;
    uint64_t digest = dkv_cluster_map_digest(next) & 0xffff;
    next->epoch = (n_recoveries + 1) << 48 | digest << 32 | (uint32_t)(map->epoch + 1);
    err = finish(next, DKV_OK, out);
    return err == DKV_ERR_INVALID ? DKV_ERR_PRECONDITION : err;
}

/* Whether the member counts among those of `read`, a former map. After a change has turned around,
 * that map has members that it let leave. */
static bool was_member(const dkv_cluster_map *map, const dkv_cluster_map *read, uint16_t member) {
    if (member >= read->n_numbers || !read->members[member].id) return false;
    return !read->members[member].leaves || !dkv_has(map->feature_level, DKV_FEATURE_SAME_VOTERS);
}

/* Whether a member of `read` is not lost. */
static bool has_any(const dkv_cluster_map *map, const dkv_cluster_map *read) {
    DKV_EACH_MEMBER(m, read) {
        if (was_member(map, read, m) && !map->members[m].lost) return true;
    }
    return false;
}

bool dkv_map_is_voter(const dkv_cluster_map *map, uint16_t member) {
    const dkv_cluster_map *read = dkv_map_for_reads(map);
    if (map->members[member].lost) return false;
    if (read != map && !has_any(map, read)) read = map;
    if (read != map) return was_member(map, read, member);
    return !map->members[member].leaves;
}
