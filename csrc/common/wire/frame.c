#include "wire/frame.h"

#include <stddef.h>
#include <string.h>

#include "base/err.h"
#include "wire/wire.h"

/* The wire types of protobuf that this program knows. Groups (3, 4) are obsolete. */
enum { VARINT = 0, FIXED64 = 1, BYTES = DKV_WIRE_BYTES, FIXED32 = 5 };

#define ITEM_KEY (1u << 3 | BYTES)
#define LANE_KEY (2u << 3 | FIXED64)
#define EPOCH_KEY (2u << 3 | FIXED64)
#define CLUSTER_ID_KEY (3u << 3 | FIXED64)
#define CALL_CLUSTER_ID_KEY (15u << 3 | FIXED64)
#define MAP_TIME_KEY (6u << 3 | FIXED64)
#define MAP_USERS_KEY (13u << 3 | FIXED64)
#define MAP_TICKETS_KEY (16u << 3 | FIXED64) /* two bytes long */
#define MARK_EPOCH_KEY (30u << 3 | FIXED64)  /* likewise */
#define MARK_MEMBERS_KEY (31u << 3 | FIXED64)
#define PACK_MAX 16384u /* see dkv_wire_pack */
#define DEPTH_MAX 80u   /* messages within messages */
#define HEADER_MAX 6u   /* key and length before an item */

/* A buffer for protobuf-c that has enough memory already. */
typedef struct sink {
    ProtobufCBuffer base;
    uint8_t *to;
} sink;

static void append_to_sink(ProtobufCBuffer *base, size_t len, const uint8_t *data) {
    sink *s = (sink *)base;
    memcpy(s->to, data, len);
    s->to += len;
}

/* protobuf_c_message_pack is faster for small messages, but moves the content of each inner message
 * once more. */
uint8_t *dkv_wire_pack(const ProtobufCMessage *message, size_t size, uint8_t *to) {
    if (size < PACK_MAX) return to + protobuf_c_message_pack(message, to);
    sink s = {{append_to_sink}, to};
    protobuf_c_message_pack_to_buffer(message, &s.base);
    return s.to;
}

int dkv_wire_append_item(dkv_buf *out, const ProtobufCMessage *item) {
    size_t size = protobuf_c_message_get_packed_size(item);
    int err = dkv_buf_reserve(out, HEADER_MAX + size);
    if (err) return err;
    uint8_t *to = out->data + out->len;
    *to++ = ITEM_KEY;
    to = dkv_wire_put_varint(to, size);
    out->len = (size_t)(dkv_wire_pack(item, size, to) - out->data);
    return DKV_OK;
}

int dkv_wire_append(dkv_buf *out, const ProtobufCMessage *message) {
    size_t size = protobuf_c_message_get_packed_size(message);
    if (size == 0) return DKV_OK;
    int err = dkv_buf_reserve(out, size);
    if (err) return err;
    out->len = (size_t)(dkv_wire_pack(message, size, out->data + out->len) - out->data);
    return DKV_OK;
}

static void skip(dkv_slice *bytes, size_t n) {
    bytes->data += n;
    bytes->len -= n;
}

int dkv_wire_take_field(dkv_slice *from, uint64_t *key, dkv_slice *content) {
    uint64_t len;
    if (!dkv_wire_take_varint(from, key) || *key >> 3 == 0) return DKV_ERR_PROTOCOL;
    switch (*key & 7) {
    case VARINT: {
        uint64_t ignored;
        *content = (dkv_slice){0};
        return dkv_wire_take_varint(from, &ignored) ? DKV_OK : DKV_ERR_PROTOCOL;
    }
    case FIXED64: len = 8; break;
    case FIXED32: len = 4; break;
    case BYTES:
        if (!dkv_wire_take_varint(from, &len)) return DKV_ERR_PROTOCOL;
        break;
    default: return DKV_ERR_PROTOCOL;
    }
    if (len > from->len) return DKV_ERR_PROTOCOL;
    *content = (dkv_slice){from->data, (size_t)len};
    skip(from, (size_t)len);
    return DKV_OK;
}

/* Removes the next item from the front of a batch. Returns 1 and sets *item, 0 at the end, or
 * PROTOCOL. Sets *epoch if the batch states it before the item. */
static int next_item(dkv_slice *batch, dkv_slice *item, uint64_t *epoch) {
    while (batch->len) {
        uint64_t key;
        int err = dkv_wire_take_field(batch, &key, item);
        if (err) return err;
        if (key == ITEM_KEY) return 1;
        if (key == EPOCH_KEY) *epoch = dkv_le64(item->data);
        if (key >> 3 == ITEM_KEY >> 3) return DKV_ERR_PROTOCOL;
    }
    return 0;
}

size_t dkv_wire_cut(dkv_slice batch, size_t items) {
    dkv_slice rest = batch;
    while (items && rest.len) {
        uint64_t key;
        dkv_slice content;
        if (dkv_wire_take_field(&rest, &key, &content)) return batch.len;
        if (key == ITEM_KEY) items--;
    }
    return batch.len - rest.len;
}

static int put_fixed64(dkv_buf *out, uint8_t key, uint64_t number) {
    uint8_t field[10];
    uint8_t *content = dkv_wire_put_varint(field, key);
    dkv_put_le64(content, number);
    return dkv_buf_append(out, (dkv_slice){field, (size_t)(content - field) + 8});
}

static uint64_t get_fixed64(dkv_slice batch, uint8_t wanted) {
    uint64_t number = 0;
    uint64_t key;
    dkv_slice content;
    while (batch.len && dkv_wire_take_field(&batch, &key, &content) == DKV_OK) {
        if (key == wanted) number = dkv_le64(content.data);
    }
    return number;
}

int dkv_wire_put_lane(dkv_buf *out, uint64_t lane) {
    return put_fixed64(out, LANE_KEY, lane);
}

uint64_t dkv_wire_get_lane(dkv_slice batch) {
    return get_fixed64(batch, LANE_KEY);
}

int dkv_wire_put_epoch(dkv_buf *out, uint64_t epoch) {
    return put_fixed64(out, EPOCH_KEY, epoch);
}

int dkv_wire_put_map_time(dkv_buf *out, uint64_t now_ms) {
    return put_fixed64(out, MAP_TIME_KEY, now_ms);
}

uint64_t dkv_wire_get_map_time(dkv_slice bytes) {
    return get_fixed64(bytes, MAP_TIME_KEY);
}

int dkv_wire_put_map_users(dkv_buf *out, uint64_t sum) {
    return put_fixed64(out, MAP_USERS_KEY, sum);
}

uint64_t dkv_wire_get_map_users(dkv_slice bytes) {
    return get_fixed64(bytes, MAP_USERS_KEY);
}

int dkv_wire_put_map_takes_tickets(dkv_buf *out, bool takes_marked) {
    return put_fixed64(out, MAP_TICKETS_KEY, takes_marked ? 2 : 1);
}

bool dkv_wire_get_map_takes_tickets(dkv_slice bytes) {
    return get_fixed64(bytes, MAP_TICKETS_KEY) != 0;
}

bool dkv_wire_get_map_takes_marked(dkv_slice bytes) {
    return get_fixed64(bytes, MAP_TICKETS_KEY) >= 2;
}

int dkv_wire_put_cluster_id(dkv_buf *out, uint64_t cluster_id) {
    return put_fixed64(out, CLUSTER_ID_KEY, cluster_id);
}

uint64_t dkv_wire_get_cluster_id(dkv_slice batch) {
    return get_fixed64(batch, CLUSTER_ID_KEY);
}

int dkv_wire_put_call_cluster_id(dkv_buf *out, uint64_t cluster_id) {
    return put_fixed64(out, CALL_CLUSTER_ID_KEY, cluster_id);
}

uint64_t dkv_wire_get_call_cluster_id(dkv_slice request) {
    return get_fixed64(request, CALL_CLUSTER_ID_KEY);
}

int dkv_wire_put_map_mark(dkv_buf *out, dkv_map_mark mark) {
    int err = put_fixed64(out, MARK_EPOCH_KEY, mark.epoch);
    return err ? err : put_fixed64(out, MARK_MEMBERS_KEY, mark.n_members);
}

dkv_map_mark dkv_wire_get_map_mark(dkv_slice bytes) {
    return (dkv_map_mark){get_fixed64(bytes, MARK_EPOCH_KEY), get_fixed64(bytes, MARK_MEMBERS_KEY)};
}

/* protobuf-c calls itself for each inner message, without a limit, and an Answer can contain
 * others. A level takes two bytes at least. */
static bool is_too_deep(const ProtobufCMessageDescriptor *type, dkv_slice bytes, unsigned levels) {
    uint64_t key;
    dkv_slice content;
    if (bytes.len <= 2 * levels) return false;
    if (!levels) return true;
    while (bytes.len && !dkv_wire_take_field(&bytes, &key, &content)) {
        if ((key & 7) != BYTES || content.len < 2 * levels - 1) continue;
        const ProtobufCFieldDescriptor *field =
            protobuf_c_message_descriptor_get_field(type, (unsigned)(key >> 3));
        bool is_message = field && field->type == PROTOBUF_C_TYPE_MESSAGE;
        if (is_message && is_too_deep(field->descriptor, content, levels - 1)) return true;
    }
    return false;
}

int dkv_wire_unpack(dkv_wire_arena *arena, const ProtobufCMessageDescriptor *type, dkv_slice bytes,
                    ProtobufCMessage **out) {
    if (is_too_deep(type, bytes, DEPTH_MAX)) return DKV_ERR_PROTOCOL;
    ProtobufCMessage *message =
        protobuf_c_message_unpack(type, &arena->allocator, bytes.len, bytes.data);
    if (!message) return arena->no_memory ? DKV_ERR_NO_MEMORY : DKV_ERR_PROTOCOL;
    *out = message;
    return DKV_OK;
}

int dkv_wire_each_item(dkv_slice batch, bool (*direct)(void *user, dkv_slice item),
                       const ProtobufCMessageDescriptor *type,
                       int (*each)(void *user, const ProtobufCMessage *item), void *user,
                       uint64_t *epoch) {
    _Alignas(max_align_t) uint8_t chunk[DKV_WIRE_CHUNK];
    dkv_wire_arena arena;
    dkv_wire_arena_init(&arena, chunk, sizeof chunk, DKV_WIRE_ITEM_MEMORY);
    dkv_slice bytes;
    int err;
    while ((err = next_item(&batch, &bytes, epoch)) > 0) {
        if (direct(user, bytes)) continue;
        ProtobufCMessage *item;
        err = dkv_wire_unpack(&arena, type, bytes, &item);
        if (!err) err = each(user, item);
        dkv_wire_arena_reset(&arena);
        if (err) break;
    }
    return err;
}
