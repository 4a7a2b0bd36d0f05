/* The memory of *long* connections: those with a MULTI above 1 MiB, or with a command that needs
 * the long limits of wire/resp.h or finds no room among the others (memory.c). It is counted apart
 * from theirs, and may reach half of `limits.heavy_memory`.
 *
 * 1. A command counts three times: it is received, perhaps queued, and sent on.
 * 2. If there is no room, the rest of the command stays unread. The connection that has been long
 *    for the longest time goes on in any case, so there is no deadlock.
 * 3. Meanwhile, a long connection ends that has neither sent nor read for ten seconds (memory.c).
 */
#include "plain/plain.h"

static uint64_t room_of(const dkv_plain *plain) {
    return dkv_node_pool(plain->host->node)->max_bytes / 2;
}

static bool is_oldest(const dkv_plain_connection *c) {
    for (const dkv_plain_connection *other = c->plain->connections; other; other = other->next) {
        if (other->long_turn && other->long_turn < c->long_turn) return false;
    }
    return true;
}

static void count(dkv_plain_connection *c, size_t memory) {
    if (!c->long_turn) c->long_turn = ++c->plain->long_turns;
    c->plain->long_memory += memory - c->long_memory;
    c->long_memory = memory;
}

static void set_lacks_room(dkv_plain_connection *c, bool lacks_room) {
    dkv_node_pool(c->plain->host->node)->n_unread += (unsigned)lacks_room - (unsigned)c->lacks_room;
    c->lacks_room = lacks_room;
}

void dkv_plain_end_long(dkv_plain_connection *c) {
    c->session.is_long = false;
    if (!c->long_turn) return;
    count(c, 0);
    set_lacks_room(c, false);
    c->long_turn = 0;
    if (c->plain->unclogs_ns) c->plain->unclogs_ns = c->plain->host->now_ns;
}

bool dkv_plain_count_long(dkv_plain_connection *c, size_t memory) {
    const dkv_redis_session *s = &c->session;
    size_t much = dkv_plain_is_scarce(c->plain) ? DKV_SOCKET_LARGE : DKV_VALUE_MAX;
    if (memory < much && s->needed < much && !c->lacks_room && !dkv_redis_is_publishing(s)) {
        dkv_plain_end_long(c);
    } else {
        count(c, memory > c->long_memory ? memory : c->long_memory);
    }
    return s->is_long;
}

bool dkv_plain_may_receive_long(dkv_plain_connection *c) {
    size_t memory = 3 * c->session.needed + c->session.queue.commands.len;
    count(c, c->long_memory);
    set_lacks_room(c, memory > c->long_memory && !is_oldest(c) &&
                          c->plain->long_memory - c->long_memory + memory > room_of(c->plain));
    if (!c->lacks_room && memory > c->long_memory) count(c, memory);
    return !c->lacks_room;
}
