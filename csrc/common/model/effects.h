/* The effects of a node. A node does no I/O; it calls these functions, which the real host
 * (csrc/shell/host) and the simulator (csrc/simulator/sim) implement. */
#ifndef DKV_MODEL_EFFECTS_H
#define DKV_MODEL_EFFECTS_H

#include "base/units.h"
#include "model/disk.h"
#include "model/message.h"
#include "model/request.h"

/* A link between two nodes, see model/message.h. A node chooses odd numbers for the links that it
 * opens; the host chooses even numbers, except 0, for the links that it accepts. No number is used
 * twice. */
typedef uint64_t dkv_link;

typedef enum dkv_log_level {
    DKV_LOG_ERROR,
    DKV_LOG_WARN,
    DKV_LOG_INFO,
    DKV_LOG_DEBUG,
} dkv_log_level;

/* One field of a notice: a text or, if `text` is NULL, a number. */
typedef struct dkv_notice_field {
    const char *key;
    const char *text;
    uint64_t number;
} dkv_notice_field;

/* One line of the node's log. */
typedef struct dkv_notice {
    dkv_log_level level;
    const char *event; /* a short name for programs, which never changes: "peer_down" */
    const char *text;  /* for people: what happened and, if possible, what to do */
    const dkv_notice_field *fields; /* for programs: the names and numbers in the text */
    size_t n_fields;
} dkv_notice;

/* dkv_node_step calls these functions; they must not call the node. Their arguments borrow for the
 * call. All functions but note_waiting and the last four are required. */
typedef struct dkv_effects {
    void *user;
    /* Open `link` to member `peer` of the map. LINK_OPENED or LINK_CLOSED follows. */
    void (*connect)(void *user, uint16_t peer, dkv_link link);
    /* Close `link`. No event follows. */
    void (*close)(void *user, dkv_link link);
    /* Send on `link`. The message is lost without notice if the link is broken or closed. */
    void (*send)(void *user, dkv_link link, const dkv_message *message);
    void (*reply)(void *user, uint64_t handle, const dkv_reply *reply);
    /* Whether the client still waits for the reply. If not, the node need not read the record for
     * a get, and replies CANCELLED. Nor does it try a request again (dkv_request.local.wait_ms). */
    bool (*is_awaited)(void *user, uint64_t handle);
    /* The request begins or goes on to wait for another try (coordinator/outcome/retry.h). May be
     * NULL. */
    void (*note_waiting)(void *user, uint64_t handle);
    /* Perform `job`, whose memory belongs to the store, and return it with DKV_EVENT_DISK_DONE. */
    void (*disk)(void *user, dkv_disk_job *job);
    /* Ask the registry of the cluster map (node/registry.c). If its map has the checksum `known`
     * (0: it has none), replace it by `map`, unless that is empty. All this is one atomic step.
     * Exactly one DKV_EVENT_REGISTRY follows. There is never more than one question at once. */
    void (*ask_registry)(void *user, uint64_t known, dkv_slice map);
    void (*log)(void *user, const dkv_notice *notice);
    /* The store can no longer keep its promises: log `text` and stop the process at once. With OK,
     * the node has left the cluster, and may answer the requests in flight first. */
    void (*fatal)(void *user, int err, const char *text);
    /* Pass reports (model/report.h) to the tracking clients of this node. This function and the
     * next two are required only after DKV_EVENT_FOLLOW. */
    void (*report)(void *user, dkv_slice reports);
    /* Reports may be missing: all that these clients have cached is outdated. */
    void (*reset)(void *user);
    bool (*has_trackers)(void *user);
    /* Pass names to the clients that track prefixes. This function and the next one are required
     * only after a DKV_EVENT_FOLLOW with a prefix. */
    void (*report_names)(void *user, dkv_slice names);
    bool (*has_prefixes)(void *user);
    /* Pass a publication to the subscribers of this node, and return their number. */
    uint32_t (*deliver)(void *user, const dkv_publication *publication);
    /* They may have missed one: close the connections of all whose subscription is confirmed. */
    void (*miss)(void *user);
    bool (*has_subscribers)(void *user);
    /* Append what this node says to a question about its clients. NO_MEMORY. */
    int (*answer)(void *user, dkv_slice question, dkv_buf *to);
} dkv_effects;

/* The context of one step: its time and its effects. */
typedef struct dkv_moment {
    int64_t now_ns;   /* monotonic */
    uint64_t wall_ms; /* since 1970; may jump */
    const dkv_effects *effects;
    int64_t correction_ms; /* added to the machine's clock if that is wrong (member/clocks.c) */
} dkv_moment;

/* What the machine's own wall clock says. */
static inline uint64_t dkv_moment_machine_ms(const dkv_moment *at) {
    return at->wall_ms - (uint64_t)at->correction_ms;
}

#define DKV_FORGET_NEVER UINT32_MAX
#define DKV_ABSENCE_NEVER UINT32_MAX

/* The time limits of a node in milliseconds; 0 stands for the default in model/deadlines.h. */
typedef struct dkv_timing {
    uint32_t attempt_ms; /* a read waits this long before it asks the next replica */
    uint32_t connect_ms; /* a write waits this long for another member to know this store */
    uint32_t ping_ms;    /* a peer that owes an answer is pinged after this time */
    uint32_t silence_ms; /* ... and considered dead after this time */
    uint32_t retry_ms;   /* pause before reconnecting to a dead peer; grows up to 4 times */
    uint32_t idle_ms;    /* an unused link is closed after this time */
    uint32_t round_ms;   /* time between two full comparisons with a peer */
    uint32_t forget_ms;  /* deletions are forgotten when they are older, see heal/horizon.h.
                            More than any write takes. DKV_FORGET_NEVER: they are kept */
    uint32_t absence_ms; /* a member that was away for so long may be left behind (node/absence.h).
                            0: twice forget_ms. DKV_ABSENCE_NEVER: only if it was declared lost */
} dkv_timing;

/* Requests avoid a peer or a disk that has been silent for this time: 200 ms by default. */
static inline int64_t dkv_timing_suspect_ns(const dkv_timing *timing) {
    return dkv_ns_of_ms(timing->silence_ms) * 2 / 15;
}

/* Logs a notice without fields. */
static inline void dkv_notice_log(const dkv_moment *at, dkv_log_level level, const char *event,
                                  const char *text) {
    at->effects->log(at->effects->user,
                     &(dkv_notice){.level = level, .event = event, .text = text});
}

/* Returns `timing` with each 0 replaced by its default. */
dkv_timing dkv_timing_or_default(dkv_timing timing);

#endif
