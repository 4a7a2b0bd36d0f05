/* Single requests to the fake nodes, for the tests of csrc/net/client. */
#ifndef DKV_TESTS_CLIENT_REQUESTS_H
#define DKV_TESTS_CLIENT_REQUESTS_H

#include "fake_nodes.h"

/* Returns the fake node at `place` in the key's preference list. */
static inline int replica_of(const char *key, unsigned place) {
    uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
    return dkv_ring_replicas(dkv_client_ring(client), token)[place];
}

/* Returns the fake node that the client asks at `place` to coordinate a write of the key. */
static inline int coordinator_of(const char *key, unsigned place) {
    uint16_t list[DKV_REPLICATION_MAX];
    uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
    dkv_ring_route(dkv_client_ring(client), token, CLIENT_NUMBER, list);
    return list[place];
}

static inline dkv_client_op run(dkv_client_op op) {
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    CHECK(dkv_client_wait(client, &op, 1, 2 * LONG_MS));
    return op;
}

static inline dkv_client_op get(const char *key) {
    dkv_client_op op = run(op_of(DKV_OP_GET, key, 0));
    free(op.value);
    op.value = NULL;
    return op;
}

static inline dkv_client_op put(const char *key) {
    return run(op_of(DKV_OP_PUT, key, 0));
}

static inline bool is_from(const dkv_client_op *op, int fake) {
    return op->err == DKV_OK && op->n_holding == 1 && strcmp(op->holding[0], fakes[fake].id) == 0;
}

#endif
