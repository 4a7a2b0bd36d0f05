#include "value/transaction.h"

#include "value/request.h"

int dkv_transaction_keys(const dkv_request *request, dkv_key_visit *visit, void *user) {
    for (dkv_slice list = request->conditions; list.len;) {
        dkv_expectation condition = dkv_conditions_next(&list);
        int result =
            visit(user, &(dkv_named_key){condition.database, condition.key, .reads = true});
        if (result) return result;
    }
    return dkv_commands_keys(request->database, request->commands, visit, user);
}

static int note_token(void *user, const dkv_named_key *key) {
    uint64_t *lowest = user, token = dkv_hash_key(key->database, key->key).token;
    if (!*lowest || token < *lowest) *lowest = token;
    return 0;
}

uint64_t dkv_request_token(const dkv_request *request) {
    if (request->op != DKV_OP_TRANSACTION) return dkv_request_hash(request).token;
    uint64_t lowest = 0;
    (void)dkv_transaction_keys(request, note_token, &lowest); /* any token works */
    return lowest;
}

bool dkv_transaction_may_repeat(const dkv_request *request) {
    return request->op == DKV_OP_TRANSACTION &&
           (request->transaction_id.len || !dkv_commands_needs(request->commands).writes);
}
