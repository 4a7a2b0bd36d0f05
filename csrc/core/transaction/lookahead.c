#include "transaction/lookahead.h"

#include "base/owner.h"
#include "transaction/heavy_state.h"

#define PLAIN_RUNS 2u
#define DOUBLINGS_MAX 30u
#define LOOKUPS_PER_WAIT 256u
#define SAMPLE_BYTES_MAX 16384u /* a script may copy a stand-in for each lookup */

dkv_lookahead dkv_lookahead_begin(const dkv_transaction *t) {
    if (!t->attempt->budget || t->blind_runs < PLAIN_RUNS) return (dkv_lookahead){0};
    unsigned doublings = t->blind_runs - PLAIN_RUNS;
    uint64_t waits = UINT64_C(1) << (doublings < DOUBLINGS_MAX ? doublings : DOUBLINGS_MAX);
    return (dkv_lookahead){.waits = waits,
                           .lookups_max = waits * LOOKUPS_PER_WAIT,
                           .repeats_max = waits + LOOKUPS_PER_WAIT};
}

bool dkv_lookahead_goes_on(dkv_lookahead *ahead) {
    ahead->lookups += ahead->is_ahead;
    ahead->repeats += ahead->is_ahead;
    if (!ahead->lookups_max) return true;
    return ahead->lookups <= ahead->lookups_max && ahead->repeats <= ahead->repeats_max;
}

void dkv_lookahead_read(dkv_lookahead *ahead, dkv_slot *slot) {
    if (!ahead->waits || ahead->is_ahead || DKV_PLANTED(RUN_FOR_EACH_KEY)) return;
    dkv_heavy *h = DKV_OWNER(slot->attempt, dkv_heavy, attempt);
    ahead->waits--;
    slot->was_guessed = true;
    dkv_heavy_send(h, slot, (dkv_step){.kind = DKV_STEP_PEEK});
    dkv_heavy_await(h, slot);
}

/* How many bytes two names share at their starts and their ends. Equal numbers say nothing about
 * the kind of a key, so digits do not count. */
static size_t likeness(dkv_slice a, dkv_slice b) {
    size_t len = a.len < b.len ? a.len : b.len, shared = 0;
    for (size_t i = 0; i < len && a.data[i] == b.data[i]; i++)
        shared += a.data[i] < '0' || a.data[i] > '9';
    for (size_t i = 1; i <= len && a.data[a.len - i] == b.data[b.len - i]; i++)
        shared += a.data[a.len - i] < '0' || a.data[a.len - i] > '9';
    return shared;
}

static const dkv_slot *find_stand_in(const dkv_lookahead *ahead, dkv_slice key) {
    const dkv_slot *best = NULL;
    size_t most = 0;
    for (size_t i = 1; i <= ahead->n_samples && i <= DKV_LOOKAHEAD_SAMPLES; i++) {
        const dkv_slot *sample = ahead->samples[(ahead->n_samples - i) % DKV_LOOKAHEAD_SAMPLES];
        size_t shared = likeness(sample->key, key);
        if (best && shared <= most) continue;
        best = sample;
        most = shared;
    }
    return best;
}

const dkv_slot *dkv_lookahead_source(dkv_lookahead *ahead, const dkv_slot *slot) {
    ahead->repeats = 0;
    if (!slot->is_read) {
        ahead->is_ahead = true;
        return DKV_PLANTED(WAIT_FOR_EACH_KEY) ? NULL : find_stand_in(ahead, slot->key);
    }
    const dkv_state *state = &slot->found.state;
    /* The pages of a root belong to its own key. */
    if (ahead->lookups_max && !dkv_type_is_root(state->type) &&
        state->bytes.len <= SAMPLE_BYTES_MAX)
        ahead->samples[ahead->n_samples++ % DKV_LOOKAHEAD_SAMPLES] = slot;
    return slot;
}
