/* KEYS and SCAN in a script.
 *
 * A script is a pure function of its arguments and of some values, so it cannot list keys. Instead,
 * it stops without a change, and answers DKV_NEEDS_LISTING, a NUL and a *search*. The session lists
 * these keys (redis/requests/listing.c), and sends the script again with one more argument:
 * DKV_LISTINGS, and then a list of commands (model/commands.h). Each of them is a search, an error
 * or "", and the keys in the order of their tokens.
 *
 * A transaction that does more than run this script must have no effect either. So it fails whole,
 * and the detail of its error names the script and the search. Below feature level 5, the answer
 * counts as a limit there, and the session lists nothing.
 *
 * The search of KEYS is just its pattern. That of SCAN needs feature level 5. It is a mark, the
 * three numbers of dkv_key_search in decimal, each followed by a space, and the pattern.
 *
 * A client could send such an argument itself, but would only get its own keys back. */
#ifndef DKV_VALUE_LISTINGS_H
#define DKV_VALUE_LISTINGS_H

#include "model/commands.h"
#include "model/request.h"

/* Nodes of earlier releases look for these words, so they never change. */
#define DKV_NEEDS_LISTING \
    "ERR a script can call KEYS only through the Redis port, and not in a MULTI; the pattern is"
#define DKV_LISTINGS "\xff\xfe listings for KEYS"

/* A cursor is the top 46 bits of a token, so that it survives Lua's 14-digit format of numbers. */
#define DKV_CURSOR_SHIFT 18

typedef struct dkv_key_search {
    dkv_slice pattern; /* borrows */
    uint64_t cursor;   /* at which the listing begins */
    uint64_t most;     /* it ends after so many keys; 0: at the end of the ring */
    uint64_t type;     /* 1 + the dkv_type of the keys; 0: any */
} dkv_key_search;

/* Appends the encoded search. NO_MEMORY. */
int dkv_key_search_write(const dkv_key_search *search, dkv_buf *to);

/* Accepts any bytes. */
dkv_key_search dkv_key_search_read(dkv_slice bytes);

/* Writes the detail of a transaction whose command at `place` needs this encoded search. If the
 * pattern is too long for that, the detail asks for all keys with its beginning. */
void dkv_listing_detail_write(uint32_t place, dkv_slice search, char detail[DKV_DETAIL_MAX]);

/* Returns false for any other detail. *search borrows from `room`. */
bool dkv_listing_detail_read(dkv_slice detail, uint32_t *place, dkv_slice *search,
                             uint8_t room[DKV_DETAIL_MAX]);

/* Finds the first of these valid answers that is DKV_NEEDS_LISTING. */
bool dkv_listing_find_need(dkv_slice answers, uint32_t *place, dkv_slice *search);

/* Whether the bytes begin with the text and a NUL. If so, sets *rest to what follows. */
static inline bool dkv_is_marked(dkv_slice bytes, const char *text, dkv_slice *rest) {
    size_t len = strlen(text) + 1;
    if (bytes.len < len || memcmp(bytes.data, text, len) != 0) return false;
    *rest = (dkv_slice){bytes.data + len, bytes.len - len};
    return true;
}

/* Appends the text and a NUL. NO_MEMORY. */
static inline int dkv_mark(dkv_buf *to, const char *text) {
    return dkv_buf_append(to, (dkv_slice){(const uint8_t *)text, strlen(text) + 1});
}

#endif
