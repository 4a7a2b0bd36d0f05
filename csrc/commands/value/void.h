/* Void receipts, with which a client gives up a transaction in doubt and keeps its id usable.
 *
 * All tries of the transaction echo a random *mark*, which begins with "dkv.void:". To give up, the
 * client sends `DKV.VOID mark` with the same id. If a try has committed, it gets that receipt.
 * Otherwise it leaves a receipt whose only answer is the mark, as a status.
 *
 * That receipt stops the tries with the mark, and other DKV.VOIDs. Any other transaction replaces
 * it. Older nodes would take it for an ordinary receipt, so the command needs feature level 6. */
#ifndef DKV_VALUE_VOID_H
#define DKV_VALUE_VOID_H

#include "value/value.h"

/* Whether `args` is a DKV.VOID that the cluster supports. */
bool dkv_void_is_command(const dkv_context *context, dkv_args args);

/* Whether `receipt` is void, and lets a transaction with these commands run. */
bool dkv_void_admits(dkv_slice receipt, dkv_slice commands);

#endif
