#include "node/facts.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"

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
 * bytes each).
 *
 * Format 2 needs feature level 7, and is used once a member was declared lost or left behind. The
 * *absences* come between its header and its times:
 *
 *     u16 count, u8 has_waived, count × { u8 is_gone, u64 mark }, by the members' numbers */
enum { FORMAT = 1, FORMAT_ABSENCES = 2, HEADER_BYTES = 40, TIMES_BYTES = 16 };
enum { ABSENCES_HEADER_BYTES = 3, ABSENCE_BYTES = 9 };

static bool knows_absences(const dkv_trust *trust) {
    DKV_EACH_MEMBER(m, trust->map) {
        if (trust->left[m] || trust->lost_ms[m]) return true;
    }
    return trust->has_waived;
}

static int put_absences(const dkv_trust *trust, dkv_buf *out) {
    uint8_t bytes[ABSENCE_BYTES];
    dkv_put_le16(bytes, trust->map->n_numbers);
    bytes[2] = trust->has_waived;
    int err = dkv_buf_append(out, (dkv_slice){bytes, ABSENCES_HEADER_BYTES});
    for (uint16_t m = 0; !err && m < trust->map->n_numbers; m++) {
        bytes[0] = trust->is_gone[m];
        dkv_put_le64(bytes + 1, trust->left[m]);
        err = dkv_buf_append(out, (dkv_slice){bytes, ABSENCE_BYTES});
    }
    return err;
}

/* Finds the absences at the start of `rest`. */
static int get_absences(dkv_slice rest, dkv_slice *out) {
    if (rest.len < ABSENCES_HEADER_BYTES) return DKV_ERR_PROTOCOL;
    size_t len = ABSENCES_HEADER_BYTES + (size_t)dkv_le16(rest.data) * ABSENCE_BYTES;
    if (len > rest.len) return DKV_ERR_PROTOCOL;
    *out = (dkv_slice){rest.data, len};
    return DKV_OK;
}

/* Format 1 does not say whether a declaration has waived a comparison, so it may have. */
static int restore_absences(dkv_slice absences, dkv_trust *trust) {
    if (DKV_PLANTED(LOSE_MARKS)) return DKV_OK;
    if (!absences.len) {
        DKV_EACH_MEMBER(m, trust->map) trust->has_waived |= m != trust->self && trust->lost_ms[m];
        return DKV_OK;
    }
    if (dkv_le16(absences.data) != trust->map->n_numbers) return DKV_ERR_PROTOCOL;
    trust->has_waived = absences.data[2];
    DKV_EACH_MEMBER(m, trust->map) {
        const uint8_t *at = absences.data + ABSENCES_HEADER_BYTES + (size_t)m * ABSENCE_BYTES;
        trust->is_gone[m] = at[0];
        trust->left[m] = dkv_le64(at + 1);
    }
    return DKV_OK;
}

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
    bool has_absences = facts->has_absences && knows_absences(trust);
    dkv_put_le32(header, has_absences ? FORMAT_ABSENCES : FORMAT);
    dkv_put_le32(header + 4, (uint32_t)facts->map.len);
    dkv_put_le32(header + 8, (uint32_t)facts->value.len);
    dkv_put_le32(header + 12, (uint32_t)times_len);
    dkv_put_le64(header + 16, facts->promised);
    dkv_put_le64(header + 24, facts->accepted);
    dkv_put_le64(header + 32, (uint64_t)facts->memory);
    int err = dkv_buf_append(out, (dkv_slice){header, sizeof header});
    if (!err && has_absences) err = put_absences(trust, out);
    if (!err) err = put_times(trust, out);
    if (!err) err = dkv_buf_append(out, facts->map);
    if (!err) err = dkv_buf_append(out, facts->value);
    return err ? err : dkv_trust_encode(trust, out);
}

int dkv_facts_get(dkv_slice bytes, dkv_facts *out) {
    *out = (dkv_facts){0};
    if (bytes.len == 0) return DKV_OK;
    if (bytes.len < HEADER_BYTES) return DKV_ERR_PROTOCOL;
    dkv_slice absences = {0}, body = {bytes.data + HEADER_BYTES, bytes.len - HEADER_BYTES};
    uint32_t format = dkv_le32(bytes.data);
    if (format != FORMAT && (format != FORMAT_ABSENCES || get_absences(body, &absences)))
        return DKV_ERR_PROTOCOL;
    size_t map_len = dkv_le32(bytes.data + 4), value_len = dkv_le32(bytes.data + 8);
    size_t times_len = dkv_le32(bytes.data + 12), rest = body.len - absences.len;
    if (times_len % TIMES_BYTES || times_len > rest) return DKV_ERR_PROTOCOL;
    rest -= times_len;
    if (dkv_le64(bytes.data + 32) > DKV_MEMORY_REGAINED) return DKV_ERR_PROTOCOL;
    if (map_len > rest || value_len > rest - map_len) return DKV_ERR_PROTOCOL;
    const uint8_t *at = body.data + absences.len + times_len;
    *out = (dkv_facts){.map = {at, map_len},
                       .promised = dkv_le64(bytes.data + 16),
                       .accepted = dkv_le64(bytes.data + 24),
                       .memory = (dkv_memory)dkv_le64(bytes.data + 32),
                       .times = {body.data + absences.len, times_len},
                       .absences = absences,
                       .has_absences = absences.len > 0,
                       .value = {at + map_len, value_len},
                       .trust = {at + map_len + value_len, rest - map_len - value_len}};
    return DKV_OK;
}

int dkv_facts_restore_times(const dkv_facts *facts, dkv_trust *trust) {
    const uint8_t *at = facts->times.data;
    size_t n = facts->times.len / TIMES_BYTES;
    int err = restore_absences(facts->absences, trust);
    if (err || !n) return err;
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
    err = dkv_horizons_borrow(parts.ends, parts.times, n, &parts);
    if (!err) err = dkv_horizons_merge(&trust->horizons, &parts);
    free(parts.ends);
    return err;
}
