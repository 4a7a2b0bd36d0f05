/* How commands get and make pages, and the pieces of long leaves. */
#include "value/paths.h"

#include "base/err.h"

#define WORK_PAGE 250u      /* finding one, or making one */
#define PIECES_FEWEST 16u   /* so a piece has 64 KiB */
#define PIECE_BYTES_MIN 16u /* if tests have shrunk the limits */

static bool join(dkv_call *call, uint64_t token, const dkv_child *leaf, dkv_slice *bytes);

bool dkv_path_is_in_limits(dkv_call *call) {
    const dkv_pages *pages = call->context->pages;
    unsigned more = call->has_changed;
    if (pages->read_bytes <= dkv_call_limits(call)->pages_bytes << more &&
        pages->made_bytes <= dkv_call_limits(call)->pages_bytes << more &&
        call->work - call->earlier_work <= dkv_call_limits(call)->command_work << more) {
        return dkv_call_pause(call, 0);
    }
    call->lacks_page = false;
    return dkv_fail_too_much(call);
}

int dkv_path_get(dkv_call *call, uint64_t token, const dkv_child *child, bool is_needed,
                 dkv_slice *page) {
    dkv_pages *pages = call->context->pages;
    uint64_t bytes = child->height ? dkv_pages_leaf_bytes(pages) / 2 : child->bytes + 4;
    dkv_wanted_page wanted = {token, child->id, bytes < DKV_PAGE_MAX ? bytes : DKV_PAGE_MAX};
    size_t before = pages->bytes;
    int err = dkv_pages_get(pages, wanted, is_needed, page);
    call->work += WORK_PAGE;
    dkv_call_pause(call, pages->bytes - before);
    if (err == DKV_ERR_NO_MEMORY) dkv_fail_memory(call);
    return err;
}

bool dkv_path_page(dkv_call *call, uint64_t token, const dkv_child *child, dkv_slice *page) {
    if (!dkv_path_is_open(call)) return false;
    if (!call->context->pages) {
        dkv_fail(call, "ERR this node cannot read large collections");
        return false;
    }
    if (child->pieces) return join(call, token, child, page);
    int err = dkv_path_get(call, token, child, true, page);
    if (err && err != DKV_ERR_NO_MEMORY) dkv_call_lack_page(call);
    return dkv_path_is_in_limits(call) && !err;
}

uint8_t *dkv_path_make_as(dkv_call *call, size_t len, uint64_t id) {
    dkv_pages *pages = call->context->pages;
    if (len > DKV_PAGE_MAX) {
        dkv_fail_item_size(call);
        return NULL;
    }
    uint8_t *bytes = dkv_pages_make(pages, len, id);
    call->work += WORK_PAGE + len / DKV_BYTES_PER_WORK;
    if (!bytes) dkv_fail_memory(call);
    return dkv_call_pause(call, len) && dkv_path_is_in_limits(call) ? bytes : NULL;
}

/* ---- long leaves ---- */

static bool get_piece(dkv_call *call, uint64_t token, const dkv_child *leaf, uint32_t i,
                      dkv_slice *bytes) {
    dkv_child piece = dkv_child_piece(leaf, i);
    if (!dkv_path_page(call, token, &piece, bytes)) return false;
    return bytes->len == piece.bytes + 4 || dkv_fail_invalid(call);
}

bool dkv_path_want_pieces(dkv_call *call, uint64_t token, const dkv_child *leaf) {
    dkv_slice bytes;
    if (dkv_is_long(call->context, leaf->bytes + 4) && !dkv_long_is_allowed(call)) return false;
    for (uint32_t i = 0; i < leaf->pieces && dkv_path_is_open(call); i++)
        get_piece(call, token, leaf, i, &bytes);
    return !call->has_failed;
}

static bool join(dkv_call *call, uint64_t token, const dkv_child *leaf, dkv_slice *bytes) {
    if (!dkv_path_want_pieces(call, token, leaf)) return false;
    uint8_t *all = dkv_call_room(call, (size_t)leaf->bytes + 4, 1);
    *bytes = (dkv_slice){all, 0};
    dkv_slice piece;
    for (uint32_t i = 0; all && i < leaf->pieces && get_piece(call, token, leaf, i, &piece); i++) {
        memcpy(all + bytes->len, piece.data, piece.len);
        bytes->len += piece.len;
        dkv_call_pause(call, piece.len);
    }
    return !call->has_failed;
}

bool dkv_path_cut(dkv_call *call, dkv_slice bytes, dkv_child *leaf) {
    size_t most = dkv_short_bytes(call->context) / PIECES_FEWEST;
    if (most < PIECE_BYTES_MIN) most = PIECE_BYTES_MIN;
    if (!leaf->pieces) leaf->pieces = (uint32_t)((bytes.len + most - 1) / most);
    leaf->id = dkv_pages_take_ids(call->context->pages, leaf->pieces);
    for (uint32_t i = 0; i < leaf->pieces && !call->has_failed; i++) {
        dkv_child piece = dkv_child_piece(leaf, i);
        size_t len = (size_t)piece.bytes + 4;
        uint8_t *to = dkv_path_make_as(call, len, piece.id);
        if (to) memcpy(to, bytes.data, len);
        bytes.data += len;
    }
    return !call->has_failed;
}

bool dkv_path_long_name(dkv_call *call, uint64_t token, const dkv_child *leaf, dkv_slice *name) {
    const size_t head = 12; /* the count and two ends */
    dkv_slice first;
    if (!get_piece(call, token, leaf, 0, &first) || first.len < head) return false;
    *name = (dkv_slice){first.data + head, dkv_le32(first.data + 4)};
    return name->len <= first.len - head;
}
