#include "script/crowds.h"

#include "base/hash.h"
#include "script/layout.h"

#define SAMPLED_MIN 32u /* bytes; of a shorter string, Lua hashes all */
#define CROWD_MIN 16u   /* strings in a chain */
#define INDEXED 0x80u   /* a bit of `marked` that Lua does not use */

/* A TString. Its bytes follow. */
typedef union string {
    LUAI_USER_ALIGNMENT_T alignment;
    struct {
        union string *next;
        uint8_t type, marked, reserved;
        unsigned hash;
        size_t len;
    };
} string;

/* The beginning of a global_State. */
typedef struct table {
    string **chains;
    uint32_t n_strings;
    int n_chains; /* a power of two */
} table;

static dkv_slice bytes_of(const string *s) {
    return (dkv_slice){(const uint8_t *)(s + 1), s->len};
}

/* Where Lua looks for these bytes. */
static string **chain_of(const table *strings, dkv_slice bytes) {
    unsigned hash = (unsigned)bytes.len;
    size_t step = bytes.len / SAMPLED_MIN + 1;
    for (size_t end = bytes.len; end >= step; end -= step) {
        hash ^= (hash << 5) + (hash >> 2) + bytes.data[end - 1];
    }
    return &strings->chains[hash & (unsigned)(strings->n_chains - 1)];
}

static bool is_crowded(const string *chain) {
    unsigned n = 0;
    while (chain && ++n < CROWD_MIN) chain = chain->next;
    return chain;
}

/* New strings come first in their chain, so the others are in the index. Returns false if there is
 * no memory. */
static bool index_chain(dkv_crowds *crowds, string *chain, bool is_in_order) {
    for (string *s = chain; s && !(is_in_order && s->marked & INDEXED); s = s->next) {
        if (s->marked & INDEXED) continue;
        if (s->len >= SAMPLED_MIN &&
            dkv_map_set(&crowds->by_hash, dkv_checksum(bytes_of(s), 0), s)) {
            return false;
        }
        s->marked |= INDEXED;
    }
    return true;
}

/* When Lua's table grows, the order within its chains changes. */
static bool catch_up(dkv_crowds *crowds, const table *strings, string *chain) {
    bool is_whole = true;
    if (crowds->n_chains == strings->n_chains) {
        is_whole = index_chain(crowds, chain, true);
    } else {
        for (int i = 0; i < strings->n_chains && is_whole; i++) {
            is_whole = index_chain(crowds, strings->chains[i], false);
        }
    }
    crowds->n_chains = is_whole ? strings->n_chains : 0;
    return is_whole;
}

void dkv_crowds_push(dkv_crowds *crowds, lua_State *lua, dkv_slice bytes) {
    table *strings = ((dkv_lua_state *)(void *)lua)->global;
    string **chain = bytes.len >= SAMPLED_MIN ? chain_of(strings, bytes) : NULL;
    bool is_indexed = chain && is_crowded(*chain) && catch_up(crowds, strings, *chain);
    string *equal = is_indexed ? dkv_map_get(&crowds->by_hash, dkv_checksum(bytes, 0)) : NULL;
    if (!is_indexed || (equal && !dkv_slice_eq(bytes_of(equal), bytes))) {
        lua_pushlstring(lua, bytes.len ? (const char *)bytes.data : "", bytes.len);
        return;
    }
    string *others = *chain;
    uint32_t n_others = strings->n_strings;
    *chain = equal;
    strings->n_strings = 0; /* so the table does not grow meanwhile */
    lua_pushlstring(lua, (const char *)bytes.data, bytes.len);
    strings->n_strings += n_others;
    if (*chain == equal) { /* also if this Lua has another hash, and has used another chain */
        *chain = others;
    } else {
        (*chain)->next = others;
    }
}

void dkv_crowds_clear(dkv_crowds *crowds) {
    dkv_map_free(&crowds->by_hash);
    crowds->n_chains = 0;
}
