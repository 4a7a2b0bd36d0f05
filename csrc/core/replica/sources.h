/* Lets nodes forward scripts by hash. Job queues send tens of kilobytes of the same Lua source with
 * every job, and a function call carries its whole library (value/functions.h). Rules:
 *
 * 1. A node caches the sources that it forwards or receives. It forwards a cached one as its hash.
 * 2. The receiver restores all sources before it looks at the request. So no other module sees a
 *    hash, and an eviction cannot affect a request that has begun.
 * 3. If one is missing, it refuses the whole request with DKV_REASON_LACKS_SCRIPT.
 * 4. The sender then makes a new try with `sends_sources`. That try has a new message id, so a
 *    duplicate of the refusal cannot cause another one.
 *
 * With `has_script_hashes`, the source argument of each script ends in one of two ways:
 *
 *     the source                                 0 (1 byte)
 *     its XXH3 (8 bytes) and SHA-256 (32)        1 (1 byte)
 *
 * The first line of a function call comes before that, so a library is cached only once. XXH3 finds
 * the entry quickly. SHA-256 keeps one user's script from posing as another's. Feature level 5.
 *
 * That level also lets a forwarded transaction have references (value/references.h). This module
 * treats them like any other source. */
#ifndef DKV_REPLICA_SOURCES_H
#define DKV_REPLICA_SOURCES_H

#include "base/lru.h"
#include "model/request.h"

/* A node's cache of sources. */
typedef struct dkv_sources {
    dkv_lru *lru;    /* borrows */
    bool is_cramped; /* for tests: it has room for only two short scripts */
} dkv_sources;

/* Rule 1. If that shortens the request, its commands then borrow from `room`, an empty buffer that
 * the caller frees. */
void dkv_sources_abridge(dkv_sources cache, dkv_request *asked, dkv_buf *room);

/* Rule 2, with `room` as above. Returns false if rule 3 applies, or memory is short. */
bool dkv_sources_restore(dkv_sources cache, dkv_request *asked, dkv_buf *room);

/* Rule 3. */
dkv_reply dkv_sources_refusal(dkv_op op);

/* Rule 4. Returns whether the reply calls for a new try, and prepares the request for it. */
bool dkv_sources_take_refusal(dkv_request *asked, const dkv_reply *reply);

#endif
