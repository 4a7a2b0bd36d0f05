/* Clients never see a root. Gets with `any_type`, listings and watches give a collection of up to
 * DKV_VALUE_MAX in its flat form (value/items.h), however it is stored. For a larger one, a stream
 * or an unfinished import they give the type and no bytes. A client that has not asked for
 * `any_size` would take these for a value, so it gets an error instead.
 *
 * No client may take a long string (value/long.h) for an empty one. So a get or watch of its value
 * is an error, and DKV.DUMP, snapshots and listings with values give it the type
 * DKV_TYPE_LONG_STRING.
 *
 * Of a hash with fields that expire, gets and watches give the living fields, and the key's own
 * end. Listings give no bytes, because exports must not lose the ends. */
#ifndef DKV_COORDINATOR_FLAT_H
#define DKV_COORDINATOR_FLAT_H

#include "replica/reply.h"

#define DKV_NO_FLAT_FORM                                                                         \
    "a key holds a collection of more than 1 MiB, a hash with expiring fields, a stream or an "  \
    "unfinished import, and this client knows none of these: upgrade it, or read that key with " \
    "commands"

/* Takes the reply to a get of this key, whose value is a root with a flat form (value/dump.h).
 * Sends it on to `to` with that form, or an error. This may happen before the function returns.
 * The get began at `asked_ns`. */
void dkv_flat_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, uint8_t database,
                    dkv_slice key, int64_t asked_ns, const dkv_reply *got);

/* Begins a client's GET with `any_type`. */
void dkv_flat_get(dkv_replica *replica, const dkv_moment *at, reply_to to,
                  const dkv_request *asked);

/* Makes a reply that still has a root fit for a client. */
void dkv_flat_omit(dkv_reply *reply, bool any_size);

#endif
