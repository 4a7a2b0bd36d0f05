#include "rpc/lookup.h"

#include <netinet/in.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "rpc/address.h"
#include "rpc/names.h"
#include "rpc/thread.h"

#define HOST_MAX 256u
#define THREADS_MAX 1024u /* abandoned lookups pile up while DNS does not answer */

/* The thread frees it if it was abandoned while running. */
struct dkv_lookup {
    dkv_rpc_loop *loop; /* NULL: abandoned */
    bool is_running;
    uint32_t race_ms;
    const char *failure;
    char chosen[INET6_ADDRSTRLEN + sizeof "[]:65535"];
    char address[];
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* for `loop`, `is_running` and: */
static unsigned n_threads;

bool dkv_lookup_is_needed(const char *address) {
    char host[HOST_MAX];
    return dkv_address_host(address, host, sizeof host) && !strchr(address, '/') &&
           !strchr(host, ':') && !dkv_address_is_ip(host);
}

static void choose(dkv_lookup *lookup) {
    dkv_place winner;
    const char *failure;
    int fd = dkv_names_connect(lookup->address, lookup->race_ms, &winner, &failure);
    if (fd < 0) {
        lookup->failure = failure;
        return;
    }
    close(fd);
    /* The text lacks the interface of a link-local address, so gRPC gets the name instead. */
    if (winner.any.sa_family == AF_INET6 && winner.v6.sin6_scope_id) return;
    struct sockaddr_storage chosen = {0};
    memcpy(&chosen, &winner, sizeof winner);
    dkv_address_write(&chosen, lookup->chosen, sizeof lookup->chosen);
}

static void *run(void *user) {
    dkv_lookup *lookup = user;
    choose(lookup);
    pthread_mutex_lock(&mutex);
    n_threads--;
    lookup->is_running = false;
    if (lookup->loop) {
        dkv_rpc_loop_wake(lookup->loop);
    } else {
        free(lookup);
    }
    pthread_mutex_unlock(&mutex);
    return NULL;
}

dkv_lookup *dkv_lookup_new(dkv_rpc_loop *loop, const char *address, uint32_t race_ms) {
    size_t size = strlen(address) + 1;
    dkv_lookup *lookup = calloc(1, sizeof *lookup + size);
    if (!lookup) return NULL;
    lookup->loop = loop;
    lookup->race_ms = race_ms;
    memcpy(lookup->address, address, size);
    pthread_t thread;
    pthread_mutex_lock(&mutex);
    if (n_threads < THREADS_MAX && dkv_thread_start(&thread, run, lookup)) {
        pthread_detach(thread);
        n_threads++;
        lookup->is_running = true;
    } else {
        lookup->failure = DKV_RPC_NO_RESOLVER;
        dkv_rpc_loop_wake(loop);
    }
    pthread_mutex_unlock(&mutex);
    return lookup;
}

bool dkv_lookup_result(const dkv_lookup *lookup, const char **address, const char **failure) {
    pthread_mutex_lock(&mutex);
    bool is_running = lookup->is_running;
    pthread_mutex_unlock(&mutex);
    if (is_running) return false;
    const char *chosen = lookup->chosen[0] ? lookup->chosen : lookup->address;
    *address = lookup->failure ? NULL : chosen;
    *failure = lookup->failure;
    return true;
}

void dkv_lookup_del(dkv_lookup *lookup) {
    if (!lookup) return;
    pthread_mutex_lock(&mutex);
    lookup->loop = NULL;
    if (!lookup->is_running) free(lookup);
    pthread_mutex_unlock(&mutex);
}
