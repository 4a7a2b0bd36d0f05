/* The node's end of rpc/gateway.h: accepts connections that are meant for this node, and passes
 * others on to their member.
 *
 * Each connection that is passed on, a *passage*, has a thread, which knows nothing of the node and
 * never takes its lock. Bytes stay in the sender's socket until the receiver's has taken them. */
#include "rpc/gateway.h"

#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>

#include "model/deadlines.h"
#include "plain/plain.h"
#include "rpc/thread.h"

#define PASSAGES_MAX 512u
#define PORTION_BYTES 32768u
#define IDLE_S 10

/* Shared by the listener and the threads; the last one frees it. */
typedef struct dkv_plain_passages {
    atomic_uint refs;
    int stops; /* an eventfd that becomes readable when the node stops */
} passages;

typedef struct passage {
    passages *all;
    int client;
    dkv_gateway_request request;
    char address[DKV_ADDRESS_MAX + 1];
} passage;

static void release(passages *all) {
    if (atomic_fetch_sub(&all->refs, 1) > 1) return;
    close(all->stops);
    free(all);
}

/* ---- the thread ---- */

typedef enum flow { AWAITS_BYTES, AWAITS_ROOM, ENDED } flow;

static flow pass_portion(int from, int to) {
    uint8_t bytes[PORTION_BYTES];
    ssize_t n = recv(from, bytes, sizeof bytes, MSG_PEEK | MSG_DONTWAIT);
    if (n < 0 && errno == EAGAIN) return AWAITS_BYTES;
    if (n > 0) n = send(to, bytes, (size_t)n, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (n < 0 && errno == EAGAIN) return AWAITS_ROOM;
    if (n > 0 && recv(from, bytes, (size_t)n, MSG_DONTWAIT) == n) return AWAITS_BYTES;
    shutdown(to, SHUT_WR);
    return ENDED;
}

static struct pollfd awaited_by(flow state, int from, int to) {
    if (state == AWAITS_ROOM) return (struct pollfd){.fd = to, .events = POLLOUT};
    return (struct pollfd){.fd = state == ENDED ? -1 : from, .events = POLLIN};
}

/* A client that has ended its side may still wait for answers, so the member's side decides. */
static void pass_all(const passage *p, int member) {
    flow up = AWAITS_BYTES, down = AWAITS_BYTES;
    while (down != ENDED) {
        struct pollfd waits[] = {awaited_by(up, p->client, member),
                                 awaited_by(down, member, p->client),
                                 {.fd = p->all->stops, .events = POLLIN}};
        if (poll(waits, 3, -1) < 0 && errno != EINTR) return;
        if (waits[2].revents) return;
        if (waits[0].revents) up = pass_portion(p->client, member);
        if (waits[1].revents) down = pass_portion(member, p->client);
    }
}

static void *run(void *user) {
    passage *p = user;
    int member = dkv_gateway_ask(p->address, &p->request, DKV_GATEWAY_MEMBER_MS);
    dkv_gateway_answer(p->client, member >= 0);
    if (member >= 0) {
        dkv_address_set_options(member, IDLE_S);
        dkv_address_allow_pauses(member);
        pass_all(p, member);
        close(member);
    }
    close(p->client);
    release(p->all);
    free(p);
    return NULL;
}

/* ---- the listener ---- */

unsigned dkv_plain_passage_sockets(const dkv_plain *plain) {
    return plain->passages ? 2 * (atomic_load(&plain->passages->refs) - 1) : 0;
}

/* Nobody has logged in here, so passages get at most a quarter of the listener's sockets. */
static bool has_room(const dkv_plain *plain) {
    unsigned sockets = dkv_plain_passage_sockets(plain);
    return sockets < 2 * PASSAGES_MAX && sockets < plain->connections_max / 4;
}

static passages *passages_new(void) {
    passages *all = malloc(sizeof *all);
    if (!all) return NULL;
    atomic_init(&all->refs, 1);
    all->stops = eventfd(0, EFD_CLOEXEC);
    if (all->stops >= 0) return all;
    free(all);
    return NULL;
}

/* Takes `fd` on success. */
static bool pass_on(dkv_plain *plain, int fd, dkv_gateway_request request, const char *address) {
    if (!plain->passages) plain->passages = passages_new();
    passage *p = plain->passages && has_room(plain) ? malloc(sizeof *p) : NULL;
    if (!p) return false;
    request.is_passed_on = true;
    *p = (passage){.all = plain->passages, .client = fd, .request = request};
    snprintf(p->address, sizeof p->address, "%s", address);
    atomic_fetch_add(&p->all->refs, 1);
    pthread_t thread;
    if (!dkv_thread_start(&thread, run, p)) {
        atomic_fetch_sub(&p->all->refs, 1);
        free(p);
        return false;
    }
    pthread_detach(thread);
    return true;
}

/* Ends the connection, but returns its socket. */
static int take_socket(dkv_plain_connection *c) {
    int fd = c->socket.fd;
    epoll_ctl(c->plain->epoll, EPOLL_CTL_DEL, fd, NULL);
    c->socket.fd = -1;
    c->plain->host->plain_connections--;
    dkv_plain_set_known(c);
    return fd;
}

bool dkv_plain_serve_gateway(dkv_plain_connection *c, int *own) {
    dkv_slice received = dkv_socket_left(&c->socket);
    dkv_gateway_request request;
    c->socket.needed = dkv_gateway_read(received, &request);
    if (c->socket.tls || received.len > c->socket.needed) return false;
    if (received.len < c->socket.needed) return true;
    const dkv_node *node = c->plain->host->node;
    const dkv_cluster_map *map = dkv_node_map(node);
    int member = dkv_cluster_map_find(map, request.id);
    if (member < 0 || request.cluster_id != map->cluster_id) return false;
    if (member == dkv_node_trust(node)->self) {
        *own = take_socket(c);
        dkv_gateway_answer(*own, true);
        return true;
    }
    if (request.is_passed_on) return false;
    int fd = take_socket(c);
    if (!pass_on(c->plain, fd, request, map->members[member].address)) close(fd);
    return true;
}

void dkv_plain_end_passages(dkv_plain *plain) {
    if (!plain->passages) return;
    eventfd_write(plain->passages->stops, 1);
    release(plain->passages);
    plain->passages = NULL;
}
