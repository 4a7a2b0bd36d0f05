/* Every node also answers as a Sentinel. Its owner chooses the master (plain/master.c).
 *
 * There is one master, and it has every name. But clients ignore a +switch-master without their own
 * name. So a node remembers the names for which clients have asked, and sends one event for each.
 * Some clients subscribe at nodes that they have never asked, so such a node asks the others.
 *
 * The other nodes are its replicas, although they take writes too. Some clients check that with
 * ROLE, while programs with one address may expect a master there. So a node calls itself a replica
 * only to *readers*: machines from which a client has asked any node for the replicas. INFO and
 * HELLO always show a master, because more of those programs look there. */
#ifndef DKV_REDIS_SENTINEL_H
#define DKV_REDIS_SENTINEL_H

#include "base/bytes.h"

#define DKV_REDIS_SWITCH "+switch-master"
#define DKV_REDIS_DOWN "+sdown"
#define DKV_REDIS_NAMES_MAX 64u    /* names that a node remembers ... */
#define DKV_REDIS_NAME_MAX 256u    /* ... and the bytes of each */
#define DKV_REDIS_LISTED_MAX 256u  /* bytes of `listed` */
#define DKV_REDIS_READERS_MAX 256u /* readers that a node remembers ... */
#define DKV_REDIS_READERS_TOLD 64u /* ... and the latest ones, which it tells the others */
#define DKV_REDIS_ROLL_CALL_BYTES 6u

struct dkv_redis;
struct dkv_redis_session;

typedef struct dkv_redis_sentinel {
    /* SENTINEL MASTERS gets no name, so the operator must give those that its clients look for.
     * There is a space between two of them. The owner may set it. */
    char listed[DKV_REDIS_LISTED_MAX + 1];
    dkv_buf names[DKV_REDIS_NAMES_MAX]; /* the latest one first; empty: unused */
    bool lacks_names; /* a client has subscribed to events; the owner clears it, and asks */
    uint64_t readers[DKV_REDIS_READERS_MAX]; /* checksums of their IP addresses, the latest first */
    size_t n_readers;
    bool tells_of_readers; /* one has just asked; the owner clears it, and tells the others ... */
    bool has_new_reader;   /* ... at once, and clears this too */

    /* See plain/cut_off.c. The owner sets the first two. */
    uint16_t self;   /* this node's number in the map */
    bool is_cut_off; /* so it names no master */
    bool is_asked;   /* the current call of dkv_redis_port.observe is for SENTINEL */
    bool was_named;  /* as the master, since its start ... */
    bool is_named;   /* ... and since the owner has cleared this */
} dkv_redis_sentinel;

/* Whether a client has subscribed to +switch-master or +sdown, also by a pattern. */
bool dkv_redis_has_followers(const struct dkv_redis *redis);

/* Whether the session has subscribed to events, and to nothing else. */
bool dkv_redis_only_follows(const struct dkv_redis_session *s);

/* Publishes +switch-master at this node. `from` and `to` are a host, a space and a port. */
void dkv_redis_announce(struct dkv_redis *redis, const char *from, const char *to);

/* Publishes +sdown or -sdown at this node. `place` and `master` are as above. */
void dkv_redis_announce_node(struct dkv_redis *redis, const char *id, const char *place,
                             const char *master, bool is_down);

/* Appends the question that tells a node of the latest readers. Its answer is empty. */
int dkv_redis_question_for_readers(const dkv_redis_sentinel *sentinel, dkv_buf *to);

/* Writes the question that tells a node which member this one names as the master. A node that is
 * cut off answers with its own number, in 2 bytes. */
void dkv_redis_question_for_roll_call(uint16_t master, uint8_t to[DKV_REDIS_ROLL_CALL_BYTES]);

/* Makes it the latest one. Without room, the last one is forgotten. */
void dkv_redis_learn_reader(dkv_redis_sentinel *sentinel, uint64_t reader);

/* Remembers the names in the answers to dkv_redis_question_for_names. */
void dkv_redis_learn_names(dkv_redis_sentinel *sentinel, dkv_slice answers);

void dkv_redis_sentinel_free(dkv_redis_sentinel *sentinel);

#endif
