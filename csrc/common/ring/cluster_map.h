/* The cluster map lists the members of a cluster and says how keys are placed on them. The ring
 * (ring/ring.h) is computed from it.
 *
 * Other code refers to a member by its number, which is its index in `members`. A member keeps its
 * number in all later epochs, and no other member ever gets it. So what a node remembers about a
 * member stays right when the map changes. In the first epoch the members are numbered in the order
 * of their ids: all nodes of a new cluster count the same way.
 *
 * A change that moves keys takes some epochs, so that no key is ever without its replicas:
 *
 *   map                      writes reach their level in   reads ask
 *   the map before           the former replicas           the former replicas
 *   the new map, JOINS       the former replicas           the former replicas
 *   the new map, FILLS       the former and the new ones   the former replicas
 *   the new map, LEAVES      the former and the new ones   the new replicas
 *   the new map, ENDS        the new replicas              the new replicas
 *   the new map              the new replicas              the new replicas
 *
 * JOINS is left out if there are no new members, and ENDS if no member leaves. In these two epochs
 * members without keys have links to the others, because other nodes may work under another map.
 *
 * The next epoch begins only when no node works under an earlier map than the current one. Two
 * adjacent epochs agree: each read asks replicas that every write has reached.
 *
 * If most members are lost for good, the others cannot decide on a map any more. Then an operator
 * lets them *recover*: a map of the next *generation* begins a change in which the lost members
 * leave (dkv_map_recover). The generation is in the upper half of the epoch, so maps are ordered by
 * generation first. Its own lower half is a digest of the change. So two operators who recover the
 * same members make the same map. Two different maps almost certainly have different epochs: the
 * digest has 16 bits.
 *
 * A cluster has a random id besides its name. META, every segment, HELLO and the first message of
 * each session contain it, so nodes refuse the data, the peers and the sessions of another
 * cluster. */
#ifndef DKV_RING_CLUSTER_MAP_H
#define DKV_RING_CLUSTER_MAP_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"

#define DKV_NAME_MAX 64u      /* bytes in a node id, host, zone, token name or cluster name */
#define DKV_ADDRESS_MAX 255u  /* bytes in "host:port" */
#define DKV_MEMBERS_MAX 1024u /* room for 1,000 nodes and the replacements of some */
#define DKV_REGISTRY_SCHEME "etcd://"
#define DKV_REGISTRY_ENDPOINTS_MAX 9u
#define DKV_NUMBERS_MAX 65535u /* so a cluster can replace members for a long time */
#define DKV_REPLICATION_MAX 5u
#define DKV_REPLICAS_MAX (2 * DKV_REPLICATION_MAX) /* of a key while it moves */
#define DKV_FORMER_MAPS_MAX 8u /* after recoveries that interrupted each other */
#define DKV_WEIGHT_MAX 16u
#define DKV_TOKENS_PER_WEIGHT 256u
#define DKV_MEMBER_TOKENS_MAX (DKV_TOKENS_PER_WEIGHT * DKV_WEIGHT_MAX)

/* One node in the map. The map owns the strings. */
typedef struct dkv_member {
    char *id;         /* unique; 1..DKV_NAME_MAX of [A-Za-z0-9._-] */
    char *address;    /* "host:port" to connect to; may be "" where no network is used */
    char *plain;      /* "host:port" for clients of the Redis protocol; "" if it is not known */
    char *host;       /* the machine; defaults to id. Replicas of a key avoid sharing a host */
    char *zone;       /* failure domain above the host; "" if none was given */
    char *token_name; /* token i is the SHA-256 of "<token_name>:<i>"; defaults to id */
    uint16_t weight;  /* 1..DKV_WEIGHT_MAX; tokens = 256 × weight */
    /* Chosen token indices (ascending, no repeats), or NULL for 0 .. 256 × weight − 1. */
    uint32_t *token_indices;
    uint32_t n_token_indices; /* 1..DKV_MEMBER_TOKENS_MAX; 0 when token_indices is NULL */
    bool leaves;              /* holds keys only under the former map */
    bool lost;                /* its store is gone for good: nobody waits for it */
} dkv_member;

/* OK if every field is in its range. NULL, "" and 0 are allowed where dkv_cluster_map_add has a
 * default. Otherwise INVALID, with the reason in `why` (at least 160 bytes; may be NULL). */
int dkv_member_check(const dkv_member *member, char *why, size_t why_size);

/* Whether all fields of two members are equal. Both need an id. */
bool dkv_member_equal(const dkv_member *a, const dkv_member *b);

/* The number of tokens of a member, and the position of its i-th token, ordered by token index. */
uint32_t dkv_member_n_tokens(const dkv_member *member);
uint64_t dkv_member_token(const dkv_member *member, uint32_t i);

typedef enum dkv_move {
    DKV_MOVE_NONE,
    DKV_MOVE_JOINS,  /* the new members connect to the others */
    DKV_MOVE_FILLS,  /* the new replicas get what they lack */
    DKV_MOVE_LEAVES, /* they are complete */
    DKV_MOVE_ENDS,   /* nobody needs the former replicas any more */
} dkv_move;

typedef struct dkv_cluster_map {
    char *cluster;       /* cluster name */
    uint64_t cluster_id; /* random: tells clusters with the same name apart. 0: only the name counts
                            (embedded nodes, simulations). Nodes, stores and clients of a cluster
                            with another name or id are refused */
    uint64_t epoch;      /* grows by one with every change; a new cluster starts at 1. The upper 32
                            bits are the generation */
    uint8_t replication; /* N, 1..DKV_REPLICATION_MAX and at most the number of members */
    uint8_t feature_level; /* see model/features.h; 1 in the first map */
    uint16_t n_members;    /* the current members */
    uint16_t n_numbers;    /* the current and all former members */
    dkv_member *members;   /* by number; the id of a former member is NULL */
    dkv_move move;
    bool returns;                   /* an operator has cancelled the move */
    struct dkv_cluster_map *former; /* while keys move: the map before; otherwise NULL. It has a
                                       former map itself only after a recovery */
    char *registry;  /* "etcd://host:port,host:port": decides on the next map. NULL: the members
                        vote */
    uint64_t digest; /* cached by the map of a ring, which never changes; elsewhere 0 */
} dkv_cluster_map;

/* Creates an empty map with a copy of `cluster`, and cluster_id 0. The caller owns *out. INVALID
 * for a name that is empty, too long or has characters other than [A-Za-z0-9._-]; NO_MEMORY. */
int dkv_cluster_map_new(const char *cluster, uint8_t replication, dkv_cluster_map **out);

/* Adds a copy of `member`. In epoch 1 it gets its place in the order of the ids, and later members
 * move up. In other epochs it gets a new number. Defaults: host and token_name are the id (if NULL
 * or ""), zone and address are "" (if NULL), weight is 1 (if 0). INVALID for a bad or repeated id,
 * another field outside its range, or a full map; nothing changes then. */
int dkv_cluster_map_add(dkv_cluster_map *map, const dkv_member *member);

/* Rebuilds a map with given numbers. `extend` lengthens `members` to `n_numbers` entries without a
 * member; `put` adds a copy of `member` there, like dkv_cluster_map_add. INVALID also if the number
 * is taken or too large. */
int dkv_cluster_map_extend(dkv_cluster_map *map, uint32_t n_numbers);
int dkv_cluster_map_put(dkv_cluster_map *map, uint32_t number, const dkv_member *member);

/* Like dkv_cluster_map_put, but does not notice a repeated id: to compare each of a thousand
 * members with all others takes long. dkv_cluster_map_check finds them all at once. */
int dkv_cluster_map_load(dkv_cluster_map *map, uint32_t number, const dkv_member *member);

/* Removes the member `id`. In epoch 1 later members move down; in other epochs its number stays
 * unused. NOT_FOUND if it is not in the map. */
int dkv_cluster_map_remove(dkv_cluster_map *map, const char *id);

/* Names the registry that decides on the next map; NULL or "": the members vote. INVALID if it is
 * not "etcd://" and 1 to DKV_REGISTRY_ENDPOINTS_MAX addresses; NO_MEMORY. */
int dkv_cluster_map_set_registry(dkv_cluster_map *map, const char *registry);

/* Whether both maps belong to the same cluster. */
bool dkv_cluster_map_same_cluster(const dkv_cluster_map *a, const dkv_cluster_map *b);

/* The number of the member `id`, or -1. */
int dkv_cluster_map_find(const dkv_cluster_map *map, const char *id);

/* The lowest number of a member that is at least `number`, or n_numbers. */
uint16_t dkv_cluster_map_next(const dkv_cluster_map *map, uint32_t number);

/* Repeats a statement with the number `m` of each member, in ascending order. */
#define DKV_EACH_MEMBER(m, map)                                           \
    for (uint16_t m = dkv_cluster_map_next(map, 0); m < (map)->n_numbers; \
         m = dkv_cluster_map_next(map, m + 1u))

/* OK if a ring can be built from the map: it needs at least one member, different ids, and N in
 * 1..min(5, members). Otherwise INVALID, with the reason in `why` (at least 160 bytes; may be
 * NULL), or NO_MEMORY. */
int dkv_cluster_map_check(const dkv_cluster_map *map, char *why, size_t why_size);

/* Makes a deep copy. The caller owns *out. */
int dkv_cluster_map_clone(const dkv_cluster_map *map, dkv_cluster_map **out);

/* Whether all fields of two maps are equal, except `digest`. */
bool dkv_cluster_map_equal(const dkv_cluster_map *a, const dkv_cluster_map *b);

/* Whether keys have the same preference lists under both maps, because the same members with the
 * same tokens hold them. */
bool dkv_cluster_map_places_alike(const dkv_cluster_map *a, const dkv_cluster_map *b);

/* A hash of everything in the map except its feature level and the addresses, also those of a
 * registry. By comparing it, nodes notice that their maps differ although the epoch is the same. It
 * is the same on every machine. */
uint64_t dkv_cluster_map_digest(const dkv_cluster_map *map);

/* Accepts NULL. */
void dkv_cluster_map_del(dkv_cluster_map *map);

#endif
