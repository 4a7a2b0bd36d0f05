/* Faults for experiments: a node that was started with a file of faults cuts and slows its own
 * links, and slows or fills its own disk. All of this happens outside the state machine.
 *
 * The file has one fault in each line. A missing file has none. dkv/_cluster/faults.py writes it.
 *
 *     cut ID                    messages to this node wait until the line is gone, as in TCP
 *     link ID LOW HIGH TAIL B   they take LOW to HIGH microseconds; with TAIL 1, these are the
 *                               median and the 99th percentile of a log-normal distribution.
 *                               At most B bytes leave in a second; 0: no limit
 *     disk HIGH B               each disk job takes up to HIGH microseconds more; B as above
 *     full                      the disk has no free space, and no file can grow
 *
 * Invariants:
 * 1. No step uses a reading of the file that is older than DKV_FAULTS_LOOK_MS. So a writer only has
 *    to wait that long, also for a node that is paused or idle, and needs no answer.
 * 2. The messages to one node keep their order. They are lost only if their link ends.
 * 3. Only the sender delays a message. Connections still open and close across a cut.
 * 4. When a slowness changes or ends, what waits for it is due at once. */
#ifndef DKV_HOST_FAULTS_H
#define DKV_HOST_FAULTS_H

#include "base/rand.h"
#include "host/internal.h"

#define DKV_FAULTS_LOOK_MS 20

/* How slow a path or a disk is. All zero: not at all. */
typedef struct dkv_slowness {
    int64_t low_us, high_us;
    bool has_tail;         /* see TAIL above */
    int64_t bytes_per_s;   /* 0: no limit */
    int64_t busy_until_ns; /* when the bytes so far will have passed */
} dkv_slowness;

/* A message that has not left yet. */
typedef struct dkv_parcel {
    struct dkv_parcel *next;
    dkv_connection *conn; /* borrows, see dkv_delays_drop */
    int64_t due_ns;
    dkv_buf item;
    bool keeps_order; /* see dkv_connection_send_in_order */
} dkv_parcel;

/* The way to another node. It exists while it has a fault or parcels. */
typedef struct dkv_faulty_path {
    struct dkv_faulty_path *next;
    char peer[DKV_NAME_MAX + 1];
    bool is_cut;
    dkv_slowness slowness;
    dkv_slowness listed; /* in the file that is being read */
    int64_t drawn_at_ns; /* messages that are sent at the same time ... */
    int64_t drawn_ns;    /* ... share this latency */
    dkv_parcel *first, *last;
} dkv_faulty_path;

/* A disk job that is done, but which the node does not get back yet. */
typedef struct dkv_late_job {
    dkv_disk_job *job;
    int64_t due_ns;
} dkv_late_job;

typedef struct dkv_faults {
    char *file;
    dkv_buf text;     /* of the file, as it is in effect */
    int64_t looks_ns; /* from then on, the file must be read again */
    int last_errno;   /* of the latest reading, so that a failure is logged once */
    dkv_rand rand;
    dkv_faulty_path *paths;
    dkv_slowness disk;
    dkv_slowness listed_disk; /* in the file that is being read */
    bool is_full;
    dkv_late_job *jobs;
    size_t n_jobs, cap_jobs;
} dkv_faults;

static inline bool dkv_slowness_is_set(const dkv_slowness *slowness) {
    return slowness->high_us || slowness->bytes_per_s;
}

/* ---- faults.c ---- */

/* Sets host->faults, and reads the file. The disk is open. NO_MEMORY. */
int dkv_faults_open(dkv_host *host, const char *file);

/* Call it after dkv_links_end. Harmless without host->faults, which all other functions need. */
void dkv_faults_close(dkv_host *host);

/* Reads the file if that is due. Call it before each step. */
void dkv_faults_look(dkv_host *host);

/* The path to the node with this id; NULL if it is as usual. Borrows. */
dkv_faulty_path *dkv_faults_path(const dkv_faults *faults, const char *peer);

/* ---- delays.c ---- */

/* Like dkv_connection_send, but when the path allows it. */
void dkv_delays_send(dkv_faulty_path *path, dkv_connection *conn, dkv_buf *item, bool keeps_order);

/* Forgets the messages of a link. Call it when the link ends. */
void dkv_delays_drop(dkv_faults *faults, const dkv_connection *conn);

/* Queues the messages that are due on their connections. */
void dkv_delays_release(dkv_host *host);

/* The node closes its links: queues all messages, except those on cut paths, and forgets these. */
void dkv_delays_end(dkv_host *host);

/* Call it for a disk job that is done. True: dkv_delays_next_job will return it later. */
bool dkv_delays_keep_job(dkv_host *host, dkv_disk_job *job);

/* A disk job that is due, or NULL. */
dkv_disk_job *dkv_delays_next_job(dkv_host *host);

/* When a message or a job may be due; INT64_MAX if none waits. */
int64_t dkv_delays_next_timer(const dkv_faults *faults);

#endif
