/* What becomes of clients when the process forks.
 *
 * The child has a copy of each client, but none of the threads that used it, and the sockets belong
 * to the parent. So fork() waits until no thread has locked a client. In the child, all operations
 * in flight end with CANCELLED, and its copies of the sockets are closed, which the parent and the
 * nodes do not notice. The first call in the child then opens new connections.
 *
 * The child must not choose the same versions for its writes as the parent, so it forgets those
 * that the parent has borrowed. Its tickets get another origin. */
#include <stdlib.h>
#include <sys/random.h>

#include "base/err.h"
#include "client/internal.h"

static unsigned forks; /* between the process that created its first client and this one. Comparing
                          pids would work, too, but getpid is a system call */
static pthread_mutex_t registry = PTHREAD_MUTEX_INITIALIZER;
static dkv_client *clients; /* all, guarded by `registry` */

unsigned dkv_client_forks(void) {
    return forks;
}

/* Without randomness, this process sends no tickets. */
static void draw_origin(dkv_client *client) {
    uint64_t origin;
    if (getrandom(&origin, sizeof origin, 0) != sizeof origin) origin = 0;
    client->writer.last_ticket = (dkv_version){.origin = origin};
}

/* ---- fork ---- */

static void before_fork(void) {
    pthread_mutex_lock(&registry);
    for (dkv_client *c = clients; c; c = c->next) dkv_lock_take(&c->mutex);
}

static void in_parent(void) {
    for (dkv_client *c = clients; c; c = c->next) dkv_lock_release(&c->mutex);
    pthread_mutex_unlock(&registry);
}

/* The callers' memory may not be valid for long, because their threads do not exist. So the client
 * forgets it, also for a fork of the child. */
static void end_operations(batch *b) {
    for (size_t i = 0; i < b->n; i++) {
        dkv_client_op *op = b->flights[i].op;
        b->flights[i].op = NULL;
        if (!op) continue;
        bool is_write = dkv_op_writes(op->request.op);
        op->err = DKV_ERR_CANCELLED;
        op->outcome = is_write ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_NONE;
        op->internal = NULL;
        op->done = true;
    }
}

static void in_child(void) {
    forks++;
    pthread_mutex_init(&registry, NULL);
    for (dkv_client *c = clients; c; c = c->next) {
        dkv_lock_init(&c->mutex);
        for (list_node *node = c->batches.head.next; node != &c->batches.head; node = node->next) {
            end_operations(LIST_OWNER(node, batch, node));
        }
        dkv_transport_abandon(&c->transport);
    }
}

static void watch_forks(void) {
    pthread_atfork(before_fork, in_parent, in_child);
}

void dkv_client_register(dkv_client *client) {
    draw_origin(client);
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, watch_forks);
    pthread_mutex_lock(&registry);
    client->forks = forks;
    client->next = clients;
    clients = client;
    pthread_mutex_unlock(&registry);
}

void dkv_client_unregister(dkv_client *client) {
    pthread_mutex_lock(&registry);
    dkv_client **at = &clients;
    while (*at != client) at = &(*at)->next;
    *at = client->next;
    pthread_mutex_unlock(&registry);
}

/* ---- the first call in the child ---- */

static void forget_operations(dkv_client *client) {
    list_node *node;
    while ((node = list_pop(&client->batches))) free(LIST_OWNER(node, batch, node));
    dkv_map_free(&client->attempts);
    dkv_map_free(&client->bulk_writes);
    dkv_timers_free(&client->timers);
    dkv_client_init_lists(client);
    client->writes = 0;
    client->polling = client->gathering = client->asks_map = false;
    client->poll_until_ns = client->polled_ns = 0;
    atomic_store(&client->readers, 0);
}

int dkv_client_reopen(dkv_client *client) {
    int err = DKV_OK;
    dkv_lock_take(&client->mutex);
    if (client->forks == forks) { /* another thread was faster */
    } else if (client->transport.grpc_loop) {
        err = DKV_ERR_PRECONDITION;
    } else {
        forget_operations(client);
        for (target *t = client->targets; t; t = t->next) dkv_client_target_reset(t);
        err = dkv_transport_reopen(&client->transport);
        client->loan = (dkv_loan){0};
        draw_origin(client);
        if (!err) client->forks = forks;
    }
    dkv_lock_release(&client->mutex);
    return err;
}
