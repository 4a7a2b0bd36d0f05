/* All types of values. A new one has a number in model/record.h, and a row here. */
#include "value/value.h"

#define NOUN(text) .noun = (text), .no_string = "the key holds a " text ", not a string"
#define ENCODING(most, small, large) .compact_max = (most), .compact = (small), .loose = (large)

const dkv_type_facts dkv_types[DKV_TYPE_LAST + 1] = {
    [DKV_TYPE_STRING] = {.name = "string", .noun = "string", .length = "strlen", .level = 1},
    [DKV_TYPE_HASH] = {.name = "hash",
                       NOUN("hash"),
                       .length = "hlen",
                       .in_parts = "use HSCAN, or name fewer fields",
                       .level = 2,
                       ENCODING(512, "listpack", "hashtable")},
    [DKV_TYPE_SET] = {.name = "set",
                      NOUN("set"),
                      .length = "scard",
                      .in_parts = "use SSCAN, or name fewer members",
                      .level = 2,
                      ENCODING(512, "listpack", "hashtable")},
    [DKV_TYPE_SORTED_SET] = {.name = "zset",
                             NOUN("sorted set"),
                             .length = "zcard",
                             .in_parts = "use ZSCAN or shorter ranges, or name fewer members",
                             .level = 2,
                             ENCODING(128, "listpack", "skiplist")},
    [DKV_TYPE_LIST] = {.name = "list",
                       NOUN("list"),
                       .length = "llen",
                       .in_parts =
                           "use LRANGE with shorter ranges, LPOS with MAXLEN, LTRIM or pops",
                       .level = 2,
                       ENCODING(0, "listpack", "quicklist")},
    [DKV_TYPE_STREAM] = {.name = "stream",
                         NOUN("stream"),
                         .length = "xlen",
                         .in_parts = "use a smaller COUNT, or name fewer entries",
                         .level = 3,
                         ENCODING(0, "stream", "stream")},
};

const char *dkv_type_name(dkv_type type) {
    type = dkv_type_plain(type);
    return (unsigned)type <= DKV_TYPE_LAST ? dkv_types[type].name : "unknown";
}
