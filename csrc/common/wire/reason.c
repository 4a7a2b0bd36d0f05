/* The reason of an error. Earlier releases send none, so it follows from their sentence. No other
 * file reads the detail of a reply. */
#include "base/err.h"
#include "wire/parts.h"
#include "wire/wire.h"

static const struct {
    const char *start; /* of the detail */
    int err;
    dkv_reason reason;
} sentences[] = {
    {DKV_NEEDS_TRANSACTION, DKV_ERR_INVALID, DKV_REASON_NEEDS_TRANSACTION},
    {DKV_TOO_MUCH_WORK, DKV_ERR_INVALID, DKV_REASON_TOO_MUCH_WORK},
    {DKV_NEEDS_LEVEL, DKV_ERR_PRECONDITION, DKV_REASON_FEATURE_LEVEL},
    {DKV_NEEDS_LEVEL, DKV_ERR_UNAVAILABLE, DKV_REASON_FEATURE_LEVEL},
    {DKV_DATABASES_NEED_LEVEL, DKV_ERR_PRECONDITION, DKV_REASON_FEATURE_LEVEL},
    /* Release 0.1.0 about a request that it does not know. */
    {"the operation number is 0; at most 4", DKV_ERR_INVALID, DKV_REASON_FEATURE_LEVEL},
};

dkv_reason dkv_wire_read_reason(uint32_t number, int err, const char *detail) {
    if (number) return number <= DKV_REASON_LAST ? (dkv_reason)number : DKV_REASON_NONE;
    for (size_t i = 0; i < sizeof sentences / sizeof *sentences; i++) {
        const char *start = sentences[i].start;
        if (err == sentences[i].err && !strncmp(detail, start, strlen(start)))
            return sentences[i].reason;
    }
    return DKV_REASON_NONE;
}

dkv_reason dkv_wire_get_reason(int err, const char *detail, dkv_slice trailer) {
    Dkv__V1__Error *error =
        trailer.len ? dkv__v1__error__unpack(NULL, trailer.len, trailer.data) : NULL;
    uint32_t number = error ? (uint32_t)error->reason : 0;
    if (error) dkv__v1__error__free_unpacked(error, NULL);
    return dkv_wire_read_reason(number, err, detail);
}
