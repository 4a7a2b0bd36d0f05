/* How a heavy run gets past keys that the attempt has not read (transaction.h, rule 17).
 *
 * A script that adds up the keys named in a set fails at the first one that is taken for absent. A
 * run for each key would take quadratic time, and even a round trip for each is too slow between
 * data centres. So after two runs have met unread keys, each further one works as follows:
 *
 * 1. It waits while its first unread keys are read, twice as many as in the run before. So even a
 *    chain, in which each key names the next, needs only a logarithmic number of runs.
 * 2. Each later one gets a *stand-in*: the value of a recent key with a similar name. The script
 *    will probably accept it, and go on to name more keys, which the attempt then reads together.
 * 3. Wrong values can keep a loop from ending. So the run stops after a number of lookups that is
 *    in proportion to the keys that it has waited for. It stops much sooner if the lookups find
 *    no new key, because a stand-in turns a chain into a circle.
 *
 * Such a run only finds keys. Its results never count. */
#ifndef DKV_TRANSACTION_LOOKAHEAD_H
#define DKV_TRANSACTION_LOOKAHEAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct dkv_slot;
struct dkv_transaction;

#define DKV_LOOKAHEAD_SAMPLES 16u

/* The state of one run. With all zero, every unread key counts as absent. */
typedef struct dkv_lookahead {
    uint64_t waits;                /* that are left, by rule 1 */
    uint64_t lookups, lookups_max; /* by rule 3; 0: the run has no stand-ins, and no limit */
    uint64_t repeats, repeats_max; /* likewise: the lookups since the latest new key */
    bool is_ahead;                 /* it has passed an unread key */
    const struct dkv_slot *samples[DKV_LOOKAHEAD_SAMPLES]; /* a ring of the latest read keys */
    size_t n_samples;
} dkv_lookahead;

/* For the next run of this transaction. */
dkv_lookahead dkv_lookahead_begin(const struct dkv_transaction *t);

/* Counts a lookup. Returns false if the run must stop. */
bool dkv_lookahead_goes_on(dkv_lookahead *ahead);

/* Reads an unread slot, if the run may still wait. It stays unread after a failure. */
void dkv_lookahead_read(dkv_lookahead *ahead, struct dkv_slot *slot);

/* The slot whose value the run uses for a new key: its own, a stand-in, or NULL for "absent". */
const struct dkv_slot *dkv_lookahead_source(dkv_lookahead *ahead, const struct dkv_slot *slot);

#endif
