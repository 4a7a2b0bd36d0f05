/* Gathers the requests of many Redis clients, each of which waits for its answer.
 *
 * Such requests arrive one by one. Each of them would wake the plain thread, and small batches
 * would pay for messages and syncs of their own. So when the node has several unanswered requests
 * of a kind, further ones wait in their sockets until all of these are answered. Then the thread
 * that has sent the answers reads them all at once. Meanwhile, the clients that it has just
 * answered send their next requests. So it looks again until it finds no more; otherwise the
 * clients would stay divided into two halves. dkv's own client needs none of this, because it sends
 * batches (rpc/nagle.h).
 *
 * The wait has a time limit. Requests that exceed it count no longer, so each slow request delays
 * the others only once.
 *
 * Reads must not wait for syncs, and hardly at all if this node answers them alone. So there are
 * two groups of connections, and most connections are in neither:
 *
 * - *Writers* have written many times without reading a key. They wait for writes.
 * - *Fetchers* exist only while many gets need other nodes. They wait for such gets.
 *
 * The sockets of a group are in an epoll of their own, which both threads ask only while they hold
 * the lock. The epoll of the plain thread watches that one only while no member has anything to
 * read.
 *
 * Invariant: unless a group `is_watched`, the plain thread waits no longer than until its `due_ns`.
 * So its members go on even if the owner thread waits for a disk that hangs. */
#include <sys/epoll.h>

#include "base/err.h"
#include "plain/plain.h"

#define WRITERS_WAIT_NS 5000000
#define FETCHERS_WAIT_NS 1000000
#define BUSY_NS 100000000 /* for so long after many requests, a group expects more */
#define UNANSWERED_MIN 4u /* from so many unanswered requests on, others wait */
#define WRITER_MIN 16u    /* writes in a row that make a connection a writer */
#define LOOKS_MAX 4u      /* in one round */
#define EVENTS_MAX 64

/* Lets the plain thread's epoll report once that a member has something to read. */
static int watch(dkv_plain *plain, dkv_plain_group *group, int operation) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLONESHOT, .data.ptr = group};
    group->is_watched = !epoll_ctl(plain->epoll, operation, group->epoll, &event);
    return group->is_watched ? DKV_OK : DKV_ERR_NO_MEMORY;
}

static int open_group(dkv_plain *plain, dkv_plain_group *group, int64_t wait_ns) {
    group->wait_ns = wait_ns;
    group->epoll = epoll_create1(EPOLL_CLOEXEC);
    return group->epoll < 0 ? DKV_ERR_NO_MEMORY : watch(plain, group, EPOLL_CTL_ADD);
}

int dkv_plain_groups_open(dkv_plain *plain) {
    int err = open_group(plain, &plain->writers, WRITERS_WAIT_NS);
    return err ? err : open_group(plain, &plain->fetchers, FETCHERS_WAIT_NS);
}

/* Moves the socket to another epoll. If the kernel has no memory for that, the socket stays. */
static void join(dkv_plain_connection *c, dkv_plain_group *group) {
    int from = dkv_plain_epoll_of(c), to = group ? group->epoll : c->plain->epoll;
    struct epoll_event event = {.events = DKV_PLAIN_EVENTS, .data.ptr = c};
    if (from == to || epoll_ctl(to, EPOLL_CTL_ADD, c->socket.fd, &event)) return;
    epoll_ctl(from, EPOLL_CTL_DEL, c->socket.fd, NULL);
    c->group = group;
}

bool dkv_plain_gather(dkv_plain_connection *c, bool writes, dkv_plain_group *awaited) {
    dkv_plain *plain = c->plain;
    int64_t now_ns = plain->host->now_ns;
    if (awaited && ++awaited->unanswered >= UNANSWERED_MIN) {
        awaited->waits = true;
        awaited->busy_ns = now_ns + BUSY_NS;
    }
    if (!writes) c->n_writes = 0;
    if (writes && c->n_writes < WRITER_MIN) {
        c->n_writes++;
    } else if (writes && plain->writers.waits) {
        join(c, &plain->writers);
    } else if (!writes) {
        join(c, now_ns < plain->fetchers.busy_ns ? &plain->fetchers : NULL);
    }
    return awaited && now_ns < awaited->busy_ns;
}

void dkv_plain_group_answered(dkv_plain_group *group, int64_t began_ns) {
    if (began_ns < group->since_ns || !group->unanswered) return;
    if (!--group->unanswered) group->waits = false;
}

/* Activates the members that have something to do. Returns whether there are any. */
static bool look(dkv_plain_group *group) {
    struct epoll_event events[EVENTS_MAX];
    bool has_found = false;
    for (int n = EVENTS_MAX; n == EVENTS_MAX; has_found |= n > 0) {
        n = epoll_wait(group->epoll, events, EVENTS_MAX, 0);
        for (int i = 0; i < n; i++) {
            dkv_plain_connection *c = events[i].data.ptr;
            dkv_socket_note(&c->socket, events[i].events);
            dkv_plain_activate(c);
        }
    }
    return has_found;
}

/* `has_looked`: the previous look of this round has found something. */
static bool poll_group(dkv_plain *plain, dkv_plain_group *group, bool has_looked) {
    int64_t now_ns = plain->host->now_ns;
    if (group->is_watched) return false;
    if (group->waits && !has_looked) {
        if (now_ns < group->due_ns) return false;
        group->waits = false;
        group->unanswered = 0;
        group->since_ns = now_ns;
    }
    group->due_ns = now_ns + group->wait_ns;
    if (look(group)) return true;
    if (!group->waits) watch(plain, group, EPOLL_CTL_MOD);
    return false;
}

bool dkv_plain_groups_poll(dkv_plain *plain, unsigned looks) {
    dkv_plain_group *const groups[] = {&plain->writers, &plain->fetchers};
    for (size_t i = 0; i < 2; i++) {
        dkv_plain_group *group = groups[i];
        bool goes_on = looks == 0 || (group->has_found && looks < LOOKS_MAX);
        group->has_found = goes_on && poll_group(plain, group, looks > 0);
    }
    return plain->writers.has_found || plain->fetchers.has_found;
}

int64_t dkv_plain_groups_due_ns(const dkv_plain *plain) {
    int64_t a = plain->writers.is_watched ? INT64_MAX : plain->writers.due_ns;
    int64_t b = plain->fetchers.is_watched ? INT64_MAX : plain->fetchers.due_ns;
    return a < b ? a : b;
}
