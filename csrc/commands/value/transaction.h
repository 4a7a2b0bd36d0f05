/* The keys that a transaction names (model/transaction.h). The request must be valid. */
#ifndef DKV_VALUE_TRANSACTION_H
#define DKV_VALUE_TRANSACTION_H

#include "model/transaction.h"
#include "value/keyspace.h"

/* As dkv_commands_keys, but the keys of the conditions come first. They are read. */
int dkv_transaction_keys(const dkv_request *request, dkv_key_visit *visit, void *user);

/* The token at whose replicas any request belongs. For a transaction, the lowest one of its keys.
 */
uint64_t dkv_request_token(const dkv_request *request);

/* Whether the request is a transaction that may be sent again after an unknown outcome. */
bool dkv_transaction_may_repeat(const dkv_request *request);

#endif
