/* Gathers the writes of many Redis clients, each of which waits for its answer.
 *
 * Such writes arrive one by one. Each of them would wake the plain thread, and small groups would
 * pay for messages and syncs of their own. So the node lets them wait in their sockets while it has
 * several unanswered writes, for at most WAIT_NS. Then the thread that has sent the answers reads
 * them all at once. Meanwhile, the clients that it has just answered send their next writes. So it
 * looks again until it finds no more; otherwise the clients would stay divided into two groups.
 * dkv's own client needs none of this, because it sends batches (rpc/nagle.h).
 *
 * Reads must not wait. So this concerns only *writers*: connections that have written many times
 * without reading a key. The sockets of writers are in an epoll of their own, which both threads
 * ask only while they hold the lock. The epoll of the plain thread watches that one only while no
 * writer has anything to read.
 *
 * Invariant: unless `is_watched` is set, the plain thread waits no longer than until `due_ns`. So
 * writers go on even if the owner thread waits for a disk that hangs. */
#include <sys/epoll.h>

#include "base/err.h"
#include "plain/plain.h"

#define WAIT_NS 5000000
#define UNANSWERED_MIN 4u /* with fewer unanswered writes, nothing waits */
#define WRITER_MIN 16u    /* writes in a row that make a connection a writer */
#define LOOKS_MAX 4u      /* in one round */
#define EVENTS_MAX 64

/* Lets the plain thread's epoll report once that a writer has something to read. */
static int watch(dkv_plain *plain, int operation) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLONESHOT, .data.ptr = &plain->writers};
    plain->writers.is_watched = !epoll_ctl(plain->epoll, operation, plain->writers.epoll, &event);
    return plain->writers.is_watched ? DKV_OK : DKV_ERR_NO_MEMORY;
}

int dkv_plain_writers_open(dkv_plain *plain) {
    plain->writers.epoll = epoll_create1(EPOLL_CLOEXEC);
    return plain->writers.epoll < 0 ? DKV_ERR_NO_MEMORY : watch(plain, EPOLL_CTL_ADD);
}

/* Moves the socket to the other epoll. If the kernel has no memory for that, the socket stays. */
static void set_writer(dkv_plain_connection *c, bool is_writer) {
    int from = dkv_plain_epoll_of(c), to = is_writer ? c->plain->writers.epoll : c->plain->epoll;
    struct epoll_event event = {.events = DKV_PLAIN_EVENTS, .data.ptr = c};
    if (from == to || epoll_ctl(to, EPOLL_CTL_ADD, c->socket.fd, &event)) return;
    epoll_ctl(from, EPOLL_CTL_DEL, c->socket.fd, NULL);
    c->is_writer = is_writer;
}

void dkv_plain_writers_note(dkv_plain_connection *c, bool writes) {
    if (!writes) {
        c->n_writes = 0;
        set_writer(c, false);
    } else if (c->n_writes < WRITER_MIN) {
        c->n_writes++;
    } else if (c->plain->writers.unanswered >= UNANSWERED_MIN) {
        set_writer(c, true);
    }
}

/* Activates the writers that have something to do. Returns whether there are any. */
static bool look(dkv_plain_writers *writers) {
    struct epoll_event events[EVENTS_MAX];
    bool has_found = false;
    for (int n = EVENTS_MAX; n == EVENTS_MAX; has_found |= n > 0) {
        n = epoll_wait(writers->epoll, events, EVENTS_MAX, 0);
        for (int i = 0; i < n; i++) {
            dkv_plain_connection *c = events[i].data.ptr;
            dkv_socket_note(&c->socket, events[i].events);
            dkv_plain_activate(c);
        }
    }
    return has_found;
}

bool dkv_plain_writers_poll(dkv_plain *plain, unsigned looks) {
    dkv_plain_writers *writers = &plain->writers;
    int64_t now_ns = plain->host->now_ns;
    bool are_many = writers->unanswered >= UNANSWERED_MIN;
    if (writers->is_watched || looks == LOOKS_MAX) return false;
    if (looks == 0 && are_many && now_ns < writers->due_ns) return false;
    writers->due_ns = now_ns + WAIT_NS;
    if (look(writers)) return true;
    if (looks == 0 || !are_many) watch(plain, EPOLL_CTL_MOD);
    return false;
}
