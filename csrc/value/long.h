/* Items and strings above DKV_VALUE_MAX. They need feature level 4.
 *
 * 1. Such an item has a *long leaf* of its own, which is stored in pieces (model/tree.h).
 * 2. A long string is a root with one such item, like that of a list without ends.
 * 3. Only a heavy request (model/weight.h) makes or joins pieces. Others still find the names in a
 *    hash or stream, change the neighbours, and remove the item.
 * 4. A run joins a string when a command opens it, and cuts it again after its last command. So
 *    commands see no difference, and a thousand SETBITs write it once.
 *
 * The functions fail as value/sequence.h says. */
#ifndef DKV_VALUE_LONG_H
#define DKV_VALUE_LONG_H

#include "value/sequence.h"

/* Rule 4: makes call->value, which is a root, an ordinary string. That is no change. */
bool dkv_long_open_string(dkv_call *call);

/* Its length, without reading it. */
uint64_t dkv_long_string_len(dkv_call *call);

/* Rule 4: makes the value a root if it is a changed, long string. A failure adds an answer. */
void dkv_long_close_string(const dkv_context *context, dkv_value *value, dkv_answers *answers);

#endif
