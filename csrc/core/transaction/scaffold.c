#include "transaction/scaffold.h"

#include "base/err.h"
#include "base/plant.h"
#include "model/page_list.h"

typedef struct division {
    dkv_parts *parts;
    dkv_buf list;  /* of the current part */
    dkv_buf loose; /* dkv_child: the pages so far whose parents have not come yet */
} division;

/* Adds a child to an inner page, and to the counts of its `parent`. */
static int add_child(dkv_buf *page, dkv_child child, dkv_child *parent) {
    uint8_t height = (uint8_t)(child.height + 1);
    child.separator = (dkv_slice){0};
    if (dkv_buf_reserve(page, 1 + dkv_child_len(&child))) return DKV_ERR_NO_MEMORY;
    if (!page->len) page->data[page->len++] = height;
    page->len = (size_t)(dkv_child_write(page->data + page->len, &child) - page->data);
    parent->n += child.n;
    parent->bytes += child.bytes;
    return DKV_OK;
}

/* A child is one lower than its parent. So there is one inner page for each height, with the loose
 * pages below it, and the inner page before it. The last one is the top. */
static int build_top(division *d, dkv_buf *top) {
    const dkv_child *loose = (const dkv_child *)(const void *)d->loose.data;
    size_t left = d->loose.len / sizeof *loose, n = left;
    dkv_child below = {0};
    int err = DKV_OK;
    for (uint8_t height = 0; left && !err; height++) {
        dkv_child made = {.height = (uint8_t)(height + 1)};
        if (top->len) {
            do below.id = (*d->parts->pages->next_id)++;
            while (!below.id);
            err = dkv_page_list_add(&d->list, (dkv_tree_page){below.id, dkv_buf_slice(top)});
            top->len = 0;
            if (!err && !DKV_PLANTED(DROP_LOOSE_PAGES)) err = add_child(top, below, &made);
        }
        for (size_t i = 0; i < n && !err; i++) {
            if (loose[i].height != height) continue;
            err = add_child(top, loose[i], &made);
            left--;
        }
        below = made;
    }
    return err;
}

static int end_part(division *d) {
    dkv_buf top = {0}, root = {0};
    int err = build_top(d, &top);
    dkv_root scaffold = {.parts_n = 1, .parts[0].top = dkv_buf_slice(&top)};
    if (!err) err = dkv_root_write(&root, &scaffold);
    if (!err) err = d->parts->take(d->parts, dkv_buf_slice(&root), dkv_buf_slice(&d->list));
    d->list.len = 0;
    dkv_buf_free(&top);
    dkv_buf_free(&root);
    return err;
}

/* Children come before their parents. */
static int add_page(void *user, const dkv_child *child) {
    division *d = user;
    dkv_tree_page page = {child->id, dkv_pages_find_new(d->parts->pages, child->id)};
    size_t others_len = d->loose.len;
    if (!page.bytes.len) return DKV_OK; /* a stored page names no new one */
    int err = dkv_children_visit(child->height, page.bytes, add_page, d);
    size_t len = d->list.len + DKV_PAGE_LIST_HEAD + page.bytes.len;
    if (!err && d->list.len && len > d->parts->part_bytes) err = end_part(d);
    if (!err) err = dkv_page_list_add(&d->list, page);
    d->loose.len = others_len;
    return err ? err
               : dkv_buf_append(&d->loose, (dkv_slice){(const uint8_t *)child, sizeof *child});
}

int dkv_parts_visit(dkv_parts *parts, uint32_t type, dkv_slice value) {
    division d = {.parts = parts};
    int err = dkv_roots_visit(type, value, add_page, &d);
    if (!err) err = parts->take(parts, (dkv_slice){0}, dkv_buf_slice(&d.list));
    dkv_buf_free(&d.list);
    dkv_buf_free(&d.loose);
    return err;
}
