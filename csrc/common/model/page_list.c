#include "model/page_list.h"

#include "base/err.h"

int dkv_page_list_add(dkv_buf *list, dkv_tree_page page) {
    int err = dkv_buf_reserve(list, DKV_PAGE_LIST_HEAD + page.bytes.len);
    if (err) return err;
    dkv_put_le64(list->data + list->len, page.id);
    dkv_put_le32(list->data + list->len + 8, (uint32_t)page.bytes.len);
    list->len += DKV_PAGE_LIST_HEAD;
    return dkv_buf_append(list, page.bytes);
}

bool dkv_page_list_next(dkv_slice *list, dkv_tree_page *out) {
    if (list->len < DKV_PAGE_LIST_HEAD) return false;
    uint64_t id = dkv_le64(list->data);
    size_t len = dkv_le32(list->data + 8), left = list->len - DKV_PAGE_LIST_HEAD;
    if (!id || len > DKV_PAGE_MAX || len > left) return false;
    *out = (dkv_tree_page){id, {list->data + DKV_PAGE_LIST_HEAD, len}};
    *list = (dkv_slice){out->bytes.data + len, left - len};
    return true;
}

bool dkv_page_list_is_valid(dkv_slice list) {
    for (dkv_tree_page page; dkv_page_list_next(&list, &page);) continue;
    return list.len == 0;
}

int dkv_page_list_name(dkv_buf *to, dkv_slice list) {
    int err = DKV_OK;
    for (dkv_tree_page page; !err && dkv_page_list_next(&list, &page);) {
        err = dkv_page_list_add(to, (dkv_tree_page){.id = page.id});
    }
    return err;
}

static int stop(void *user, const dkv_child *child) {
    (void)user;
    (void)child;
    return 1;
}

bool dkv_record_names_pages(const dkv_record *record) {
    return dkv_type_has_roots(record->type) &&
           dkv_roots_visit(record->type, record->value, stop, NULL) > 0;
}
