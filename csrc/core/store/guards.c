#include "store/guards.h"

#include "base/plant.h"

/* True if merge has to read the segment before it can be removed. */
static bool blocks(const dkv_segment *segment) {
    bool holds_itself = dkv_guards_are_needed(segment, segment->number);
    return segment->dead_values > 0 &&
           (segment->live_bytes > 0 || segment->unremovable || holds_itself);
}

dkv_guards dkv_guards_survey(const dkv_segments *segments) {
    dkv_guards guards = {.oldest = UINT32_MAX};
    if (DKV_PLANTED(DROP_GUARDS)) return guards;
    for (uint32_t i = 0; i < segments->slots; i++) {
        dkv_segment *segment = segments->by_slot[i];
        if (!segment || segment->dead_values == 0) continue;
        guards.live_bytes += segment->live_bytes;
        if (segment->number < guards.oldest) guards.oldest = segment->number;
        bool is_older = !guards.blocker || segment->number < guards.blocker->number;
        if (blocks(segment) && is_older) guards.blocker = segment;
    }
    for (uint32_t i = 0; i < segments->slots && guards.blocker; i++) {
        const dkv_segment *segment = segments->by_slot[i];
        uint64_t held = segment ? dkv_guards_held_bytes(&guards, segment) : 0;
        guards.held_bytes += held;
        guards.are_damaged |= held > 0 && segment->damaged;
    }
    return guards;
}
