/* Holds back the messages of cut and slow paths, and the jobs of a slow disk: see faults.h. The
 * times are drawn as in the simulator (sim/paths.c). */
#include <math.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "host/faults.h"

#define LATENCY_MAX_US 60000000.0
#define NORMAL_P99 2.3263478740408408 /* of the standard normal distribution */

static int64_t draw_ns(dkv_rand *rand, const dkv_slowness *slow) {
    double low = (double)slow->low_us, high = (double)slow->high_us;
    double us = low + (high - low) * dkv_rand_unit(rand);
    if (slow->has_tail) { /* by the Box-Muller method */
        double radius = sqrt(-2 * log(1 - dkv_rand_unit(rand)));
        double normal = radius * cos(2 * M_PI * dkv_rand_unit(rand));
        us = low * pow(high / low, normal / NORMAL_P99);
    }
    return (int64_t)(1000 * (us < LATENCY_MAX_US ? us : LATENCY_MAX_US));
}

/* When these bytes will have passed, after all earlier ones. */
static int64_t pass_bytes(dkv_slowness *slow, int64_t now_ns, size_t bytes) {
    if (!slow->bytes_per_s) return now_ns;
    if (slow->busy_until_ns < now_ns) slow->busy_until_ns = now_ns;
    slow->busy_until_ns += (int64_t)((double)bytes * 1e9 / (double)slow->bytes_per_s);
    return slow->busy_until_ns;
}

/* ---- messages ---- */

void dkv_delays_send(dkv_faulty_path *path, dkv_connection *conn, dkv_buf *item, bool keeps_order) {
    dkv_host *host = conn->host;
    if (dkv_connection_backlog(conn) + item->len > DKV_RPC_BACKLOG_MAX) {
        dkv_connection_fail(conn, DKV_ERR_BUSY, "the peer reads its messages too slowly");
        return;
    }
    dkv_parcel *parcel = calloc(1, sizeof *parcel);
    if (!parcel || dkv_buf_append(&parcel->item, dkv_buf_slice(item))) {
        free(parcel);
        dkv_connection_fail(conn, DKV_ERR_NO_MEMORY, dkv_err_sentence(DKV_ERR_NO_MEMORY));
        return;
    }
    if (path->drawn_at_ns != host->now_ns) {
        path->drawn_at_ns = host->now_ns;
        path->drawn_ns = draw_ns(&host->faults->rand, &path->slowness);
    }
    parcel->conn = conn;
    parcel->keeps_order = keeps_order;
    parcel->due_ns = pass_bytes(&path->slowness, host->now_ns, item->len) + path->drawn_ns;
    conn->delayed_bytes += item->len;
    *(path->first ? &path->last->next : &path->first) = parcel;
    path->last = parcel;
}

/* Removes the parcel at *at from its list, and frees it. */
static void remove_parcel(dkv_parcel **at, bool sends) {
    dkv_parcel *parcel = *at;
    *at = parcel->next;
    parcel->conn->delayed_bytes -= parcel->item.len;
    if (sends && parcel->keeps_order) {
        dkv_connection_send_in_order(parcel->conn, &parcel->item);
    } else if (sends) {
        dkv_connection_send(parcel->conn, &parcel->item);
    }
    dkv_buf_free(&parcel->item);
    free(parcel);
}

void dkv_delays_drop(dkv_faults *faults, const dkv_connection *conn) {
    for (dkv_faulty_path *path = faults->paths; path && conn->delayed_bytes; path = path->next) {
        for (dkv_parcel **at = &path->first; *at;) {
            if ((*at)->conn == conn) {
                remove_parcel(at, false);
            } else {
                path->last = *at;
                at = &(*at)->next;
            }
        }
    }
}

void dkv_delays_release(dkv_host *host) {
    for (dkv_faulty_path **at = &host->faults->paths; *at;) {
        dkv_faulty_path *path = *at;
        while (path->first && !path->is_cut && path->first->due_ns <= host->now_ns) {
            remove_parcel(&path->first, true);
        }
        if (path->is_cut || path->first || dkv_slowness_is_set(&path->slowness)) {
            at = &path->next;
        } else {
            *at = path->next;
            free(path);
        }
    }
}

void dkv_delays_end(dkv_host *host) {
    for (dkv_faulty_path *path = host->faults->paths; path; path = path->next) {
        while (path->first) remove_parcel(&path->first, !path->is_cut && !host->halted);
    }
}

/* ---- disk jobs ---- */

bool dkv_delays_keep_job(dkv_host *host, dkv_disk_job *job) {
    dkv_faults *faults = host->faults;
    if (!dkv_slowness_is_set(&faults->disk) || job->op == DKV_DISK_SPACE) return false;
    dkv_late_job *grown = dkv_grow(faults->jobs, faults->n_jobs, &faults->cap_jobs, sizeof *grown);
    if (!grown) return false;
    faults->jobs = grown;
    int64_t due_ns = pass_bytes(&faults->disk, host->now_ns, job->len_bytes) +
                     draw_ns(&faults->rand, &faults->disk);
    faults->jobs[faults->n_jobs++] = (dkv_late_job){job, due_ns};
    int64_t took_us = job->took_us + (due_ns - host->now_ns) / 1000;
    if (job->op == DKV_DISK_SYNC)
        job->took_us = took_us < UINT32_MAX ? (uint32_t)took_us : UINT32_MAX;
    return true;
}

dkv_disk_job *dkv_delays_next_job(dkv_host *host) {
    dkv_faults *faults = host->faults;
    for (size_t i = 0; i < faults->n_jobs; i++) {
        dkv_late_job late = faults->jobs[i];
        if (late.due_ns > host->now_ns) continue;
        faults->jobs[i] = faults->jobs[--faults->n_jobs];
        return late.job;
    }
    return NULL;
}

/* ---- timers ---- */

static int64_t min(int64_t a, int64_t b) {
    return a < b ? a : b;
}

int64_t dkv_delays_next_timer(const dkv_faults *faults) {
    int64_t next_ns = INT64_MAX;
    for (const dkv_faulty_path *path = faults->paths; path; path = path->next) {
        if (path->first) next_ns = min(next_ns, faults->looks_ns);
        if (path->first && !path->is_cut) next_ns = min(next_ns, path->first->due_ns);
    }
    for (size_t i = 0; i < faults->n_jobs; i++) {
        next_ns = min(next_ns, min(faults->looks_ns, faults->jobs[i].due_ns));
    }
    return next_ns;
}
