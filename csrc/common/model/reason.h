/* Why a request has failed, where its error code does not tell a program what to do. The numbers
 * and the names are those of Reason in proto/dkv.proto. */
#ifndef DKV_MODEL_REASON_H
#define DKV_MODEL_REASON_H

#include <stddef.h>

typedef enum dkv_reason {
    DKV_REASON_NONE = 0,
    DKV_REASON_NEEDS_TRANSACTION = 1, /* INVALID: a command for one key touches another one */
    DKV_REASON_TOO_MUCH_WORK = 2,     /* INVALID: the commands for one key take too long */
    DKV_REASON_FEATURE_LEVEL = 3,     /* PRECONDITION; UNAVAILABLE while a new cluster meets */
    /* Only for light and heavy requests (model/weight.h), so no client gets these: */
    DKV_REASON_TOO_LARGE = 4, /* INVALID */
    DKV_REASON_HELD = 5,      /* BUSY */
    /* Only between nodes, see replica/sources.h: */
    DKV_REASON_LACKS_SCRIPT = 6, /* BUSY */
} dkv_reason;

#define DKV_REASON_LAST DKV_REASON_LACKS_SCRIPT

/* NULL for DKV_REASON_NONE. */
static inline const char *dkv_reason_name(dkv_reason reason) {
    static const char *const names[DKV_REASON_LAST + 1] = {
        NULL,   "NEEDS_TRANSACTION", "TOO_MUCH_WORK", "FEATURE_LEVEL", "TOO_LARGE",
        "HELD", "LACKS_SCRIPT"};
    return names[reason];
}

/* Release 0.2.0 has no reasons, and its nodes and clients look for these words in the detail. So
 * the words never change. Today only wire/reason.c reads them. */
#define DKV_NEEDS_TRANSACTION \
    "a command touches a second key, which needs a transaction; nothing was changed"
#define DKV_TOO_MUCH_WORK                                                                  \
    "the commands would keep the node busy for too long; nothing was changed; send fewer " \
    "at once, or use a pipeline without MULTI"
#define DKV_NEEDS_LEVEL "this request needs feature level " /* the beginning of the detail */
#define DKV_DATABASES_NEED_LEVEL "databases other than 0 need feature level " /* of a listing's */

#define DKV_TOO_LARGE "the request is too large to run in one piece; nothing was changed"
#define DKV_HELD_TEXT "a large request has locked the key; nothing was changed"

/* What an operator can do about a full index or disk, for errors and the log. */
#define DKV_CURE_INDEX "raise limits.index_memory, add nodes, or delete keys"
#define DKV_CURE_DISK "delete keys, free space on the disk, or add nodes"

#endif
