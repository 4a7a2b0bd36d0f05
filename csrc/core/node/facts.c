#include "node/facts.h"

#include <stdlib.h>

#include "base/err.h"

/* The facts begin with this header, little-endian:
 *
 *   0  format              4
 *   4  length of the map   4
 *   8  length of the value 4
 *  12  length of the times 4
 *  16  promised ballot     8
 *  24  accepted ballot     8
 *  32  memory of its votes 8
 *
 * Then follow the times, the map, the value and the facts of the trust. The times are the earliest
 * horizon and the latest time that was closed (8 bytes each). They are left out if both are 0. If
 * the horizon is not the same everywhere, the last token and the horizon of each part follow (8
 * bytes each). */
enum { FORMAT = 1, HEADER_BYTES = 40, TIMES_BYTES = 16 };

static int put_pair(dkv_buf *out, uint64_t first, uint64_t second) {
    uint8_t bytes[TIMES_BYTES];
    dkv_put_le64(bytes, first);
    dkv_put_le64(bytes + 8, second);
    return dkv_buf_append(out, (dkv_slice){bytes, sizeof bytes});
}

static int put_times(const dkv_trust *trust, dkv_buf *out) {
    const dkv_horizons *horizons = &trust->horizons;
    int err = trust->closed ? put_pair(out, horizons->least, trust->closed) : DKV_OK;
    for (uint32_t i = 0; !err && i < horizons->n; i++) {
        err = put_pair(out, horizons->ends[i], horizons->times[i]);
    }
    return err;
}

int dkv_facts_put(const dkv_facts *facts, const dkv_trust *trust, dkv_buf *out) {
    uint8_t header[HEADER_BYTES] = {0};
    size_t times_len = trust->closed ? TIMES_BYTES * (1u + trust->horizons.n) : 0;
    dkv_put_le32(header, FORMAT);
    dkv_put_le32(header + 4, (uint32_t)facts->map.len);
    dkv_put_le32(header + 8, (uint32_t)facts->value.len);
    dkv_put_le32(header + 12, (uint32_t)times_len);
    dkv_put_le64(header + 16, facts->promised);
    dkv_put_le64(header + 24, facts->accepted);
    dkv_put_le64(header + 32, (uint64_t)facts->memory);
    int err = dkv_buf_append(out, (dkv_slice){header, sizeof header});
    if (!err) err = put_times(trust, out);
    if (!err) err = dkv_buf_append(out, facts->map);
    if (!err) err = dkv_buf_append(out, facts->value);
    return err ? err : dkv_trust_encode(trust, out);
}

int dkv_facts_get(dkv_slice bytes, dkv_facts *out) {
    *out = (dkv_facts){0};
    if (bytes.len == 0) return DKV_OK;
    if (bytes.len < HEADER_BYTES || dkv_le32(bytes.data) != FORMAT) return DKV_ERR_PROTOCOL;
    size_t map_len = dkv_le32(bytes.data + 4), value_len = dkv_le32(bytes.data + 8);
    size_t times_len = dkv_le32(bytes.data + 12), rest = bytes.len - HEADER_BYTES;
    if (times_len % TIMES_BYTES || times_len > rest) return DKV_ERR_PROTOCOL;
    rest -= times_len;
    if (dkv_le64(bytes.data + 32) > DKV_MEMORY_REGAINED) return DKV_ERR_PROTOCOL;
    if (map_len > rest || value_len > rest - map_len) return DKV_ERR_PROTOCOL;
    const uint8_t *at = bytes.data + HEADER_BYTES + times_len;
    *out = (dkv_facts){.map = {at, map_len},
                       .promised = dkv_le64(bytes.data + 16),
                       .accepted = dkv_le64(bytes.data + 24),
                       .memory = (dkv_memory)dkv_le64(bytes.data + 32),
                       .times = {bytes.data + HEADER_BYTES, times_len},
                       .value = {at + map_len, value_len},
                       .trust = {at + map_len + value_len, rest - map_len - value_len}};
    return DKV_OK;
}

int dkv_facts_restore_times(const dkv_facts *facts, dkv_trust *trust) {
    const uint8_t *at = facts->times.data;
    size_t n = facts->times.len / TIMES_BYTES;
    if (!n) return DKV_OK;
    trust->horizons.least = trust->horizons.latest = dkv_le64(at);
    trust->closed = dkv_le64(at + 8);
    if (!--n) return DKV_OK;
    dkv_horizons parts = {.ends = malloc(2 * n * sizeof(uint64_t))};
    if (!parts.ends) return DKV_ERR_NO_MEMORY;
    parts.times = parts.ends + n;
    for (size_t i = 0; i < n; i++) {
        at += TIMES_BYTES;
        parts.ends[i] = dkv_le64(at);
        parts.times[i] = dkv_le64(at + 8);
    }
    int err = dkv_horizons_borrow(parts.ends, parts.times, n, &parts);
    if (!err) err = dkv_horizons_merge(&trust->horizons, &parts);
    free(parts.ends);
    return err;
}
