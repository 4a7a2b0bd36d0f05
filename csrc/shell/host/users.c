/* Replaces the users while the node runs. Any thread hands over new ones; the owner thread adopts
 * them between two rounds, when it has the lock and nobody checks rights. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "host/internal.h"

static void del(dkv_users *users) {
    if (users) dkv_users_free(users);
    free(users);
}

int dkv_host_set_users(dkv_host *host, dkv_users *users) {
    if (!host->logins || !users->n) return DKV_ERR_INVALID;
    dkv_users *taken = malloc(sizeof *taken);
    if (!taken) return DKV_ERR_NO_MEMORY;
    *taken = *users;
    *users = (dkv_users){0};
    del(atomic_exchange(&host->next_users, taken));
    dkv_rpc_loop_wake(host->loop);
    return DKV_OK;
}

void dkv_host_adopt_users(dkv_host *host) {
    char text[DKV_DETAIL_MAX];
    if (!atomic_load(&host->next_users)) return;
    dkv_users *users = atomic_exchange(&host->next_users, NULL);
    if (dkv_logins_set_users(host->logins, users)) {
        del(users);
        dkv_host_log(host, DKV_LOG_ERROR, "users_not_loaded",
                     "out of memory; the former users stay");
        return;
    }
    del(host->users);
    host->users = users;
    dkv_host_refresh_clock(host);
    host->users_ns = host->now_ns;
    host->users_sum = dkv_users_sum(users);
    snprintf(text, sizeof text, "the users were read again: there are %zu now", users->n);
    dkv_host_log(host, DKV_LOG_INFO, "users_loaded", text);
}

void dkv_host_free_users(dkv_host *host) {
    del(host->users);
    del(atomic_load(&host->next_users));
}
