/* The *cluster's keys*: its settings, and the libraries of its functions. Both are in the reserved
 * database, so clients neither list, count nor flush them, and they cause no keyspace events. They
 * are moved and repaired like any key. Their values are always flat. They need feature level 4.
 *
 * A client reaches them by a request with one command, whose database is DKV_DATABASE_RESERVED:
 *
 *     HGETALL settings                     for every user
 *     HMSET settings field value ...       for admins
 *     HDEL settings backup:URL             for admins
 *     STRLEN libraries                     for every user, so that an export knows what it lacks
 *     GET libraries                        for admins, and users who may run scripts
 *     DKV.FUNCTION libraries ...           for admins; see value/functions.h
 *
 * Its node refuses everything else (node/settings.h). The fields of the settings are:
 *
 *     notify-keyspace-events      the letters of the classes of events that are on
 *     cache-0 ... cache-15        the budget of the database in bytes; 0: it is no cache
 *     policy-0 ... policy-15      "allkeys-lru", the default, or "volatile-lru"; feature level 5
 *     backup:URL                  "TIME DUE KIND", with times in ms since 1970. KIND is "moment" if
 *                                 that archive can restore TIME, or "start" if its first copy began
 *                                 then. The backup is late if no other value has come by DUE */
#ifndef DKV_MODEL_SETTINGS_H
#define DKV_MODEL_SETTINGS_H

#include "model/notification.h"
#include "model/record.h"

/* The keys of decisions and receipts begin with other letters. */
#define DKV_SETTINGS_KEY "settings"
#define DKV_LIBRARIES_KEY "libraries"

#define DKV_SETTING_EVENTS "notify-keyspace-events"
#define DKV_SETTING_CACHE "cache-"
#define DKV_SETTING_POLICY "policy-"
#define DKV_SETTING_BACKUP "backup:"

/* A copy of such a key is *fresh* for so long from the start of its read. A change is confirmed
 * when no earlier copy is fresh, even if the clocks run at somewhat different speeds. */
#define DKV_FRESH_MS 1000u
#define DKV_CONFIRM_MS 1100u
_Static_assert(DKV_FRESH_MS < DKV_CONFIRM_MS, "no earlier copy may be fresh after a confirmation");

/* Which keys a cache may evict. */
typedef enum dkv_cache_policy {
    DKV_POLICY_UNSET, /* the same as the next one */
    DKV_POLICY_ALL_KEYS,
    DKV_POLICY_VOLATILE, /* those with a time to live */
} dkv_cache_policy;

/* All zero: the defaults. */
typedef struct dkv_cluster_settings {
    dkv_classes classes; /* of notifications */
    uint64_t budget_bytes[DKV_DATABASES];
    uint8_t policies[DKV_DATABASES];   /* each a dkv_cache_policy */
    uint64_t backup_ms, backup_due_ms; /* of the backup that is due first; 0: there is none */
} dkv_cluster_settings;

static inline bool dkv_is_settings_key(uint8_t database, dkv_slice key) {
    return database == DKV_DATABASE_RESERVED && dkv_slice_eq(key, dkv_slice_of(DKV_SETTINGS_KEY));
}

static inline bool dkv_is_cluster_key(uint8_t database, dkv_slice key) {
    return database == DKV_DATABASE_RESERVED &&
           (dkv_slice_eq(key, dkv_slice_of(DKV_SETTINGS_KEY)) ||
            dkv_slice_eq(key, dkv_slice_of(DKV_LIBRARIES_KEY)));
}

bool dkv_settings_names_backup(dkv_slice field);

/* Whether a request's commands only set the field of one backup, as happens every few seconds. */
bool dkv_settings_is_backup_report(dkv_slice commands);

/* Changes one field. Returns NULL, or why the field or its value is invalid. */
const char *dkv_settings_set(dkv_cluster_settings *settings, dkv_slice field, dkv_slice value);

#endif
