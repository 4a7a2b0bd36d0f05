/* The clients of a campaign that make nodes hold leases (coordinator/lease/leases.h), and test
 * them. One reads a key that does not exist, again and again. After a while another one writes the
 * key, and reads it as soon as it has the answer. Then both go on with a new key. history.c judges
 * the answers. */
#include <stdio.h>

#include "base/err.h"
#include "campaign/campaign_state.h"

#define FIRST_CLIENT 3000000u /* the other clients of a campaign have lower numbers */
#define MISSES_SALT 0x1EA5E
#define KEYS_OF_OWNER 8u /* in a row, so that its leases last */
#define READ_PAUSE_NS (40 * MS)
#define WRITE_PAUSE_NS (600 * MS)

static uint64_t roll(misses *m, uint64_t bound) {
    return dkv_rand_below(&m->rand, bound);
}

static uint16_t owner_of(const campaign *c, const char *key) {
    uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
    return dkv_ring_replicas(dkv_world_ring(c->world), token)[0];
}

static void choose_key(campaign *c) {
    misses *m = &c->misses;
    unsigned tries = m->n_keys++ % KEYS_OF_OWNER ? 100 : 1;
    uint16_t owner = owner_of(c, m->key);
    do {
        snprintf(m->key, sizeof m->key, "new%u", m->number++);
    } while (--tries && owner_of(c, m->key) != owner);
    m->write = NO_OP;
    m->write_ns = dkv_world_now(c->world) + (int64_t)roll(m, WRITE_PAUSE_NS);
}

void dkv_misses_begin(campaign *c) {
    c->misses = (misses){.rand.state = c->seed ^ MISSES_SALT, .read = NO_OP};
    choose_key(c);
}

/* With planned restarts as the only fault, all requests must succeed. */
static int submit(campaign *c, unsigned number, dkv_request request, uint64_t *out) {
    misses *m = &c->misses;
    bool is_routed = only_restarts(c) || roll(m, request.op == DKV_OP_GET ? 4 : 2);
    int via = is_routed ? DKV_SIM_ANY : (int)roll(m, c->chaos.n_nodes);
    request.key = dkv_slice_of(m->key);
    if (!only_restarts(c)) request.timeout_ms = request.op == DKV_OP_GET ? 200 : 2000;
    m->n_ops++;
    if (c->has_sets) dkv_policies_apply_to_set(&c->policy, c->world, via, &request);
    return dkv_world_submit(c->world, FIRST_CLIENT + number, via, &request, out);
}

static int submit_write(campaign *c) {
    misses *m = &c->misses;
    dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .value = dkv_slice_of(m->key)};
    uint64_t kind = only_restarts(c) ? 0 : roll(m, 4);
    if (kind == 1) put.condition = DKV_IF_ABSENT;
    if (kind > 1) put.level = DKV_LEVEL_ONE;
    return submit(c, 1, put, &m->write);
}

static bool has_ended(const campaign *c, uint64_t op) {
    return op == NO_OP || dkv_world_op(c->world, op)->answered_ns >= 0;
}

int dkv_misses_step(campaign *c) {
    misses *m = &c->misses;
    const dkv_request get = {.op = DKV_OP_GET, .is_fresh = c->has_sets, .local.trusts_one = true};
    int64_t now = dkv_world_now(c->world);
    int err = DKV_OK;
    if (!m->n_keys) return DKV_OK;
    if (m->write != NO_OP && has_ended(c, m->write)) {
        err = submit(c, 1, get, &(uint64_t){0});
        choose_key(c);
    }
    if (!err && m->write == NO_OP && now >= m->write_ns) err = submit_write(c);
    if (err || now < m->read_ns || !has_ended(c, m->read)) return err;
    m->read_ns = now + (int64_t)roll(m, READ_PAUSE_NS);
    return submit(c, 0, get, &m->read);
}
