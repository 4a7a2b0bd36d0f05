/* A campaign runs a random cluster with a random durability, workload and faults, all from one
 * seed, and checks it with the rules of campaign/checks/check.h:
 *   1. Clients read and write a few keys. Meanwhile nodes are killed, lose power, pause and are
 *      partitioned; links are slow; clocks are wrong; disks are slow, full, failing or damaged; and
 *      an operator declares nodes lost whose disk is gone. All faults end, after one last round of
 *      disk damage, and the history is checked.
 *   2. Every node scrubs its whole log until the replicas are identical. Every record is read and
 *      compared.
 *   3. All machines lose power at once. Every disk is checked, and all nodes start again.
 *   4. Every key is read and written at level all, and the whole history is checked. Then step 3 is
 *      repeated. If the network is fast, a node also misses writes and comes back before that.
 *
 * After step 3, some of the campaign's kinds of faults come once more, alone and for long: a bad
 * link (ONE_WAY), a dead replica (KILL), a slow one (PAUSE). The other nodes must go on meanwhile.
 *
 * If the disks may be full (CAPACITY), one of them gets full for good after step 3. Most keys are
 * deleted or expire, its node is restarted, and afterwards it must accept values again. If the
 * campaign has large collections, a replica with little room must in the end recover from an empty
 * or damaged disk while one of them is busy (campaign/drills/little_room.c).
 *
 * The seed draws further workloads for step 1, which all run at the same time (campaign/parts.h).
 * Watchers, subscribers and sleeping consumers stay until step 2 is over. After step 3, campaigns
 * with snapshots also make a slow backup if no disk was damaged (campaign/drills/backup.c), and try
 * to keep a snapshot on a full disk. The drills come last (campaign/drills/drill.h).
 *
 * If all kinds of faults are allowed, a fifth of the seeds have only two or three of them, and
 * another fifth have one or none. In a third of the other campaigns with majority decisions, faults
 * come one at a time (campaign/faults/single.c). If planned restarts are the only kind of fault, no
 * request of step 1 may fail.
 *
 * If lost disks have stopped a change of the cluster, only the disks are checked after step 1. */
#ifndef DKV_CAMPAIGN_CAMPAIGN_H
#define DKV_CAMPAIGN_CAMPAIGN_H

#include "campaign/checks/check.h"
#include "campaign/parts.h"

/* X(NAME, "name"): the kinds of faults. From FLIP on, a disk loses data that its node confirmed,
 * except for these three: an operator changes the cluster; a registry decides on cluster maps,
 * and does not always answer; the nodes run different releases (campaign/faults/upgrades.h). With
 * DEATH, members die for good while the cluster changes (campaign/faults/deaths.h). With RESTART,
 * an operator restarts nodes (campaign/faults/restarts.c). */
#define DKV_FAULT_MAP(X)            \
    X(KILL, "kill")                 \
    X(POWER_CUT, "power_cut")       \
    X(BLACKOUT, "blackout")         \
    X(STOP, "stop")                 \
    X(PAUSE, "pause")               \
    X(SLOW_CPU, "slow_cpu")         \
    X(PARTITION, "partition")       \
    X(ONE_WAY, "one_way")           \
    X(SLOW_LINK, "slow_link")       \
    X(BREAK, "break")               \
    X(DATAGRAM, "datagram")         \
    X(SKEW, "skew")                 \
    X(SLOW_DISK, "slow_disk")       \
    X(CAPACITY, "capacity")         \
    X(SYNC_ERROR, "sync_error")     \
    X(READ_ERROR, "read_error")     \
    X(FOREIGN, "foreign")           \
    X(FLIP, "flip")                 \
    X(UNREADABLE, "unreadable")     \
    X(LOSE_FILE, "lose_file")       \
    X(WIPE, "wipe")                 \
    X(ROLL_BACK, "roll_back")       \
    X(DECLARE_LOST, "declare_lost") \
    X(CHANGE, "change")             \
    X(REGISTRY, "registry")         \
    X(UPGRADE, "upgrade")           \
    X(DEATH, "death")               \
    X(RESTART, "restart")

typedef enum dkv_fault {
#define DKV_FAULT_ENUM(name, text) DKV_FAULT_##name,
    DKV_FAULT_MAP(DKV_FAULT_ENUM)
#undef DKV_FAULT_ENUM
        DKV_FAULTS
} dkv_fault;

const char *dkv_fault_name(dkv_fault fault);

#define DKV_FAULTS_ALL ((1u << DKV_FAULTS) - 1)

typedef struct dkv_campaign_options {
    uint32_t faults; /* a bit 1 << dkv_fault for each kind that the seed may choose */
    bool keep_trace;
    dkv_command_run *run_script; /* the interpreter; NULL: scripts are imitated (scripts.h) */
    /* Called again and again while time passes, if it is not NULL. May look at the world, and
     * observe it. */
    void (*passed)(void *user, dkv_world *world);
    void *user;
} dkv_campaign_options;

typedef struct dkv_campaign_report {
    bool ok;
    dkv_violation violation;       /* if not ok */
    uint32_t faults;               /* a bit 1 << dkv_fault for each kind that the seed chose */
    uint32_t n_faults[DKV_FAULTS]; /* number of faults of each kind */
    dkv_excuses excuses;
    uint16_t n_nodes;
    uint8_t replication;
    uint64_t ops;
    uint64_t applied;       /* successful writes */
    uint64_t found;         /* reads that returned a value */
    uint64_t misses_alone;  /* see dkv_sim_counts */
    uint64_t bundles;       /* likewise */
    uint64_t snapshots;     /* that were read and checked */
    uint64_t moments;       /* of a backup, likewise */
    uint64_t evictions;     /* during step 1, by the nodes that run at its end */
    uint64_t notices;       /* see dkv_tracker_notices */
    uint64_t notifications; /* that a subscriber had to get */
    uint64_t messages;
    uint64_t events;
    uint64_t trace_hash;
    int64_t ns; /* virtual time at the end */
} dkv_campaign_report;

/* Runs one campaign. Returns 0 if it ran to its end, with or without a violation; NO_MEMORY. If
 * `world_out` is not NULL it receives the final state of the world, owned by the caller. */
int dkv_sim_campaign(uint64_t seed, const dkv_campaign_options *options,
                     dkv_campaign_report *report, dkv_world **world_out);

/* The parts of the campaign with these dkv_campaign_options.faults, without running it. */
uint32_t dkv_campaign_parts(uint64_t seed, uint32_t faults);

/* Whether it has heavy requests. These need fibers, so WebAssembly cannot repeat it. */
bool dkv_campaign_has_heavy(uint64_t seed, uint32_t faults);

#endif
