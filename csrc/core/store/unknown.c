#include "store/unknown.h"

#include <inttypes.h>
#include <stdio.h>

/* The words before and after dkv_unknown.found. Without the latter, the number is left out. */
static const struct {
    const char *before, *after;
} words[] = {
    [DKV_UNKNOWN_NOTHING] = {"has a format", NULL},
    [DKV_UNKNOWN_META_VERSION] = {"has format version ", ""},
    [DKV_UNKNOWN_META_FIELD] = {"has a field with a value", NULL},
    [DKV_UNKNOWN_FACTS] = {"has the cluster map and the state of the node in a format", NULL},
    [DKV_UNKNOWN_SEGMENT_VERSION] = {"has format version ", ""},
    [DKV_UNKNOWN_SEGMENT_SIZE] = {"has ", " bytes, a size"},
    [DKV_UNKNOWN_RECORD_KIND] = {"has a record of kind ", ""},
    [DKV_UNKNOWN_RECORD_FLAGS] = {"has a record with the flags ", ""},
    [DKV_UNKNOWN_KEY_SIZE] = {"has a record with a key of ", " bytes, a size"},
    [DKV_UNKNOWN_VALUE_SIZE] = {"has a record with a value of ", " bytes, a size"},
    [DKV_UNKNOWN_DATABASE] = {"has a record in database ", ", a number"},
};

void dkv_unknown_describe(const dkv_unknown *unknown, char *to, size_t size) {
    char file[24] = "meta", place[32] = "", found[48] = "";
    const char *after = words[unknown->kind].after;
    if (unknown->number) snprintf(file, sizeof file, "%08" PRIu32 ".seg", unknown->number);
    if (unknown->offset) snprintf(place, sizeof place, " (at offset %" PRIu32 ")", unknown->offset);
    if (after) snprintf(found, sizeof found, "%" PRIu64 "%s", unknown->found, after);
    snprintf(to, size,
             "%s: %s%s that this version of dkv does not know%s: start the version that wrote it, "
             "or a later one",
             file, words[unknown->kind].before, found, place);
}
