/* The answer to a request for a list of keys. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "sim/state.h"
#include "wire/wire.h"

void dkv_sim_page_free(dkv_sim_page *page) {
    free(page->keys);
    free(page->gaps);
    dkv_buf_free(&page->text);
    dkv_buf_free(&page->encoded);
    *page = (dkv_sim_page){0};
}

static int copy_keys(dkv_sim_page *out, const dkv_page *from) {
    size_t len = 0;
    for (size_t i = 0; i < from->n; i++) len += from->records[i].key.len;
    out->keys = calloc(from->n + 1, sizeof *out->keys);
    if (!out->keys || dkv_buf_reserve(&out->text, len)) return DKV_ERR_NO_MEMORY;
    for (; out->n < from->n; out->n++) { /* the text does not move any more */
        dkv_slice key = from->records[out->n].key;
        out->keys[out->n] = (dkv_slice){out->text.data + out->text.len, key.len};
        dkv_buf_append(&out->text, key);
    }
    return DKV_OK;
}

static int copy_gaps(dkv_sim_page *out, const dkv_page *from) {
    if (!from->n_gaps) return DKV_OK;
    out->gaps = calloc(from->n_gaps, 2 * sizeof *out->gaps);
    if (!out->gaps) return DKV_ERR_NO_MEMORY;
    memcpy(out->gaps, from->gaps, from->n_gaps * 2 * sizeof *out->gaps);
    out->n_gaps = from->n_gaps;
    return DKV_OK;
}

void dkv_sim_page_answered(dkv_world *world, const dkv_reply *reply) {
    dkv_sim_page *page = world->page;
    if (!page) return; /* nobody waits for it any more */
    page->err = reply->err;
    if (!reply->err) {
        page->err = copy_keys(page, reply->page);
        if (!page->err) page->err = copy_gaps(page, reply->page);
        if (!page->err) page->err = dkv_wire_put_page(&page->encoded, reply->page);
        page->next = reply->page->next;
        page->is_last = reply->page->is_last;
    }
    world->page = NULL;
}
