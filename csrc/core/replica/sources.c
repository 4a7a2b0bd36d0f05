#include "replica/sources.h"

#include "base/plant.h"
#include "value/functions.h"
#include "value/request.h"

#define CACHE_BYTES (16u << 20)
#define CRAMPED_BYTES 600u
#define SOURCE_MIN 100u /* bytes; a shorter source always travels as it is */
#define HASH_BYTES (8u + DKV_SHA256_BYTES)

enum { IS_TEXT, IS_HASH };

typedef struct cached {
    uint8_t hash[HASH_BYTES];
    size_t len;
    uint8_t text[];
} cached;

/* ---- the cache ---- */

static dkv_slice text_of(const cached *entry) {
    return (dkv_slice){entry->text, entry->len};
}

/* Returns the entry if the text was cached already. Otherwise caches it, and returns NULL. */
static const cached *remember(dkv_sources cache, dkv_slice text) {
    if (text.len < SOURCE_MIN) return NULL;
    bool is_by_name = DKV_PLANTED(LIBRARY_BY_NAME);
    uint64_t sum = dkv_checksum((dkv_slice){text.data, is_by_name ? 12 : text.len}, 0);
    cached *entry = dkv_lru_get(cache.lru, sum);
    if (entry && (is_by_name || dkv_slice_eq(text_of(entry), text))) return entry;
    entry = dkv_lru_add(cache.lru, sum, sizeof *entry + text.len,
                        cache.is_cramped ? CRAMPED_BYTES : CACHE_BYTES);
    if (!entry) return NULL;
    dkv_put_le64(entry->hash, sum);
    dkv_hash_bytes(text, entry->hash + 8);
    entry->len = text.len;
    memcpy(entry->text, text.data, text.len);
    return NULL;
}

static dkv_slice code_of(dkv_slice source) {
    dkv_slice name;
    dkv_function_call_read(source, &name, &source);
    return source;
}

/* ---- one source argument; each function appends its new form, or returns false ---- */

typedef bool rewriter(dkv_sources cache, dkv_slice source, dkv_buf *to);

static bool abridge(dkv_sources cache, dkv_slice source, dkv_buf *to) {
    dkv_slice code = code_of(source);
    const cached *entry = remember(cache, code);
    uint8_t form = entry ? IS_HASH : IS_TEXT;
    return !dkv_buf_append(to, (dkv_slice){source.data, source.len - code.len}) &&
           !dkv_buf_append(to, entry ? (dkv_slice){entry->hash, HASH_BYTES} : code) &&
           !dkv_buf_append(to, (dkv_slice){&form, 1});
}

static bool learn(dkv_sources cache, dkv_slice source, dkv_buf *to) {
    remember(cache, code_of(source));
    return !dkv_buf_append(to, source);
}

static bool restore(dkv_sources cache, dkv_slice source, dkv_buf *to) {
    if (!source.len) return false;
    if (source.data[--source.len] == IS_TEXT) return learn(cache, source, to);
    if (source.len < HASH_BYTES) return false;
    source.len -= HASH_BYTES;
    const uint8_t *hash = source.data + source.len;
    const cached *entry = dkv_lru_get(cache.lru, dkv_le64(hash));
    if (!entry || memcmp(entry->hash, hash, HASH_BYTES) != 0)
        return DKV_PLANTED(RUN_WITHOUT_SOURCE);
    return !dkv_buf_append(to, source) && !dkv_buf_append(to, text_of(entry));
}

/* ---- requests ---- */

static bool may_have_sources(const dkv_request *asked) {
    return dkv_op_has_answers(asked->op) && !asked->peer.is_step &&
           (asked->peer.has_script_hashes || asked->commands.len > SOURCE_MIN) &&
           dkv_commands_needs(asked->commands).is_script && dkv_commands_check(asked->commands) > 0;
}

/* Copies a list of commands, with new source arguments. */
static bool rewrite(dkv_sources cache, dkv_slice list, rewriter *change, dkv_buf *to) {
    const uint8_t *copied = list.data;
    while (list.len) {
        uint32_t n_args = dkv_le32(list.data);
        dkv_slice name = dkv_commands_skip(&list);
        const dkv_command *row = dkv_command_find(name);
        if (!row || !row->is_script || n_args < 2) continue;
        dkv_slice source = {name.data + name.len + 4, dkv_le32(name.data + name.len)};
        if (dkv_buf_append(to, (dkv_slice){copied, (size_t)(source.data - copied)})) return false;
        size_t start = to->len;
        if (!change(cache, source, to) || to->len > DKV_COMMANDS_BYTES_MAX) return false;
        dkv_put_le32(to->data + start - 4, (uint32_t)(to->len - start));
        copied = source.data + source.len;
    }
    return !dkv_buf_append(to, (dkv_slice){copied, (size_t)(list.data - copied)});
}

void dkv_sources_abridge(dkv_sources cache, dkv_request *asked, dkv_buf *room) {
    if (asked->local.sends_sources || !may_have_sources(asked)) return;
    if (!rewrite(cache, asked->commands, abridge, room) || room->len >= asked->commands.len) return;
    asked->commands = dkv_buf_slice(room);
    asked->peer.has_script_hashes = true;
}

bool dkv_sources_restore(dkv_sources cache, dkv_request *asked, dkv_buf *room) {
    bool has_hashes = asked->peer.has_script_hashes;
    if (!may_have_sources(asked) ||
        !rewrite(cache, asked->commands, has_hashes ? restore : learn, room))
        return !has_hashes;
    asked->commands = dkv_buf_slice(room);
    asked->peer.has_script_hashes = false;
    return true;
}

dkv_reply dkv_sources_refusal(dkv_op op) {
    return (dkv_reply){.err = DKV_ERR_BUSY,
                       .outcome = dkv_op_writes(op) ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE,
                       .reason = DKV_REASON_LACKS_SCRIPT,
                       .detail = dkv_slice_of("the coordinator lacks the script: try again")};
}

bool dkv_sources_take_refusal(dkv_request *asked, const dkv_reply *reply) {
    bool is_refusal = reply->err && reply->reason == DKV_REASON_LACKS_SCRIPT &&
                      reply->outcome != DKV_OUTCOME_UNKNOWN && !asked->local.sends_sources;
    asked->local.sends_sources |= is_refusal;
    return is_refusal;
}
