#include "coordinator/edit/workspace.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "model/page_list.h"
#include "replica/loads.h"
#include "replica/state.h"

static void stop_loading(dkv_replica *replica, dkv_workspace *w) {
    if (w->task.id) dkv_replica_task_remove(replica, &w->task);
    w->task.id = w->loads = 0;
}

void dkv_workspace_clear(dkv_replica *replica, dkv_workspace *w) {
    stop_loading(replica, w);
    replica->kept_bytes -= w->counted_bytes;
    dkv_pages_free(&w->pages);
    w->counted_bytes = w->reruns = w->source = 0;
    w->err = DKV_OK;
}

void dkv_workspace_begin_run(dkv_replica *replica, dkv_workspace *w) {
    dkv_pages *pages = &w->pages;
    bool fetches = !w->is_pooled && !DKV_PLANTED(LOAD_CACHED_PAGE);
    pages->find = fetches ? dkv_replica_fetch_page : dkv_replica_find_page;
    pages->user = replica;
    pages->next_id = &replica->next_page_id;
    pages->leaf_bytes = replica->options.leaf_bytes;
    if (DKV_PLANTED(BORROW_ACROSS_SLICE)) pages->borrows = w->is_pooled;
    w->reruns = dkv_pages_lack(pages) ? w->reruns + 1 : 0;
    dkv_pages_drop_new(pages);
    dkv_pages_begin_run(pages);
}

bool dkv_workspace_fits(dkv_replica *replica, dkv_workspace *w) {
    if (w->is_pooled) return true;
    replica->kept_bytes += w->pages.bytes - w->counted_bytes;
    w->counted_bytes = w->pages.bytes;
    size_t wanted = w->pages.wanted_bytes;
    return !(w->counted_bytes + wanted) || replica->kept_bytes + wanted <= KEPT_BYTES_MAX;
}

bool dkv_workspace_lacks(const dkv_workspace *w) {
    return dkv_pages_lack(&w->pages) && !DKV_PLANTED(BELIEVE_PARTIAL_RUN);
}

static void page_came(dkv_replica *replica, const dkv_moment *at, task *owner, dkv_tree_page page) {
    (void)at;
    dkv_workspace *w = (dkv_workspace *)owner;
    size_t *wanted_bytes = &w->pages.wanted_bytes, bytes = page.bytes.len + DKV_PAGE_OVERHEAD;
    *wanted_bytes = w->is_pooled && *wanted_bytes > bytes ? *wanted_bytes - bytes : 0;
    if (w->err || dkv_pages_add(&w->pages, page) || !dkv_workspace_fits(replica, w))
        w->err = DKV_ERR_BUSY;
}

static void load_ended(dkv_replica *replica, const dkv_moment *at, task *owner, int err) {
    dkv_workspace *w = (dkv_workspace *)owner;
    if (!w->err) w->err = err;
    if (--w->loads && !w->err) return;
    stop_loading(replica, w);
    w->ready(replica, at, w);
}

/* The owner frees it. */
static void leave_alone(dkv_replica *replica, task *t) {
    (void)replica, (void)t;
}

static const dkv_task_kind workspace_kind = {.del = leave_alone};

static int by_token(const void *left, const void *right) {
    const dkv_wanted_page *a = left, *b = right;
    return (a->token > b->token) - (a->token < b->token);
}

int dkv_workspace_load(dkv_replica *replica, const dkv_moment *at, dkv_workspace *w,
                       dkv_workspace_ready *ready) {
    size_t n;
    dkv_wanted_page *wanted = dkv_pages_wanted(&w->pages, &n);
    uint64_t *ids = dkv_workspace_fits(replica, w) ? malloc(n * sizeof *ids) : NULL;
    int err = ids ? dkv_replica_task_add(replica, &w->task, &workspace_kind) : DKV_ERR_BUSY;
    dkv_load load = {.owner = &w->task,
                     .use = DKV_LOAD_FOR_RUN,
                     .first = w->source,
                     .got = page_came,
                     .ended = load_ended};
    w->ready = ready;
    w->err = DKV_OK;
    qsort(wanted, n, sizeof *wanted, by_token);
    for (size_t i = 0, n_ids; !err && i < n; w->loads++) {
        load.token = wanted[i].token;
        for (n_ids = 0; i < n && wanted[i].token == load.token; i++) ids[n_ids++] = wanted[i].id;
        err = dkv_load_begin(replica, at, &load, ids, n_ids);
    }
    free(ids);
    if (err) stop_loading(replica, w);
    return err ? DKV_ERR_BUSY : DKV_OK;
}

dkv_reply dkv_workspace_failure(int err) {
    if (err == DKV_ERR_BUSY)
        return (dkv_reply){.err = err, .detail = dkv_slice_of(TOO_MANY_VALUES)};
    const char *why = "no replica that answers has a page of the collection";
    return (dkv_reply){.err = DKV_ERR_UNAVAILABLE, .detail = dkv_slice_of(why)};
}

int dkv_workspace_list_new(const dkv_workspace *w, uint32_t type, dkv_slice value, dkv_buf *list) {
    dkv_buf found = {0};
    int err = dkv_pages_list_new(&w->pages, type, value, &found);
    for (size_t i = 0; !err && i < found.len / sizeof(dkv_tree_page); i++)
        err = dkv_page_list_add(list, ((const dkv_tree_page *)found.data)[i]);
    dkv_buf_free(&found);
    return err;
}
