#include "value/writes.h"

#include "model/commands.h"

#define HAS(effect) (1u << DKV_EFFECT_##effect)
#define NOTING (HAS(REGISTERS) | HAS(NOTES))
#define ADDS (NOTING | HAS(PUSHES) | HAS(STORES))

/* Whether a request that adds something seems to move a job. Redis at `maxmemory` also lets a
 * script go on that has begun with a removal. Some scripts of workers begin with a heartbeat. */
static bool moves(dkv_writes writes) {
    if (!(1u << writes.first & ADDS)) return true;
    return writes.effects & (HAS(TAKES) | HAS(REMOVES)) && !(writes.effects & HAS(PUSHES));
}

void dkv_writes_end(dkv_writes *writes, dkv_slice answers) {
    bool removes = writes->effects & (HAS(TAKES) | HAS(REMOVES) | HAS(TRIMS));
    if (!writes->has_script || !removes || writes->effects & ADDS) return;
    while (answers.len && !writes->hands_over) {
        writes->hands_over = dkv_answers_next(&answers).kind == DKV_ANSWER_BYTES;
    }
}

static dkv_use use_of_addition(dkv_writes writes, dkv_paid paid) {
    /* That is not enough for a MULTI: one that replaces a collection begins with a removal, too. */
    if (moves(writes) && writes.has_script) return DKV_USE_TAKE;
    bool notes = 1u << writes.first & NOTING && !(writes.effects & HAS(PUSHES));
    if (!notes && !moves(writes) && paid != DKV_PAID_ANY) return DKV_USE_ADD;
    if (paid) return DKV_USE_FINISH;
    return writes.effects & ADDS & ~HAS(REGISTERS) ? DKV_USE_ADD : DKV_USE_REGISTER;
}

dkv_use dkv_writes_use(dkv_writes writes, dkv_paid paid) {
    if (writes.effects & ADDS) return use_of_addition(writes, paid);
    if (writes.effects & HAS(TAKES) || writes.hands_over) return DKV_USE_TAKE;
    bool stores = writes.has_script || writes.effects & (HAS(REMOVES) | HAS(TRIMS) | HAS(EXPIRES));
    return stores ? DKV_USE_FINISH : DKV_USE_DELETE;
}
