/* The optional *parts* of a campaign: its workloads, their variants, and its drills. A seed draws
 * each part independently, so any two of them meet in some campaigns. All workloads of a campaign
 * run at the same time, during its faults. The drills follow one by one. */
#ifndef DKV_CAMPAIGN_PARTS_H
#define DKV_CAMPAIGN_PARTS_H

#include <stdbool.h>
#include <stdint.h>

/* X(NAME, "name", n): one seed in n draws the part. Add new rows at the end, so that the others
 * keep their seeds. Two parts depend on others: SNAPSHOTS brings TRANSACTIONS, and HEAVY needs one
 * of DKV_PARTS_WITH_PAGES. */
#define DKV_PART_MAP(X)                               \
    X(UPDATES, "updates", 4)                          \
    X(COMMANDS, "commands", 8)                        \
    X(TRANSACTIONS, "transactions", 15)               \
    X(SNAPSHOTS, "snapshots", 16)                     \
    X(QUEUES, "queues", 8)                            \
    X(CACHE, "cache", 8)                              \
    X(TRACKING, "tracking", 8)                        \
    X(NOTIFICATIONS, "notifications", 8)              \
    X(WATCHERS, "watchers", 11)                       \
    X(MISSES, "misses", 3)                            \
    X(SETS, "sets", 6)                                \
    X(DATABASES, "databases", 7)                      \
    X(HEAVY, "heavy", 3)                              \
    X(SIZE_DRILLS, "size_drills", 16)                 \
    X(CACHE_DRILLS, "cache_drills", 16)               \
    X(TRACKING_DRILLS, "tracking_drills", 16)         \
    X(NOTIFICATION_DRILLS, "notification_drills", 16) \
    X(EXPIRY_DRILLS, "expiry_drills", 16)             \
    X(SETTINGS_DRILLS, "settings_drills", 16)         \
    X(BACKUPS, "backups", 12)                         \
    X(TEAMS, "teams", 4)                              \
    X(FOUNDER_DRILLS, "founder_drills", 8)            \
    X(TWIN_DRILLS, "twin_drills", 8)                  \
    X(ABSENCE_DRILLS, "absence_drills", 8)

typedef enum dkv_part {
#define DKV_PART_ENUM(name, text, n) DKV_PART_##name,
    DKV_PART_MAP(DKV_PART_ENUM)
#undef DKV_PART_ENUM
        DKV_PARTS
} dkv_part;

/* The bit of a part in a set of parts. */
#define DKV_PART(name) (1u << DKV_PART_##name)

/* These bring tiny pages, and the deep trees of workloads/large.c. */
#define DKV_PARTS_WITH_PAGES (DKV_PART(COMMANDS) | DKV_PART(TRANSACTIONS) | DKV_PART(QUEUES))

const char *dkv_part_name(dkv_part part);

/* The set of parts of this seed. `forbids_errors`: no request may fail, which rules out the
 * workloads that provoke errors or stay with a node that is down. */
uint32_t dkv_parts_draw(uint64_t seed, bool forbids_errors);

#endif
