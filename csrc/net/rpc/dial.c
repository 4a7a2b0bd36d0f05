#include "rpc/dial.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "model/deadlines.h"
#include "rpc/names.h"
#include "rpc/thread.h"

void dkv_dial_release(dkv_dial *dial) {
    if (!dial || atomic_fetch_sub(&dial->refs, 1) > 1) return;
    if (dial->fd >= 0) close(dial->fd);
    free(dial);
}

static void ask_gateways(dkv_dial *d) {
    for (size_t i = 0; i < d->n && atomic_load(&d->refs) > 1; i++) {
        d->fd = dkv_gateway_ask(d->addresses[d->turn], &d->request, DKV_GATEWAY_MS);
        if (d->fd != DKV_GATEWAY_FAILED) return;
        d->turn = (d->turn + 1) % d->n;
    }
}

static void *run(void *user) {
    dkv_dial *d = user;
    dkv_place peer;
    if (d->request.id[0]) {
        ask_gateways(d);
    } else {
        d->fd = dkv_names_connect(d->addresses[0], DKV_DIAL_MS, &peer, &d->detail);
    }
    atomic_store(&d->done, true);
    eventfd_write(d->wake, 1);
    close(d->wake);
    dkv_dial_release(d);
    return NULL;
}

static dkv_dial *start(dkv_dial *d, int wake) {
    pthread_t thread;
    d->fd = -1;
    d->refs = 2;
    d->wake = fcntl(wake, F_DUPFD_CLOEXEC, 0);
    if (d->wake < 0 || !dkv_thread_start(&thread, run, d)) {
        if (d->wake >= 0) close(d->wake);
        free(d);
        return NULL;
    }
    pthread_detach(thread);
    return d;
}

dkv_dial *dkv_dial_name(const char *address, int wake) {
    dkv_dial *d = calloc(1, sizeof *d + sizeof *d->addresses);
    if (!d) return NULL;
    snprintf(d->addresses[0], sizeof d->addresses[0], "%s", address);
    return start(d, wake);
}

dkv_dial *dkv_dial_detour(const dkv_route *route, int wake) {
    const dkv_gateways *gateways = route->gateways;
    dkv_dial *d = calloc(1, sizeof *d + gateways->n * sizeof *d->addresses);
    if (!d) return NULL;
    d->n = gateways->n;
    d->turn = gateways->first;
    memcpy(d->addresses, gateways->addresses, d->n * sizeof *d->addresses);
    d->request.cluster_id = gateways->cluster_id;
    memcpy(d->request.id, route->id, sizeof route->id);
    return start(d, wake);
}
