#include "model/request.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/text.h"
#include "model/commands.h"
#include "model/settings.h"
#include "model/transaction.h"

static int refuse(char *why, const char *what, uint64_t is, uint64_t most, const char *unit) {
    char is_text[DKV_COUNT_TEXT], most_text[DKV_COUNT_TEXT];
    if (!why) return DKV_ERR_INVALID;
    snprintf(why, DKV_DETAIL_MAX, "%s %s%s; at most %s", what, dkv_count_text(is, is_text), unit,
             dkv_count_text(most, most_text));
    return DKV_ERR_INVALID;
}

static int check_condition(const dkv_request *request, char *why) {
    bool has_version = !dkv_version_is_none(request->if_version);
    bool fits = request->condition <= DKV_CONDITION_LAST &&
                !(request->condition && request->copies) &&
                has_version == (request->condition >= DKV_IF_VERSION) &&
                !(request->condition && request->op == DKV_OP_INCREMENT) &&
                !(request->condition && request->op == DKV_OP_COMMAND) &&
                !(request->condition && request->op == DKV_OP_TRANSACTION) &&
                (!request->keeps_value || request->condition == DKV_IF_PRESENT) &&
                (!request->keeps_end || request->condition) &&
                (!request->appends || (request->condition && !request->keeps_value));
    if (fits) return DKV_OK;
    if (why) snprintf(why, DKV_DETAIL_MAX, "the condition does not fit the request");
    return DKV_ERR_INVALID;
}

static int check_commands(const dkv_request *request, char *why) {
    size_t len = request->commands.len + request->conditions.len;
    if (len > DKV_COMMANDS_BYTES_MAX && request->peer.weight != DKV_WEIGHT_HEAVY) {
        refuse(why, "the commands have", len, DKV_COMMANDS_BYTES_MAX, " bytes");
        size_t at = why ? strlen(why) : 0;
        if (why)
            snprintf(why + at, DKV_DETAIL_MAX - at, ": split them, and send fewer items at once");
        return DKV_ERR_INVALID;
    }
    int n = dkv_commands_check(request->commands);
    if (n > (int)DKV_COMMANDS_MAX && request->peer.weight != DKV_WEIGHT_HEAVY) {
        return refuse(why, "the request has", (uint64_t)n, DKV_COMMANDS_MAX, " commands");
    }
    if (n >= 0) return DKV_OK;
    if (why) snprintf(why, DKV_DETAIL_MAX, "a command is empty or malformed");
    return DKV_ERR_INVALID;
}

bool dkv_request_is_too_large(const dkv_request *request) {
    return request->op == DKV_OP_TRANSACTION && request->peer.weight != DKV_WEIGHT_HEAVY &&
           (request->commands.len + request->conditions.len > DKV_COMMANDS_BYTES_MAX ||
            dkv_commands_check(request->commands) > (int)DKV_COMMANDS_MAX);
}

static int check_transaction(const dkv_request *request, char *why) {
    size_t id_len = request->transaction_id.len;
    if (check_commands(request, why)) return DKV_ERR_INVALID;
    if (id_len > DKV_TRANSACTION_ID_MAX) {
        return refuse(why, "the id has", id_len, DKV_TRANSACTION_ID_MAX, " bytes");
    }
    if (dkv_conditions_check(request->conditions) >= 0 &&
        dkv_commands_check(request->peer.grant) >= 0) {
        return DKV_OK;
    }
    if (why) {
        snprintf(why, DKV_DETAIL_MAX,
                 "a condition is malformed: it needs a key of 1 to 16,384 bytes, and a value, a "
                 "hash of 32 bytes, a watch or `absent`");
    }
    return DKV_ERR_INVALID;
}

static int check_value(const dkv_request *request, char *why) {
    if (request->type > DKV_TYPE_LAST) {
        return refuse(why, "the number of the type is", request->type, DKV_TYPE_LAST, "");
    }
    if (request->type && !request->copies) {
        if (why) snprintf(why, DKV_DETAIL_MAX, "only a copy can have a type; use commands instead");
        return DKV_ERR_INVALID;
    }
    if (dkv_op_has_commands(request->op)) return check_commands(request, why);
    if (request->op == DKV_OP_TRANSACTION) return check_transaction(request, why);
    if (request->value.len <= DKV_VALUE_MAX) return DKV_OK;
    refuse(why, "the value has", request->value.len, DKV_VALUE_MAX, " bytes");
    size_t len = why ? strlen(why) : 0;
    if (why) snprintf(why + len, DKV_DETAIL_MAX - len, "; a Redis client can SET up to 64 MiB");
    return DKV_ERR_INVALID;
}

/* An import may bring receipts. They expire, so that none stays for ever. node/settings.c looks
 * closer at clients' requests for the cluster's keys. */
static bool may_use_reserved(const dkv_request *request) {
    if (dkv_is_cluster_key(request->database, request->key))
        return request->op == DKV_OP_GET || dkv_op_has_commands(request->op);
    return request->peer.is_step ||
           (request->copies && !request->type && request->expires_ms && request->key.len &&
            request->key.data[0] == DKV_RECEIPT_PREFIX[0]);
}

int dkv_request_check(const dkv_request *request, char *why) {
    if (!dkv_op_is_known(request->op)) {
        return refuse(why, "the operation number is", request->op, DKV_OP_LAST, "");
    }
    if (request->local.unknown.number) {
        if (why) {
            snprintf(why, DKV_DETAIL_MAX,
                     "this node does not know field %u of %s, and the write would lose it: "
                     "upgrade the node, or leave the field out",
                     (unsigned)request->local.unknown.number, request->local.unknown.message);
        }
        return DKV_ERR_INVALID;
    }
    if (request->level > DKV_LEVEL_ALL) {
        return refuse(why, "the level number is", request->level, DKV_LEVEL_ALL, "");
    }
    if (request->database >= DKV_DATABASES &&
        (request->database > DKV_DATABASE_RESERVED || !may_use_reserved(request))) {
        if (why) snprintf(why, DKV_DETAIL_MAX, DKV_NO_SUCH_DATABASE);
        return DKV_ERR_INVALID;
    }
    if (request->key.len == 0 && request->op != DKV_OP_TRANSACTION) {
        if (why) snprintf(why, DKV_DETAIL_MAX, "the key is empty; it must have 1 to 16,384 bytes");
        return DKV_ERR_INVALID;
    }
    if (request->key.len > DKV_KEY_MAX) {
        return refuse(why, "the key has", request->key.len, DKV_KEY_MAX, " bytes");
    }
    if (check_value(request, why)) return DKV_ERR_INVALID;
    assert(request->peer.weight != DKV_WEIGHT_HEAVY || request->op == DKV_OP_TRANSACTION);
    if (request->timeout_ms > DKV_TIMEOUT_MAX_MS) {
        return refuse(why, "the timeout is", request->timeout_ms, DKV_TIMEOUT_MAX_MS,
                      " milliseconds");
    }
    if (request->ttl_ms > DKV_TTL_MAX_MS) {
        return refuse(why, "the time to live is", request->ttl_ms, DKV_TTL_MAX_MS, " milliseconds");
    }
    /* A node may forward a write after it has set the end. */
    uint64_t in_doubt = dkv_end_in_doubt(dkv_end_ms(request->expires_ms), request->ttl_ms);
    if (request->expires_ms > DKV_EXPIRES_MAX_MS && request->expires_ms != in_doubt) {
        return refuse(why, "the end of the key is", request->expires_ms, DKV_EXPIRES_MAX_MS,
                      " milliseconds after 1970");
    }
    if (request->ttl_ms && !request->expires_ms && !dkv_version_is_none(request->version)) {
        if (why) {
            snprintf(why, DKV_DETAIL_MAX,
                     "a write with a chosen version needs expires_ms instead of ttl_ms");
        }
        return DKV_ERR_INVALID;
    }
    if (request->copies && (request->op != DKV_OP_PUT || request->level == DKV_LEVEL_ONE ||
                            dkv_version_is_none(request->version))) {
        if (why) {
            snprintf(why, DKV_DETAIL_MAX,
                     "a copy must be a put with a version, at level quorum or all");
        }
        return DKV_ERR_INVALID;
    }
    return check_condition(request, why);
}

size_t dkv_request_bytes(const dkv_request *request) {
    return request->key.len + request->value.len + request->conditions.len +
           request->transaction_id.len + request->peer.grant.len;
}

void dkv_request_move(dkv_request *request, uint8_t *room) {
    dkv_slice *all[] = {&request->key, &request->value, &request->conditions,
                        &request->transaction_id, &request->peer.grant};
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        if (all[i]->len) memcpy(room, all[i]->data, all[i]->len);
        all[i]->data = room;
        room += all[i]->len;
    }
}

dkv_level dkv_request_level(const dkv_request *request) {
    bool needs_majority = dkv_request_is_decided(request) ||
                          (request->op == DKV_OP_QUERY && !request->local.trusts_one);
    if (needs_majority && request->level <= DKV_LEVEL_ONE) return DKV_LEVEL_QUORUM;
    return dkv_op_level(request->op, request->level);
}

unsigned dkv_level_needs(dkv_level level, dkv_op op, unsigned n) {
    level = dkv_op_level(op, level);
    if (level == DKV_LEVEL_ONE) return 1;
    return level == DKV_LEVEL_QUORUM ? n / 2 + 1 : n;
}

bool dkv_reply_names_missing(const dkv_reply *reply) {
    return reply->outcome == DKV_OUTCOME_NOT_APPLIED && reply->err == DKV_ERR_UNAVAILABLE &&
           reply->missing.n > 0;
}
