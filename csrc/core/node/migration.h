/* Converts a data directory of the first release to the formats of feature level 1. The records
 * stay as they are. The first release differs in these places, all little-endian:
 *
 * Segment header: format version 1, and zeros instead of the cluster id (store/log.h).
 *
 * META has two slots of DKV_META_STRIDE bytes. Up to byte 190 they are like those of store/meta.h,
 * except:
 *      8  format version         4   1
 *     32  tag of the index       8   0: the last stop was not clean
 *    248  checksum               8   XXH3 of bytes 0..247, seeded with the XXH3 of the facts
 *    256  facts
 *
 * The facts are those of the trust alone (member/trust.c):
 *     u8 format (3), u8 replacement, u32 starts, u16 count, u64 map digest, u32 shares,
 *     count × { u8 length, id bytes, u64 store id, u64 lost_ms },
 *     shares × { u2 dkv_share_state, u6 waived }
 * The digest of the map covers no cluster id.
 *
 * The file "index" is written by a clean stop. Only its beginning matters here, which says where
 * the log ended:
 *      0  checksum               8   XXH3 of the rest of the block, seeded with the tag
 *      8  length                 4   of the block after this field
 *     24  number of segments     4
 *     36  segments                   4 bytes number, 4 bytes end
 *
 * The first release had no cluster ids. The store gets the id in the node's map, which is 0 if the
 * configuration has none. So all nodes have the same id without asking each other.
 *
 * The steps; each one is durable before the next one begins:
 * 1. Overwrite the header of each segment.
 * 2. Write the converted state to the slot of META that does not have the newest state.
 * 3. Remove "index".
 * 4. Write both slots again.
 *
 * Invariants:
 * 1. One slot of META is valid at all times, in either format. A slot in today's format counts
 *    before one in the first format.
 * 2. A migration is due while a slot or a header has the first format, and can repeat every step.
 *    So the next start completes a migration that was interrupted.
 * 3. No file grows.
 * 4. Damage stays as it is, and recovery finds it. Without a valid slot, META stays too.
 *    A header that a power loss tears counts as damaged, which costs no record. */
#ifndef DKV_NODE_MIGRATION_H
#define DKV_NODE_MIGRATION_H

#include "ring/cluster_map.h"
#include "store/meta.h"
#include "store/recover.h"

/* What META contains. */
typedef struct dkv_migration {
    dkv_meta meta;     /* the newest state; the caller frees it with dkv_meta_free */
    bool has_state;    /* a slot is valid */
    bool has_old_slot; /* a slot has the first format ... */
    bool is_old;       /* ... and the state is from there: it has no cluster id, and old facts */
} dkv_migration;

/* Reads META in either format into a zeroed `migration`, and changes nothing. PROTOCOL: see
 * migration->meta.unknown. IO, NO_MEMORY. */
int dkv_migration_load(dkv_migration *migration, const dkv_directory *dir);

/* Converts old facts in memory. `map` is that of the member `self`. EPOCH: they belong to another
 * map. PROTOCOL: they cannot be read. NO_MEMORY. */
int dkv_migration_convert_facts(dkv_migration *migration, const dkv_cluster_map *map,
                                uint16_t self);

/* Performs the steps. migration->meta has the identity of the store with its cluster id, and
 * converted facts. NO_SPACE, IO, NO_MEMORY: a later attempt continues. */
int dkv_migration_run(dkv_migration *migration, const dkv_directory *dir);

#endif
