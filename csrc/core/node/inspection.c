#include "node/inspection.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "node/facts.h"
#include "node/node.h"
#include "store/survey.h"

/* Finds the owner in META, or else in the segments. Data of the first release takes the cluster id
 * of the map. */
static int find_owner(dkv_inspection *inspection, const dkv_cluster_map *map) {
    dkv_migration *migration = &inspection->migration;
    dkv_store_identity *owner = &migration->meta.identity;
    dkv_survey survey;
    int err = dkv_migration_load(migration, &inspection->dir);
    inspection->unknown = migration->meta.unknown;
    if (err) return err;
    if (migration->is_old && map) owner->cluster_id = map->cluster_id;
    if (migration->has_state) inspection->owner = owner;
    err = dkv_survey_headers(&inspection->dir, &survey, &inspection->unknown);
    if (err) return err;
    inspection->needs_migration = migration->has_old_slot || survey.n_first > 0;
    if (migration->has_state) {
        bool is_same = survey.n_valid == 0 || survey.identity.store_id == owner->store_id;
        return is_same ? DKV_OK : DKV_ERR_PRECONDITION;
    }
    if (survey.n_valid == 0) return inspection->dir.n_segments > 0 ? DKV_ERR_DATA_LOSS : DKV_OK;
    *owner = survey.identity;
    if (survey.n_first > 0 && map) owner->cluster_id = map->cluster_id;
    inspection->owner = owner;
    return DKV_OK;
}

static int check_facts(dkv_migration *migration, const dkv_cluster_map *map, const char *id) {
    const dkv_meta *meta = &migration->meta;
    dkv_facts facts;
    if (migration->is_old) {
        if (!map) return DKV_OK;
        int self = dkv_cluster_map_find(map, id);
        if (self < 0) return DKV_ERR_INVALID;
        int err = dkv_migration_convert_facts(migration, map, (uint16_t)self);
        if (err) return err;
    }
    int err = dkv_facts_get(dkv_buf_slice(&meta->facts), &facts);
    if (err || (!map && facts.map.len == 0)) return err;
    err = dkv_node_check_facts(map, id, meta->identity.store_id, dkv_buf_slice(&meta->facts));
    return err == DKV_ERR_INVALID && facts.map.len ? DKV_ERR_EPOCH : err; /* it has left that map */
}

int dkv_inspection_run(dkv_inspection *inspection, const dkv_cluster_map *map, const char *id) {
    int err = dkv_directory_list(&inspection->dir);
    if (!err) err = find_owner(inspection, map);
    const dkv_store_identity *owner = inspection->owner;
    if (err || !owner) return err;
    bool is_ours = map ? dkv_store_identity_matches(owner, map->cluster, map->cluster_id, id)
                       : strcmp(owner->node_id, id) == 0;
    if (!is_ours) return DKV_ERR_PRECONDITION;
    err = check_facts(&inspection->migration, map, id);
    if (err == DKV_ERR_PROTOCOL) inspection->unknown.kind = DKV_UNKNOWN_FACTS;
    return err ? err : dkv_survey_records(&inspection->dir, owner->store_id, &inspection->unknown);
}

void dkv_inspection_free(dkv_inspection *inspection) {
    free(inspection->dir.files);
    dkv_meta_free(&inspection->migration.meta);
}
