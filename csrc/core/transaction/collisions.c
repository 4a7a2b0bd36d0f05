/* What a node does when its attempt has *collided* with another one: it had to yield, others have
 * ended it, or a LOCK has an unknown outcome (transaction.h, rule 25). In a burst, several nodes
 * begin on the same keys before they see each other's ballots. Their fight costs many times as much
 * as the work itself, and can make the home so slow that yet more transactions avoid it. From
 * feature level 6 on:
 *
 * 1. The members go to their homes. So do all scripts with a stem, until the node has seen
 *    no other coordinator on their keys for MEET_MS: its next queue is probably shared too.
 * 2. The shared line waits briefly for the attempt's UNLOCKs, or its next one would yield to these
 *    locks.
 * 3. Its next attempt has few members. Each full one that succeeds allows more. A very busy node
 *    always takes the middle number: longer runs would silence it, and shorter ones cost too much.
 * 4. Members that keep colliding move to the lines of their meeting keys, where they can wait.
 *    Otherwise each abort would take only one locked queue out of the shared line. */
#include "transaction/internal.h"

#define MEET_MS 2000u
#define HOLD_MAX_MS 250u
#define BUSY_MS 40u
#define COLLISIONS_MAX 3u
#define MEMBERS_MAX 256u
#define NARROWINGS 2u /* each leaves a quarter of the members */

static bool has_collided(const dkv_attempt *a) {
    const dkv_setback *setback = &a->setback;
    if (!setback->slot || setback->result == DKV_STEP_HELD) return false;
    return !setback->err || (setback->is_unknown && a->phase == DKV_ATTEMPT_READS);
}

void dkv_collisions_expect(dkv_replica *replica, const dkv_moment *at) {
    replica->transactions->meets_until_ns = at->now_ns + dkv_ns_of_ms(MEET_MS);
}

void dkv_collisions_note_abort(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    if (!has_collided(a) || !dkv_has_stems(replica) || DKV_PLANTED(YIELD_ONE_BY_ONE)) return;
    bool yields = a->setback.result == DKV_STEP_YIELD && a->setback.slot != a->decision;
    a->line->has_collided = true;
    for (dkv_transaction *t = a->members.first; t; t = t->next) {
        if (++t->collisions >= COLLISIONS_MAX && yields) t->is_apart = true;
    }
    if (!a->line->is_shared) return;
    if (a->has_stem) dkv_collisions_expect(replica, at);
    replica->transactions->narrowings = NARROWINGS;
    if (a->setback.err) return; /* a replica may hang */
    int64_t hold_ns = 4 * (at->now_ns - a->begun_ns), most_ns = dkv_ns_of_ms(HOLD_MAX_MS);
    a->line->held_until_ns = at->now_ns + (hold_ns < most_ns ? hold_ns : most_ns);
    a->holds_line = true;
}

void dkv_collisions_release_line(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a) {
    dkv_line *line = dkv_map_get(&replica->transactions->lines, dkv_node_line(a->level));
    a->holds_line = false;
    if (!line) return;
    line->held_until_ns = 0;
    dkv_replica_task_wake(replica, &line->task, at->now_ns);
}

void dkv_collisions_note_success(dkv_replica *replica, const dkv_attempt *a) {
    a->line->has_succeeded = true;
    if (!a->line->is_shared || !replica->transactions->narrowings) return;
    unsigned n = 0;
    for (const dkv_transaction *t = a->members.first; t; t = t->next) n++;
    if (n >= dkv_collisions_members_max(replica, a->line)) replica->transactions->narrowings--;
}

unsigned dkv_collisions_members_max(const dkv_replica *replica, const dkv_line *line) {
    unsigned narrowings = line->is_shared ? replica->transactions->narrowings : 0;
    if (dkv_own_busy_ns(replica) > dkv_ns_of_ms(BUSY_MS)) narrowings = 1;
    return MEMBERS_MAX >> 2 * narrowings;
}

bool dkv_collisions_are_expected(const dkv_replica *replica, const dkv_moment *at) {
    return at->now_ns < replica->transactions->meets_until_ns;
}
