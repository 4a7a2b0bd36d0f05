#include "value/writes.h"

#define HAS(effect) (1u << DKV_EFFECT_##effect)
#define ADDS (HAS(NOTES) | HAS(PUSHES) | HAS(STORES))

/* Whether a request that adds something seems to move a job. Redis at `maxmemory` also lets a
 * script go on that has begun with a removal. Some scripts of workers begin with a heartbeat. */
static bool moves(dkv_writes writes) {
    if (!(1u << writes.first & ADDS)) return true;
    return writes.effects & (HAS(TAKES) | HAS(REMOVES)) && !(writes.effects & HAS(PUSHES));
}

dkv_use dkv_writes_use(dkv_writes writes) {
    if (writes.effects & ADDS) {
        /* A MULTI that replaces a collection begins with a removal, too. */
        if (moves(writes)) return writes.has_script ? DKV_USE_TAKE : DKV_USE_NOTE;
        bool notes = writes.first == DKV_EFFECT_NOTES && !(writes.effects & HAS(PUSHES));
        return notes ? DKV_USE_NOTE : DKV_USE_ADD;
    }
    if (writes.effects & HAS(TAKES)) return DKV_USE_TAKE;
    bool stores = writes.has_script || writes.effects & (HAS(REMOVES) | HAS(TRIMS));
    return stores ? DKV_USE_FINISH : DKV_USE_DELETE;
}
