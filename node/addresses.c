#include "addresses.h"

#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "ring/map_change.h"

#define ADVICE                                                                            \
    "; the cluster map in the data directory counts, not the configuration file: if all " \
    "nodes have moved, stop them, and start each of them once with --new-addresses"

/* The member as the file describes it; NULL if it is not there. */
static const dkv_member *find_listed(const dkv_config *config, const char *id) {
    int at = config->join ? -1 : dkv_cluster_map_find(config->map, id);
    return at < 0 ? NULL : &config->map->members[at];
}

static bool has_moved(const dkv_config *config, const dkv_member *stored) {
    const dkv_member *listed = find_listed(config, stored->id);
    return listed && strcmp(listed->address, stored->address) != 0;
}

static void log_moved(const dkv_config *config, const dkv_member *stored, const dkv_log *log) {
    char text[DKV_NAME_MAX + 2 * DKV_ADDRESS_MAX + DKV_DETAIL_MAX];
    const char *listed = find_listed(config, stored->id)->address;
    if (config->new_addresses) {
        snprintf(text, sizeof text,
                 "node %s has the address %s instead of %s from now on; leave --new-addresses out "
                 "at the next start",
                 stored->id, listed, stored->address);
        dkv_log_text(log, DKV_LOG_WARN, "address_replaced", text);
    } else {
        snprintf(text, sizeof text, "node %s has the address %s, not %s" ADVICE, stored->id,
                 stored->address, listed);
        dkv_log_text(log, DKV_LOG_WARN, "address_ignored", text);
    }
}

int dkv_addresses_choose(const dkv_config *config, dkv_cluster_map *stored, const dkv_log *log,
                         char *why) {
    DKV_EACH_MEMBER(m, stored) {
        const dkv_member *member = &stored->members[m];
        if (!config->new_addresses || member->lost || find_listed(config, member->id)) continue;
        snprintf(why, DKV_DETAIL_MAX,
                 "--new-addresses needs a configuration file with all nodes of the cluster in "
                 "`nodes`, also those that have joined later: %s %s",
                 config->join ? "remove" : member->id, config->join ? "`join`" : "is missing");
        return DKV_ERR_INVALID;
    }
    DKV_EACH_MEMBER(m, stored) {
        if (!log || !has_moved(config, &stored->members[m])) continue;
        log_moved(config, &stored->members[m], log);
        if (!config->new_addresses) break; /* one example is enough */
    }
    int err = config->new_addresses ? dkv_map_take_addresses(stored, config->map) : DKV_OK;
    if (err) snprintf(why, DKV_DETAIL_MAX, "%s", dkv_err_sentence(err));
    return err;
}

const char *dkv_addresses_advice(const dkv_config *config, const dkv_cluster_map *stored,
                                 const char *id) {
    return has_moved(config, &stored->members[dkv_cluster_map_find(stored, id)]) ? ADVICE : "";
}
