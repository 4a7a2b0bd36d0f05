/* Error codes: one table gives each code its number, name and sentence.
 *
 * A function that can fail returns an `int`: 0 (DKV_OK) or one of the negative codes below. The
 * numbers travel on the wire and are never reused. Two other tables depend on this one:
 * csrc/net/rpc/status.c maps codes to gRPC statuses, csrc/py/errors.c maps them to Python
 * exceptions. */
#ifndef DKV_BASE_ERR_H
#define DKV_BASE_ERR_H

#include <stdbool.h>

#define DKV_OK 0

/* X(NAME, number, sentence) */
#define DKV_ERR_MAP(X)                                                              \
    X(NOT_FOUND, -1, "the key does not exist")                                      \
    X(INVALID, -2, "an argument is outside its allowed range")                      \
    X(UNAVAILABLE, -3, "not enough replicas can be reached")                        \
    X(DEADLINE, -4, "the deadline passed before the outcome was known")             \
    X(BUSY, -5, "a queue is full; try again later")                                 \
    X(NO_SPACE, -6, "the disk is full")                                             \
    X(PRECONDITION, -7, "the state of the node or the cluster does not allow this") \
    X(UNAUTHENTICATED, -8, "the caller is not authenticated")                       \
    X(PERMISSION, -9, "the caller is not allowed to do this")                       \
    X(DATA_LOSS, -10, "stored data is damaged or inconsistent")                     \
    X(NO_MEMORY, -11, "out of memory")                                              \
    X(IO, -12, "the operating system reported an input/output error")               \
    X(CANCELLED, -13, "the operation was cancelled")                                \
    X(CLOCK, -14, "clocks differ by more than the allowed drift")                   \
    X(PROTOCOL, -15, "a message or a file does not follow its format")              \
    X(EPOCH, -16, "the two nodes have different cluster maps")                      \
    X(LOCKED, -17, "another process uses the data directory")                       \
    X(INTERNAL, -18, "internal error: please report this as a bug in dkv")          \
    X(CONDITION, -19, "the condition of the write does not hold")                   \
    X(WRONGTYPE, -20, "the value of the key has another type")

typedef enum dkv_err {
#define DKV_ERR_ENUM(name, number, sentence) DKV_ERR_##name = (number),
    DKV_ERR_MAP(DKV_ERR_ENUM)
#undef DKV_ERR_ENUM
} dkv_err;

/* The code's name without its prefix ("NOT_FOUND"), "OK" for 0, "?" for an unknown number. */
const char *dkv_err_name(int err);

/* The code's sentence from the table above. */
const char *dkv_err_sentence(int err);

/* Whether a store answers with this error if its disk or its index is full. */
static inline bool dkv_err_is_full(int err) {
    return err == DKV_ERR_NO_SPACE || err == DKV_ERR_NO_MEMORY;
}

#endif
