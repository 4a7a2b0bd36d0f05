/* Reads and writes a collection of any size as a whole, for clients that never see a root.
 *
 * A *part* is a value in the format of value/items.h with some items of one sequence. A stream has
 * the sequences 0 and 1, whose parts are hashes, and a head (value/stream.h). Other types have only
 * the sequence 0, and no head.
 *
 *     DKV.DUMP key                         nil, or the type, some bytes and a handle
 *     DKV.DUMP key handle sequence place   the part that begins there; nil after the last one
 *     DKV.DUMP key handle sequence place n the next pieces of a long leaf, from the n-th one on
 *
 * 1. If the value is a short string or has a flat form, the bytes are that value, and the handle is
 *    empty. Both are empty for a collection whose import has not ended. Otherwise the bytes are the
 *    head.
 * 2. A handle names one root, so its parts show one moment, whatever happens to the key. It is good
 *    only in a query. Each use delays the sweep of the pages (heal/sweeps.h). If one is gone all
 *    the same, the request fails with UNAVAILABLE.
 * 3. A client can make up a handle, but pages belong to a key, so it reads no other key that way.
 * 4. No part has a long item (value/long.h). One that would begin with it is an error, and the
 *    pieces together are that part. A long string is the one item of a list, however it is stored.
 *
 *     DKV.LOAD key id 0 BEGIN type
 *     DKV.LOAD key id given ADD sequence part
 *     DKV.LOAD key id given END head end_ms
 *
 * 5. BEGIN replaces the key with an unfinished root, which other commands refuse until END.
 * 6. That root has the 8 bytes of `id`, and the number of items that were given so far. So two
 *    imports never mix, no part is left out, and an ADD that is repeated changes nothing.
 * 7. An item replaces an earlier one with its name, except in a list.
 * 8. An ADD with a long item is heavy, so it comes through the Redis port.
 *
 * A hash with fields that expire (value/fields.h) always travels in parts:
 *
 * 9. DKV.DUMP appends the node's time to its head, in 8 bytes. The sequence 1 has its rows, and
 *    the sequence 2 all stored fields. The sequence 0 is an error, because a client that asks for
 *    it would lose the ends.
 * 10. DKV.LOAD takes DKV_LOAD_EXPIRING_HASH as its type, and no head. A part of the sequence 1 has
 *    names of fields that were added before, and their ends in 8 bytes. */
#ifndef DKV_VALUE_DUMP_H
#define DKV_VALUE_DUMP_H

#include "value/pages.h"
#include "value/value.h"

#define DKV_LOAD_EXPIRING_HASH 6

/* The length of the flat form of a root. 0 if it has none: it is a stream, unfinished, above
 * DKV_VALUE_MAX, or has fields that expire. Also 0 for other values. */
size_t dkv_flat_bytes(uint32_t type, dkv_slice root);

/* Appends the flat form of the record's root, which has one. NOT_FOUND: it has noted the pages that
 * it lacks. INVALID: they are malformed, or there is no memory. */
int dkv_flat_write(const dkv_record *record, dkv_pages *pages, dkv_buf *out);

/* The same two for readers that make no copy, and so can do without the ends of fields. Their flat
 * form has the fields that live at clock->read_ms. */
bool dkv_flat_can_show(uint32_t type, dkv_slice root);
int dkv_flat_show(const dkv_record *record, dkv_field_clock *clock, dkv_pages *pages, dkv_buf *out);

#endif
