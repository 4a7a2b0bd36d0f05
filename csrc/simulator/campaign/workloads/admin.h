/* The admin of a campaign turns on the cache (cache.h) and keyspace notifications (subscriber.h),
 * and retries until the cluster confirms that. Both stay on in all later steps. */
#ifndef DKV_CAMPAIGN_ADMIN_H
#define DKV_CAMPAIGN_ADMIN_H

#include "campaign/checks/check.h"
#include "model/settings.h"

/* All zero: the campaign keeps the default settings. */
typedef struct dkv_admin {
    dkv_world *world;
    dkv_classes classes;   /* of notifications */
    uint8_t database;      /* of the cache */
    uint32_t budget_bytes; /* 0: there is no cache */
    bool is_volatile;      /* the cache, unless ... */
    bool lacks_level; /* ... the cluster has refused that, so that the admin has done without */
    uint64_t busy;    /* 1 + the operation in flight; 0: none */
    int64_t next_ns;  /* of the next try */
    bool is_confirmed;
} dkv_admin;

/* Takes the reply, if it has come. If `begins`, sends the settings when that is due. NO_MEMORY. */
int dkv_admin_step(dkv_admin *admin, bool begins);

/* Whether the settings are confirmed, and no disk fault can have undone them. */
bool dkv_admin_has_succeeded(const dkv_admin *admin, const dkv_check *check);

#endif
