#include "model/tree.h"

#include "base/err.h"
#include "base/plant.h"

#define ROOT_HEAD 8u
#define PART_HEAD 12u
#define LOCK_HEAD 28u
#define STATE_SCAFFOLD 2u   /* the first byte of a staged state that is not complete */
#define STATE_HEAD 10u      /* present 1, type 1, end 8 */
#define NUMBER_BITS_MAX 56u /* so sums of the children of a page hardly overflow */

static bool take(dkv_slice *rest, uint64_t len, dkv_slice *out) {
    if (len > rest->len) return false;
    *out = (dkv_slice){rest->data, (size_t)len};
    if (len) *rest = (dkv_slice){rest->data + len, rest->len - (size_t)len};
    return true;
}

static uint8_t *put(uint8_t *to, dkv_slice bytes) {
    if (bytes.len) memcpy(to, bytes.data, bytes.len);
    return to + bytes.len;
}

/* ---- inner pages ---- */

/* Returns the end of the number, or NULL. Accepts NULL. */
static inline const uint8_t *read_number(const uint8_t *at, const uint8_t *end, uint64_t *out) {
    *out = 0;
    for (unsigned shift = 0; at && at < end && shift < NUMBER_BITS_MAX; shift += 7) {
        *out |= (uint64_t)(*at & 0x7F) << shift;
        if (*at++ < 0x80) return at;
    }
    return NULL;
}

static size_t number_len(uint64_t number) {
    size_t len = 1;
    while (number >>= 7) len++;
    return len;
}

static uint8_t *put_number(uint8_t *to, uint64_t number) {
    for (; number >= 0x80; number >>= 7) *to++ = (uint8_t)(number | 0x80);
    *to++ = (uint8_t)number;
    return to;
}

static bool are_pieces_valid(uint64_t id, uint64_t n, uint64_t len) {
    return n && n <= len / 4 && (len - 1) / n < DKV_PAGE_MAX && id + n > id;
}

dkv_child dkv_child_piece(const dkv_child *leaf, uint32_t i) {
    uint64_t len = leaf->bytes + 4, own = len / leaf->pieces + (i < len % leaf->pieces);
    return (dkv_child){.id = leaf->id + i, .bytes = own - 4, .n = 1};
}

bool dkv_child_next(dkv_slice *rest, dkv_child *out) {
    if (rest->len < 8) return false;
    const uint8_t *end = rest->data + rest->len;
    uint64_t id = dkv_le64(rest->data), n, pieces = 0, bytes, len;
    const uint8_t *at = read_number(rest->data + 8, end, &n);
    if (!n) at = read_number(at, end, &pieces);
    at = read_number(read_number(at, end, &bytes), end, &len);
    if (!at || n > UINT32_MAX || len > (size_t)(end - at) || !id) return false;
    if (!n && !are_pieces_valid(id, pieces, bytes + 4)) return false;
    n += !n;
    if (bytes > n * DKV_LEAF_MAX) return false;
    out->id = id;
    out->pieces = (uint32_t)pieces;
    out->n = (uint32_t)n;
    out->bytes = bytes;
    out->separator = (dkv_slice){at, (size_t)len};
    *rest = (dkv_slice){at + len, (size_t)(end - at) - (size_t)len};
    return true;
}

size_t dkv_child_len(const dkv_child *child) {
    size_t count_len = child->pieces ? 1 + number_len(child->pieces) : number_len(child->n);
    return 8 + count_len + number_len(child->bytes) + number_len(child->separator.len) +
           child->separator.len;
}

uint8_t *dkv_child_write(uint8_t *to, const dkv_child *child) {
    dkv_put_le64(to, child->id);
    to = child->pieces ? put_number(put_number(to + 8, 0), child->pieces)
                       : put_number(to + 8, child->n);
    to = put_number(to, child->bytes);
    return put(put_number(to, child->separator.len), child->separator);
}

int dkv_children_visit(uint8_t height, dkv_slice page, dkv_child_visit *visit, void *user) {
    if (!height) return DKV_OK;
    if (height > DKV_HEIGHT_MAX || page.len < 2 || page.data[0] != height) return DKV_ERR_INVALID;
    dkv_slice rest = {page.data + 1, page.len - 1};
    dkv_child child = {.height = (uint8_t)(height - 1)};
    while (dkv_child_next(&rest, &child)) {
        int result = !child.pieces ? visit(user, &child) : child.height ? DKV_ERR_INVALID : DKV_OK;
        for (uint32_t i = 0; i < child.pieces && !result; i++) {
            dkv_child piece = dkv_child_piece(&child, i);
            result = visit(user, &piece);
            if (DKV_PLANTED(MARK_FIRST_PIECE)) break;
        }
        if (result) return result;
    }
    return rest.len ? DKV_ERR_INVALID : DKV_OK;
}

/* ---- roots ---- */

bool dkv_root_read(dkv_slice bytes, dkv_root *out) {
    dkv_slice head;
    if (bytes.len > DKV_ROOT_MAX || !take(&bytes, ROOT_HEAD, &head)) return false;
    dkv_root root = {.flags = head.data[0], .parts_n = head.data[1], .n = dkv_le32(head.data + 4)};
    if (root.flags > DKV_ROOT_UNFINISHED || root.parts_n > DKV_SEQUENCES_MAX) return false;
    if (!take(&bytes, dkv_le16(head.data + 2), &root.head)) return false;
    for (dkv_root_part *part = root.parts; part < root.parts + root.parts_n; part++) {
        if (!take(&bytes, PART_HEAD, &head) || !take(&bytes, dkv_le32(head.data), &part->front) ||
            !take(&bytes, dkv_le32(head.data + 4), &part->top) ||
            !take(&bytes, dkv_le32(head.data + 8), &part->back)) {
            return false;
        }
        if (part->top.len && !part->top.data[0]) return false;
    }
    if (!bytes.len) *out = root;
    return !bytes.len;
}

int dkv_root_write(dkv_buf *to, const dkv_root *root) {
    const dkv_root_part *end = root->parts + root->parts_n;
    size_t len = ROOT_HEAD + root->head.len;
    for (const dkv_root_part *part = root->parts; part < end; part++)
        len += PART_HEAD + part->front.len + part->top.len + part->back.len;
    if (len > DKV_ROOT_MAX || root->head.len > UINT16_MAX) return DKV_ERR_INVALID;
    if (dkv_buf_reserve(to, len)) return DKV_ERR_NO_MEMORY;
    uint8_t *at = to->data + to->len;
    at[0] = root->flags;
    at[1] = (uint8_t)root->parts_n;
    dkv_put_le16(at + 2, (uint16_t)root->head.len);
    dkv_put_le32(at + 4, root->n);
    at = put(at + ROOT_HEAD, root->head);
    for (const dkv_root_part *part = root->parts; part < end; part++) {
        dkv_put_le32(at, (uint32_t)part->front.len);
        dkv_put_le32(at + 4, (uint32_t)part->top.len);
        dkv_put_le32(at + 8, (uint32_t)part->back.len);
        at = put(put(put(at + PART_HEAD, part->front), part->top), part->back);
    }
    to->len += len;
    return DKV_OK;
}

bool dkv_root_lock_read(dkv_slice value, dkv_slice states[2]) {
    dkv_slice head;
    if (!take(&value, LOCK_HEAD, &head) || !take(&value, dkv_le32(head.data + 24), &states[0]))
        return false;
    states[1] = value;
    return states[0].len >= STATE_HEAD && (!value.len || value.len >= STATE_HEAD);
}

/* Returns how many roots the value of a record has, or -1 if it is malformed. */
static int read_roots(uint32_t type, dkv_slice value, dkv_root roots[2]) {
    if (dkv_type_is_root(type)) return dkv_root_read(value, roots) ? 1 : -1;
    if (type != DKV_TYPE_ROOT_LOCK) return 0;
    dkv_slice states[2], head;
    int n = 0;
    if (!dkv_root_lock_read(value, states)) return -1;
    if (DKV_PLANTED(HIDE_STAGED)) states[1].len = 0;
    for (size_t i = 0; i < 2 && take(&states[i], STATE_HEAD, &head); i++) {
        if (dkv_type_is_root(head.data[1]) && !dkv_root_read(states[i], &roots[n++])) return -1;
    }
    return n;
}

bool dkv_lock_has_scaffold(uint32_t type, dkv_slice value) {
    dkv_slice states[2];
    return type == DKV_TYPE_ROOT_LOCK && dkv_root_lock_read(value, states) && states[1].len &&
           states[1].data[0] == STATE_SCAFFOLD;
}

static int visit_root(const dkv_root *root, dkv_child_visit *visit, void *user) {
    int result = DKV_OK;
    for (size_t i = 0; i < root->parts_n && !result; i++) {
        dkv_slice top = root->parts[i].top;
        if (top.len) result = dkv_children_visit(top.data[0], top, visit, user);
    }
    return result;
}

int dkv_roots_visit(uint32_t type, dkv_slice value, dkv_child_visit *visit, void *user) {
    dkv_root roots[2];
    int n = read_roots(type, value, roots), result = n < 0 ? DKV_ERR_INVALID : DKV_OK;
    for (int i = 0; i < n && !result; i++) result = visit_root(&roots[i], visit, user);
    return result;
}

static int add_items(void *user, const dkv_child *child) {
    dkv_root_size *sum = user;
    sum->items += child->n;
    sum->paged_bytes += child->bytes;
    return 0;
}

static uint32_t items_in_leaf(dkv_slice leaf) {
    return leaf.len < 4 ? 0 : dkv_le32(leaf.data);
}

dkv_root_size dkv_roots_size(uint32_t type, dkv_slice value) {
    dkv_root roots[2];
    dkv_root_size most = {0};
    for (int i = 0, n = read_roots(type, value, roots); i < n; i++) {
        dkv_root_size sum = {0};
        if (visit_root(&roots[i], add_items, &sum)) return (dkv_root_size){0};
        for (size_t j = 0; j < roots[i].parts_n; j++) {
            sum.items += items_in_leaf(roots[i].parts[j].front);
            sum.items += items_in_leaf(roots[i].parts[j].back);
        }
        if (sum.items > most.items) most.items = sum.items;
        if (sum.paged_bytes > most.paged_bytes) most.paged_bytes = sum.paged_bytes;
    }
    return most;
}

uint64_t dkv_roots_items(uint32_t type, dkv_slice value) {
    return dkv_roots_size(type, value).items;
}
