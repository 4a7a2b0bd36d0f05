/* How the log forgets deleted keys without ever bringing their values back.
 *
 * The index forgets a tombstone as soon as the horizon has passed it (sweep.h). But an older value
 * of the same key may still lie in the log: *dead*, because the index does not refer to it. If a
 * restart found this value and no tombstone, the key would be back. So a forgotten tombstone stays
 * in the log as a *guard* while it may be needed. Merge copies it like a live record, but without
 * an index entry.
 *
 *     segment 3            segment 8                           segment 8 removed too early:
 *     [x = 1, dead] ...    [x deleted, guard] ...              a restart brings x = 1 back
 *
 * If the store drops all keys of a range, because other nodes have them now (dkv_store_forget), a
 * single DROPPED record (log.h) is the guard of all of them. The cluster may delete these keys
 * later and forget that, so they must not return here either.
 *
 * Invariants:
 * 1. If the log has a dead value, it also has a later record of the same key: one to which the
 *    index refers, or a guard. Therefore a restart finds the same keys, apart from guards, which
 *    the next sweep removes again.
 * 2. Every older value of a key is in the same segment as its tombstone or in an older one. A store
 *    accepts no record that is older than the key's newest one, and merge copies no dead values.
 * 3. dkv_segment.dead_values counts the dead values in each segment, so a guard is needed only if
 *    an older segment has some. If merge copies a guard, the copy names the segment from which it
 *    first came: later segments have no older value. Merge looks for dead values when it starts to
 *    read a segment: values that die later belong to other keys.
 * 4. Invariant 2 has an exception. After damage, a store may take a value from another replica that
 *    is older than a deletion that it has forgotten. The value, and its own deletion, come later in
 *    the log than the forgotten one. After a restart, the newest deletion counts again, and has to
 *    cover all of them: see dkv_segment.older_upto. A copied guard from an earlier run covers all
 *    earlier segments, because the value may have come between the deletion and its copy.
 * 5. A segment that has lost guards is removed only when everything that replaced them is durable,
 *    and when the removal of all earlier segments is durable too.
 *
 * If a segment with guards is damaged, merge removes the dead values that these may cover as soon
 * as it can, before a restart could find them. A damaged record that leaves the index counts as a
 * guard if the other replicas may have forgotten it.
 *
 * The rule in 3 is simple, but it holds back more guards than necessary: a single dead value in an
 * old segment is enough. So merge also reads the oldest segment that holds guards back, the
 * *blocker*, when the guards have become large in comparison with the live records that it would
 * have to copy. Then guards cannot pile up, whatever the old segments contain.
 *
 * The store counts dead values instead of remembering their keys, because counting costs no memory
 * per key. */
#ifndef DKV_STORE_GUARDS_H
#define DKV_STORE_GUARDS_H

#include "store/segments.h"

/* Merge reads the blocker when the guards are larger than this part of the live records in all
 * segments with dead values. So the log grows at most by this part, and each byte of a guard costs
 * at most this many copied bytes. */
#define DKV_GUARDS_PART 8u

typedef struct dkv_guards {
    uint32_t oldest;      /* the oldest segment with dead values; UINT32_MAX: there is none */
    dkv_segment *blocker; /* the oldest one of them that merge has to read: the others can be
                             removed unread. NULL: there is none */
    uint64_t held_bytes;  /* of guards that the blocker holds back */
    uint64_t live_bytes;  /* in segments with dead values */
    bool are_damaged;     /* some of the guards that the blocker holds back may be lost */
} dkv_guards;

/* Looks at all segments. */
dkv_guards dkv_guards_survey(const dkv_segments *segments);

/* True if guards of the segment may be needed. `oldest`: the oldest segment with dead values. */
static inline bool dkv_guards_are_needed(const dkv_segment *segment, uint32_t oldest) {
    return segment->guard_bytes > 0 && segment->guards_upto >= oldest;
}

/* The bytes of guards that merge would have to copy from this segment. */
static inline uint64_t dkv_guards_held_bytes(const dkv_guards *guards, const dkv_segment *segment) {
    bool held = guards->blocker && dkv_guards_are_needed(segment, guards->blocker->number);
    return held ? segment->guard_bytes : 0;
}

/* True if merge should read the blocker. */
static inline bool dkv_guards_are_many(const dkv_guards *guards, uint32_t segment_bytes) {
    return guards->are_damaged ||
           guards->held_bytes > (guards->live_bytes + segment_bytes) / DKV_GUARDS_PART;
}

#endif
