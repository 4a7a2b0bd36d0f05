/* Steps the node with the current time, and reports errors that end it. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

#include "base/err.h"
#include "host/faults.h"
#include "host/internal.h"

#define REPEAT_MS 10000 /* from one warning to the next of the same kind, at least */

static int64_t ns_of(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

void dkv_host_refresh_clock(dkv_host *host) {
    int64_t before_ns = host->now_ns;
    host->now_ns = ns_of(CLOCK_MONOTONIC);
    if (host->now_ns - before_ns >= dkv_ns_of_ms(DKV_STOPPED_MS)) {
        host->was_stopped = true;
        host->woke_ns = host->now_ns;
    }
    host->wall_ms = (uint64_t)ns_of(CLOCK_REALTIME) / 1000000;
}

void dkv_host_step(dkv_host *host, dkv_event event) {
    if (host->halted || host->failure) return;
    if (host->faults) dkv_faults_look(host);
    event.now_ns = host->now_ns;
    event.wall_ms = host->wall_ms;
    event.was_stopped = host->was_stopped;
    host->was_stopped = false;
    dkv_node_step(host->node, &event, &host->effects);
}

void dkv_host_log(const dkv_host *host, dkv_log_level level, const char *event, const char *text) {
    host->log(host->log_user, &(dkv_notice){.level = level, .event = event, .text = text});
}

bool dkv_host_may_warn(const dkv_host *host, int64_t *latest_ns) {
    if (*latest_ns && host->now_ns - *latest_ns < dkv_ns_of_ms(REPEAT_MS)) return false;
    *latest_ns = host->now_ns;
    return true;
}

void dkv_host_log_slow_client(dkv_host *host) {
    if (!dkv_host_may_warn(host, &host->slow_ns)) return;
    dkv_host_log(host, DKV_LOG_WARN, "clients_too_slow",
                 "closing connections of clients that send or read large values too slowly, "
                 "because the node needs their memory; check these clients and their network");
}

void dkv_host_fatal(void *user, int err, const char *text) {
    dkv_host *host = user;
    if (host->failure) return;
    if (err == DKV_OK) {
        dkv_host_log(host, DKV_LOG_INFO, "left", text);
        atomic_store(&host->stop_requested, true);
        return;
    }
    host->failure = err;
    int error = err == DKV_ERR_IO ? dkv_disk_last_errno(host->disk) : 0;
    char line[2 * DKV_DETAIL_MAX];
    snprintf(line, sizeof line, "%s%s%s", text, error ? "; check this disk: " : "",
             error ? strerror(error) : "");
    dkv_host_log(host, DKV_LOG_ERROR, "failed", line);
}

uint64_t dkv_host_random(void) {
    uint64_t number = 0;
    while (number == 0) {
        /* Once the kernel has booted, getrandom returns up to 256 bytes without fail. */
        if (getrandom(&number, sizeof number, 0) != (ssize_t)sizeof number) abort();
    }
    return number;
}
