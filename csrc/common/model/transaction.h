/* Requests with DKV_OP_TRANSACTION: commands on several keys, all or nothing.
 *
 * Any node takes such a request. If all `conditions` hold, the `commands` run as between MULTI and
 * EXEC (value/keyspace.h), beginning in `database`. Scripts may touch keys that they do not name.
 * The reply has one answer for each command and the outcome APPLIED, also if the commands only
 * read. Transactions are strictly serializable, together with all requests at QUORUM or ALL.
 *
 * Other fields of dkv_request:
 *
 *     key              does not matter
 *     transaction_id   optional. A transaction with commands leaves a *receipt* for ttl_ms (0:
 *                      DKV_RECEIPT_DEFAULT_MS). During that time, one with the same id, database
 *                      and user does nothing, whatever its conditions are. Its reply has the first
 *                      answers and `is_repeated`. One without commands only asks for the receipt
 *     conflicts        how often the client has got CONDITION for this piece of work. Of the
 *                      transactions that wait for the same keys, those with more go first
 *     is_strict        if a command fails, nothing changes. The error is WRONGTYPE or INVALID, with
 *                      the command's error as its detail. Otherwise that is one of the answers
 *     wants_previous   `answers` of a CONDITION has an item for each condition: BYTES, the key's
 *                      value; NIL, it is absent; NIL_ARRAY, it is a collection or too long to tell.
 *                      These values have existed together, at a moment during the request
 *     level            QUORUM or ALL, and awaits_all: as for DKV_OP_COMMAND
 *
 * Errors; nothing has changed, unless the outcome is UNKNOWN:
 *
 *     CONDITION        a condition does not hold
 *     INVALID          with `is_too_large`: the transaction is beyond the limits below, or those of
 *                      a request with commands. Its commands may succeed one by one. Up to 0.5.0,
 *                      DEADLINE and BUSY could have this flag too; it means nothing there
 *     PERMISSION       also if a script touches a key that the user may not use
 *     PRECONDITION     the feature level is below 2, see value/request.h
 *
 * After UNKNOWN, a transaction may be sent again if it has an id or only reads. dkv's client does
 * so. If the repetition gets CONDITION, the outcome stays unknown until the id has a receipt. So
 * the caller goes on with the same id.
 *
 * A list of conditions is one after the other, with little-endian integers:
 *
 *     dkv_expect 1, database 1, length of the key 4, length of the operand 4, key, operand
 *
 * A grant is a list of commands (model/commands.h): the user's name and databases (2 bytes), and
 * then "r" or "w" with a prefix. */
#ifndef DKV_MODEL_TRANSACTION_H
#define DKV_MODEL_TRANSACTION_H

#include "model/features.h"
#include "model/request.h"
#include "model/user.h"

#define DKV_TRANSACTION_KEYS_MAX 10000u /* different ones, in conditions, commands and scripts */
#define DKV_TRANSACTION_NAMES_MAX DKV_VALUE_MAX /* bytes of these keys */
#define DKV_TRANSACTION_ID_MAX 256u             /* bytes */
/* Of the new values, and of the answers if there is an id. Commands and conditions together may
 * have DKV_COMMANDS_BYTES_MAX. */
#define DKV_TRANSACTION_BYTES_MAX (16 * DKV_VALUE_MAX)
/* The limits of keys and new values below feature level 3. */
#define DKV_TRANSACTION_KEYS_FORMER 100u
#define DKV_TRANSACTION_BYTES_FORMER (DKV_VALUE_MAX / 2 * 3)
#define DKV_TRANSACTION_READ_MAX (16 * DKV_VALUE_MAX) /* of the values that its keys have */
#define DKV_PREVIOUS_BYTES_MAX 65536u                 /* of the values in a CONDITION */
#define DKV_RECEIPT_DEFAULT_MS 86400000u
#define DKV_RECEIPT_PREFIX "r" /* of their keys in the reserved database */

static inline size_t dkv_transaction_keys_max(unsigned feature_level) {
    return dkv_has(feature_level, DKV_FEATURE_MANY_KEYS) ? DKV_TRANSACTION_KEYS_MAX
                                                         : DKV_TRANSACTION_KEYS_FORMER;
}

typedef enum dkv_expect {
    DKV_EXPECT_ABSENT = 1,
    DKV_EXPECT_VALUE = 2,  /* a string with these bytes */
    DKV_EXPECT_SHA256 = 3, /* a string with this hash, of 32 bytes */
    DKV_EXPECT_WATCH = 4,  /* the key has not changed since a query */
} dkv_expect;

/* One condition. The slices borrow. */
typedef struct dkv_expectation {
    dkv_expect kind;
    uint8_t database;
    dkv_slice key;
    dkv_slice bytes; /* VALUE, SHA256 */
    dkv_watch watch; /* WATCH */
} dkv_expectation;

/* Appends a condition to a list. NO_MEMORY leaves the list unchanged. */
int dkv_conditions_add(dkv_buf *list, const dkv_expectation *condition);

/* The number of conditions, or PROTOCOL if the bytes are no list, or a key is beyond its limits. */
int dkv_conditions_check(dkv_slice list);

/* Takes the first condition from a valid list that is not empty. */
dkv_expectation dkv_conditions_next(dkv_slice *list);

/* Whether a valid condition holds for a string with these bytes. Never true for a watch. */
bool dkv_expectation_fits(const dkv_expectation *condition, dkv_slice bytes);

/* ---- grants: what the coordinator must know of the user. An empty one allows everything ---- */

/* NO_MEMORY. */
int dkv_grant_write(dkv_buf *grant, const dkv_user *user);

/* These two accept any list of commands. */
dkv_slice dkv_grant_user(dkv_slice grant);
bool dkv_grant_allows(dkv_slice grant, uint8_t database, dkv_slice key, bool writes);

#endif
