/* The notification `expired` for keys that nobody touches. Stores keep expired values
 * (replica/expiry.h), so a replica must delete each one for it. That is a conditional write, and
 * only one of these can replace the value (replica/notifier.h). So the rules here decide only when
 * the notification comes, and what it costs.
 *
 * 1. While the class is on, each replica has a timer for each client's key whose newest record has
 *    an end, however the record has come. A lock has none; its UNLOCK brings the timer back.
 * 2. When a replica learns that the class is on, as after each start, a pass sets the timers.
 * 3. The first live home of the key (meeting.h) acts DKV_EXPIRER_DELAY_MS after the end, and each
 *    further one a *turn* later: the first may hang, or lack the record.
 * 4. It deletes the key on the condition that the key is absent, and tries again each turn for as
 *    long as its store has the record. The deletion has a ticket like a client's write, so rounds
 *    that collide lose no notification (doubt.h).
 * 5. When many keys end at once, the first home needs many turns. So a further one waits while
 *    others still replace records that were due no later than its own.
 * 6. Timers may take a quarter of the index's limit, in addition. Beyond that, the earliest ones
 *    stay, and another pass begins in time for the first one that is missing.
 * 7. While the class of `hexpired` is on, the timer of a hash rings for its first field.
 *    The replica then sends DKV.PURGE (value/fields.h, rule 2), which needs feature level 6, and
 *    the new record sets the next timer. The last field goes with the key (edit/ended.h).
 *
 * The horizon does not wait for timers. It forgets a value whose timer is late by `forget_ms`. */
#ifndef DKV_COORDINATOR_EXPIRER_H
#define DKV_COORDINATOR_EXPIRER_H

#include "replica/state.h"

#define DKV_EXPIRER_DELAY_MS 100u
#define DKV_EXPIRER_TURN_MS 1000u
#define DKV_EXPIRER_INDEX_PART 4u      /* rule 6 */
#define DKV_EXPIRER_DELETIONS_MAX 256u /* in flight, ... */
#define DKV_EXPIRER_BYTES_MAX 4194304u /* ... and the records that they replace */

/* A read of the settings has ended. When the class is first on, sets replica->expirer, which is
 * freed with the tasks. */
void dkv_expirer_follow_settings(dkv_replica *replica, const dkv_moment *at);

/* The own store has got this record, and replica->expirer exists. Begins no request. */
void dkv_expirer_note(dkv_replica *replica, dkv_key_hash hash, const dkv_record *record);

#endif
