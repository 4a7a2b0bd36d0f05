#include <stdlib.h>

#include "base/err.h"
#include "wire/frame.h"
#include "wire/parts.h"
#include "wire/wire.h"

typedef struct packed_record {
    Dkv__V1__ListedKey key;
    Dkv__V1__Version version;
} packed_record;

int dkv_wire_put_page(dkv_buf *out, const dkv_page *page) {
    Dkv__V1__ListKeysReply reply;
    dkv__v1__list_keys_reply__init(&reply);
    reply.token = page->next.token;
    reply.tag = page->next.tag;
    reply.last = page->is_last;
    reply.gaps = (uint64_t *)page->gaps;
    reply.n_gaps = 2 * page->n_gaps;
    reply.snapshot = dkv_wire_fill_bytes(page->snapshot);
    packed_record *packed = calloc(page->n + 1, sizeof *packed);
    reply.keys = calloc(page->n + 1, sizeof *reply.keys);
    int err = packed && reply.keys ? DKV_OK : DKV_ERR_NO_MEMORY;
    for (size_t i = 0; !err && i < page->n; i++) {
        Dkv__V1__ListedKey *key = &packed[i].key;
        dkv__v1__listed_key__init(key);
        key->key = dkv_wire_fill_bytes(page->records[i].key);
        key->value = dkv_wire_fill_bytes(page->records[i].value);
        key->version = dkv_wire_fill_version(page->records[i].version, &packed[i].version);
        key->expires_ms = page->records[i].expires_ms;
        key->type = (Dkv__V1__Type)page->records[i].type;
        if (page->sizes) {
            key->size = page->sizes[i].bytes;
            key->items = page->sizes[i].items;
            key->ttl_ms = page->sizes[i].ttl_ms;
        }
        if (page->dumps) key->dump = dkv_wire_fill_bytes(page->dumps[i]);
        reply.keys[reply.n_keys++] = key;
    }
    if (!err) err = dkv_wire_append(out, &reply.base);
    free(reply.keys);
    free(packed);
    return err;
}
