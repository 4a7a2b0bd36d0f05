/* Items and strings above DKV_VALUE_MAX. They need feature level 4.
 *
 * 1. Such an item has a *long leaf* of its own, which is stored in pieces (model/tree.h).
 * 2. A long string is a root like that of a list without ends. At level 4 it has one such item, and
 *    from level 5 on many short ones (value/chunks.h).
 * 3. Only a heavy request (model/weight.h) makes or joins pieces. Others still find the names in a
 *    hash or stream, change the neighbours, and remove the item.
 * 4. A command that needs a long string as a flat one joins it. If the key changes, the run cuts
 *    the string again after its last command.
 * 5. So does a heavy request that has made several changes for each chunk. Its next million SETBITs
 *    then copy nothing.
 *
 * The functions fail as value/sequence.h says. */
#ifndef DKV_VALUE_LONG_H
#define DKV_VALUE_LONG_H

#include "value/chunks.h"

/* Opens the call's key for a command that works on parts. An absent key is an empty string. */
bool dkv_string_open(dkv_call *call, dkv_string *out);

/* Rule 4: makes call->value, which is a root, an ordinary string. That is no change. */
bool dkv_long_open_string(dkv_call *call);

/* Its length, without reading it. */
uint64_t dkv_long_string_len(dkv_call *call);

/* Rule 4: makes the value a root if it is a changed, long string. A failure adds an answer. */
void dkv_long_close_string(const dkv_context *context, dkv_value *value, dkv_answers *answers);

#endif
