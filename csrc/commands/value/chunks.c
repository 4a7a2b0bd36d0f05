#include "value/chunks.h"

#include "base/plant.h"

#define CHUNKS_FEWEST 64u   /* so a chunk has 16 KiB */
#define CHUNK_BYTES_MIN 16u /* if tests have shrunk the limits */

static size_t least(uint64_t a, uint64_t b) {
    return (size_t)(a < b ? a : b);
}

static size_t count_chunks(uint64_t len, size_t chunk_bytes) {
    return (size_t)((len + chunk_bytes - 1) / chunk_bytes);
}

/* The lowest length with which `n` chunks hold `len` bytes. */
static size_t chunk_bytes_for(uint64_t len, size_t n) {
    size_t bytes = CHUNK_BYTES_MIN;
    while ((uint64_t)bytes * n < len) bytes *= 2;
    return bytes;
}

void dkv_chunks_cut(dkv_call *call, dkv_sequence *chunks, dkv_slice bytes) {
    size_t each = dkv_has(call->context->feature_level, DKV_FEATURE_CHUNKS)
                      ? chunk_bytes_for(dkv_short_bytes(call->context), CHUNKS_FEWEST)
                      : DKV_LEAF_MAX;
    size_t n = count_chunks(bytes.len, each);
    dkv_splice *splices = dkv_call_room(call, n, sizeof *splices);
    if (!splices) return;
    for (size_t i = 0; i < n; i++)
        splices[i].item.name =
            (dkv_slice){bytes.data + i * each, least(each, bytes.len - i * each)};
    dkv_sequence_splice(call, chunks, splices, n);
}

bool dkv_chunks_open(dkv_call *call, dkv_sequence *chunks, dkv_string *out) {
    uint64_t len = dkv_chunks_len(chunks);
    size_t each = chunks->n && len <= DKV_LEAF_MAX ? chunk_bytes_for(len, chunks->n) : 0;
    if (!each || count_chunks(len, each) != chunks->n) {
        dkv_fail_invalid(call);
        return false;
    }
    *out = (dkv_string){call, len, chunks, .chunk_bytes = each};
    return true;
}

/* ---- reading ---- */

/* Rule 4. */
static bool allows(const dkv_string *s, uint64_t len) {
    return !dkv_is_long(s->call->context, len) || dkv_long_is_allowed(s->call);
}

/* Chunk `i` without the changes of this command; no bytes after a failure. */
static dkv_slice stored_chunk(dkv_string *s, size_t i) {
    dkv_slice bytes = dkv_sequence_at(s->call, s->chunks, i).name;
    if (bytes.len != least(s->chunk_bytes, dkv_chunks_len(s->chunks) - i * s->chunk_bytes))
        dkv_fail_invalid(s->call);
    return s->call->has_failed ? (dkv_slice){0} : bytes;
}

/* Chunk `i` with them. It has a draft. */
static dkv_slice changed_chunk(const dkv_string *s, size_t i) {
    return (dkv_slice){s->drafts[i], least(s->chunk_bytes, s->len - i * s->chunk_bytes)};
}

bool dkv_string_want(dkv_string *s, uint64_t at, uint64_t len) {
    if (!s->chunks || at >= s->len || !len) return !s->call->has_failed;
    size_t first = (size_t)(at / s->chunk_bytes);
    size_t n = count_chunks(at + len, s->chunk_bytes) - first;
    if (!allows(s, len)) return false;
    if (n > 1) return dkv_sequence_want(s->call, s->chunks, first, n);
    return stored_chunk(s, first).len; /* that reads ahead for a script that goes on in steps */
}

dkv_slice dkv_string_from(dkv_string *s, uint64_t at) {
    if (at >= s->len) return (dkv_slice){0};
    dkv_slice bytes = s->call->value->bytes;
    if (s->chunks) {
        size_t i = (size_t)(at / s->chunk_bytes);
        bytes = s->drafts && s->drafts[i] ? changed_chunk(s, i) : stored_chunk(s, i);
        at %= s->chunk_bytes;
    }
    if (s->call->has_failed) return (dkv_slice){0};
    return (dkv_slice){bytes.data + at, bytes.len - (size_t)at};
}

void dkv_string_copy(dkv_string *s, uint64_t at, size_t len, uint8_t *to) {
    for (size_t done = 0, n; done < len; done += n) {
        dkv_slice next = dkv_string_from(s, at + done);
        n = least(least(next.len, len - done), DKV_VALUE_MAX);
        if (!n) return;
        memcpy(to + done, next.data, n);
        s->call->work += n / DKV_BYTES_PER_WORK;
        dkv_call_pause(s->call, n);
    }
}

dkv_slice dkv_string_read(dkv_string *s, uint64_t at, size_t len) {
    if (!dkv_string_want(s, at, len)) return (dkv_slice){0};
    dkv_slice first = dkv_string_from(s, at);
    if (len <= first.len) return (dkv_slice){first.data, len};
    uint8_t *all = dkv_call_room(s->call, len, 1);
    if (all) dkv_string_copy(s, at, len, all);
    return (dkv_slice){all, all ? len : 0};
}

/* ---- changing ---- */

/* Rule 3. NULL after a failure. */
static uint8_t *draft_of(dkv_string *s, size_t i) {
    if (s->drafts[i]) return s->drafts[i];
    dkv_slice stored = i < s->chunks->n ? stored_chunk(s, i) : (dkv_slice){0};
    uint8_t *draft = s->call->has_failed ? NULL : dkv_call_room(s->call, s->chunk_bytes, 1);
    if (draft && stored.len) memcpy(draft, stored.data, stored.len);
    s->call->work += s->chunk_bytes / DKV_BYTES_PER_WORK;
    return s->drafts[i] = draft;
}

bool dkv_string_edit(dkv_string *s, uint64_t len) {
    dkv_call *call = s->call;
    uint64_t before = s->len;
    if (len > before) s->len = len;
    if (!s->chunks) return dkv_call_widen(call, len);
    if (len > DKV_LONG_MAX) dkv_fail_size(call);
    if (call->has_failed || !allows(s, s->len - before)) return false;
    size_t n = count_chunks(s->len, s->chunk_bytes);
    s->drafts = dkv_call_room(call, n, sizeof *s->drafts);
    if (!s->drafts) return false;
    size_t i = DKV_PLANTED(SHORT_MIDDLE_ITEM) ? s->chunks->n : (size_t)(before / s->chunk_bytes);
    while (len > before && i < n && draft_of(s, i)) i++;
    return !call->has_failed;
}

void dkv_string_write(dkv_string *s, uint64_t at, dkv_slice bytes) {
    if (s->call->has_failed || !bytes.len) return;
    if (!s->chunks) {
        memcpy(s->call->value->own.data + at, bytes.data, bytes.len);
        return;
    }
    for (size_t done = 0, n; done < bytes.len; done += n) {
        size_t offset = (size_t)((at + done) % s->chunk_bytes);
        uint8_t *draft = draft_of(s, (size_t)((at + done) / s->chunk_bytes));
        if (!draft) return;
        n = least(s->chunk_bytes - offset, bytes.len - done);
        memcpy(draft + offset, bytes.data + done, n);
        dkv_call_pause(s->call, n);
    }
}

void dkv_string_store(dkv_string *s) {
    dkv_call *call = s->call;
    if (!s->drafts || call->has_failed) return;
    size_t n = count_chunks(s->len, s->chunk_bytes), n_drafts = 0;
    for (size_t i = 0; i < n; i++) n_drafts += s->drafts[i] != NULL;
    call->work += n;
    dkv_splice *splices = dkv_call_room(call, 2 * n_drafts, sizeof *splices), *next = splices;
    if (!splices) return;
    for (size_t i = 0; i < n; i++) {
        if (!s->drafts[i]) continue;
        *next++ = (dkv_splice){.at = least(i, s->chunks->n), .item.name = changed_chunk(s, i)};
        if (i < s->chunks->n) *next++ = (dkv_splice){.at = i, .removes = 1};
    }
    dkv_sequence_splice(call, s->chunks, splices, (size_t)(next - splices));
    dkv_root_store(call, DKV_TYPE_STRING, s->chunks, 1, (dkv_slice){0});
}
