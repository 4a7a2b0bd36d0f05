#include "value/pages.h"

#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"

typedef struct page {
    uint64_t request; /* that has read it last, or made it */
    uint64_t era;     /* in which it was made */
    size_t len;
    const uint8_t *borrowed; /* only with a planted bug */
    bool is_new;
    bool is_adopted; /* so it outlasts a run, although it is new */
    uint8_t bytes[];
} page;

/* Its address stands in the map for a page that is wanted. */
static char wanted_mark;

static size_t memory_of(uint64_t len) {
    return (size_t)len + DKV_PAGE_OVERHEAD;
}

static page *present(const dkv_pages *pages, uint64_t id) {
    void *found = dkv_map_get(&pages->by_id, id);
    return found == &wanted_mark ? NULL : found;
}

static page *insert(dkv_pages *pages, uint64_t id, size_t len) {
    page *p = malloc(sizeof *p + len);
    if (!p || dkv_map_set(&pages->by_id, id, p)) {
        free(p);
        return NULL;
    }
    *p = (page){.request = UINT64_MAX, .len = len};
    pages->bytes += memory_of(len);
    return p;
}

static void remove_new(dkv_pages *pages, uint64_t id) {
    page *p = present(pages, id);
    if (!p || !p->is_new) return;
    p->is_new = false;
    if (p->is_adopted) return;
    pages->bytes -= memory_of(p->len);
    if (p->request == pages->request) pages->made_bytes -= memory_of(p->len);
    free(dkv_map_remove(&pages->by_id, id));
}

static void remove_all(dkv_pages *pages, const dkv_buf *ids, size_t from) {
    for (size_t at = from; at < ids->len; at += 8) remove_new(pages, dkv_le64(ids->data + at));
}

static int append_id(dkv_buf *ids, uint64_t id) {
    uint8_t bytes[8];
    dkv_put_le64(bytes, id);
    return dkv_buf_append(ids, (dkv_slice){bytes, sizeof bytes});
}

/* ---- for the caller of commands ---- */

void dkv_pages_free(dkv_pages *pages) {
    if (!pages->by_id.slots && !pages->made.data && !pages->wanted.data) return;
    assert(pages->by_id.slots || !pages->by_id.cap);
    for (size_t i = 0; i < pages->by_id.cap; i++) {
        if (pages->by_id.slots[i].value != &wanted_mark) free(pages->by_id.slots[i].value);
    }
    dkv_map_free(&pages->by_id);
    dkv_buf_free(&pages->wanted);
    dkv_buf_free(&pages->made);
    dkv_buf_free(&pages->replaced);
    *pages = (dkv_pages){pages->find, pages->user, pages->next_id, .leaf_bytes = pages->leaf_bytes};
}

void dkv_pages_begin_run(dkv_pages *pages) {
    size_t n;
    const dkv_wanted_page *wanted = dkv_pages_wanted(pages, &n);
    for (size_t i = 0; i < n; i++) {
        if (!present(pages, wanted[i].id)) dkv_map_remove(&pages->by_id, wanted[i].id);
    }
    pages->ahead += pages->lacks_by_place;
    pages->wanted.len = pages->wanted_bytes = pages->repeats = pages->lacks = 0;
    pages->lacks_by_place = false;
    dkv_pages_begin_request(pages);
}

void dkv_pages_begin_request(dkv_pages *pages) {
    pages->request++;
    pages->read_bytes = pages->made_bytes = 0;
    dkv_pages_keep(pages);
}

void dkv_pages_keep(dkv_pages *pages) {
    pages->era++;
}

dkv_wanted_page *dkv_pages_wanted(const dkv_pages *pages, size_t *n) {
    *n = pages->wanted.len / sizeof(dkv_wanted_page);
    return (dkv_wanted_page *)pages->wanted.data;
}

int dkv_pages_add(dkv_pages *pages, dkv_tree_page added) {
    if (present(pages, added.id)) return DKV_OK;
    page *p = insert(pages, added.id, added.bytes.len);
    if (p && p->len) memcpy(p->bytes, added.bytes.data, p->len);
    return p ? DKV_OK : DKV_ERR_NO_MEMORY;
}

typedef struct listing {
    const dkv_pages *pages;
    dkv_buf *out;
} listing;

static int list_page(void *user, const dkv_child *child) {
    const listing *l = user;
    const page *p = present(l->pages, child->id);
    if (!p || !p->is_new) return DKV_OK; /* a stored page names no new one */
    dkv_tree_page listed = {child->id, {p->bytes, p->len}};
    int err = dkv_children_visit(child->height, listed.bytes, list_page, user);
    return err ? err : dkv_buf_append(l->out, (dkv_slice){(uint8_t *)&listed, sizeof listed});
}

int dkv_pages_list_new(const dkv_pages *pages, uint32_t type, dkv_slice value, dkv_buf *out) {
    listing l = {pages, out};
    for (size_t at = 0; DKV_PLANTED(STORE_ALL_PAGES) && at < pages->made.len; at += 8)
        list_page(&l, &(dkv_child){.id = dkv_le64(pages->made.data + at)});
    if (!pages->made.len || DKV_PLANTED(STORE_ALL_PAGES)) return DKV_OK;
    return dkv_roots_visit(type, value, list_page, &l);
}

static int is_new(void *user, const dkv_child *child) {
    const page *p = present(((const listing *)user)->pages, child->id);
    return p && p->is_new;
}

bool dkv_pages_has_new(const dkv_pages *pages, uint32_t type, dkv_slice value) {
    return pages->made.len && dkv_roots_visit(type, value, is_new, &(listing){.pages = pages}) > 0;
}

dkv_slice dkv_pages_find_new(const dkv_pages *pages, uint64_t id) {
    const page *p = present(pages, id);
    return p && p->is_new ? (dkv_slice){p->bytes, p->len} : (dkv_slice){0};
}

int dkv_pages_adopt(dkv_pages *pages, uint64_t token, uint64_t id) {
    int err = dkv_pages_get(pages, (dkv_wanted_page){token, id, 0}, false, &(dkv_slice){0});
    if (err) return err == DKV_ERR_NO_MEMORY ? err : DKV_OK;
    if (append_id(&pages->made, id)) return DKV_ERR_NO_MEMORY;
    page *p = present(pages, id);
    p->is_new = p->is_adopted = true;
    pages->command_at = pages->made.len;
    return DKV_OK;
}

void dkv_pages_drop_new(dkv_pages *pages) {
    remove_all(pages, &pages->made, 0);
    pages->made.len = pages->command_at = 0;
}

/* ---- for sequences ---- */

int dkv_pages_get(dkv_pages *pages, dkv_wanted_page wanted, bool is_needed, dkv_slice *out) {
    void *found = dkv_map_get(&pages->by_id, wanted.id);
    if (!found && pages->find) {
        dkv_slice bytes = pages->find(pages->user, wanted.token, wanted.id);
        if (bytes.len && dkv_pages_add(pages, (dkv_tree_page){wanted.id, bytes}))
            return DKV_ERR_NO_MEMORY;
        found = dkv_map_get(&pages->by_id, wanted.id);
        if (DKV_PLANTED(BORROW_ACROSS_SLICE) && found && pages->borrows)
            ((page *)found)->borrowed = bytes.data;
    }
    if (found == &wanted_mark) {
        pages->lacks++;
        pages->repeats += is_needed;
        return DKV_ERR_BUSY;
    }
    if (!found) {
        if (dkv_buf_reserve(&pages->wanted, sizeof wanted) ||
            dkv_map_set(&pages->by_id, wanted.id, &wanted_mark)) {
            return DKV_ERR_NO_MEMORY;
        }
        dkv_buf_append(&pages->wanted, (dkv_slice){(const uint8_t *)&wanted, sizeof wanted});
        pages->lacks++;
        pages->repeats = 0;
        pages->wanted_bytes += memory_of(wanted.bytes);
        if (is_needed) pages->read_bytes += memory_of(wanted.bytes);
        return DKV_ERR_NOT_FOUND;
    }
    page *p = found;
    if (is_needed && !p->is_new && p->request != pages->request) {
        p->request = pages->request;
        pages->read_bytes += memory_of(p->len);
    }
    *out = (dkv_slice){p->bytes, p->len};
    if (DKV_PLANTED(BORROW_ACROSS_SLICE) && p->borrowed) out->data = p->borrowed;
    return DKV_OK;
}

uint64_t dkv_pages_take_ids(dkv_pages *pages, uint32_t n) {
    for (uint32_t n_free = 0; n_free < n;) {
        uint64_t id = (*pages->next_id)++;
        n_free = !id || id == UINT64_MAX || dkv_map_get(&pages->by_id, id) ? 0 : n_free + 1;
    }
    return *pages->next_id - n;
}

uint8_t *dkv_pages_make(dkv_pages *pages, size_t len, uint64_t id) {
    page *p = append_id(&pages->made, id) ? NULL : insert(pages, id, len);
    if (!p) return NULL;
    *p = (page){.request = pages->request, .era = pages->era, .len = len, .is_new = true};
    pages->made_bytes += memory_of(len);
    return p->bytes;
}

void dkv_pages_replace(dkv_pages *pages, uint64_t id) {
    const page *p = present(pages, id);
    if (p && p->is_new && p->era == pages->era) append_id(&pages->replaced, id); /* or it stays */
}

void dkv_pages_end_command(dkv_pages *pages, bool has_changed, bool has_failed) {
    if (!has_changed) {
        remove_all(pages, &pages->made, pages->command_at);
        pages->made.len = pages->command_at;
    } else if (!has_failed) {
        remove_all(pages, &pages->replaced, 0);
    }
    pages->replaced.len = 0;
    pages->command_at = pages->made.len;
}
