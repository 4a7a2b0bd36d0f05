/* The commands of typed.h as nodes get them. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "campaign/workloads/scripts.h"
#include "campaign/workloads/typed_state.h"

/* In the words, K stands for the key, F for the field, I for the item, T for the time to live, S
 * for the script, and V for a value of the largest size. */
static const char *const words[][6] = {
    [DKV_DO_RPUSH] = {"RPUSH", "K", "I"},
    [DKV_DO_LPOP] = {"LPOP", "K"},
    [DKV_DO_LRANGE] = {"LRANGE", "K", "0", "-1"},
    [DKV_DO_SCRIPT] = {"EVAL", "S", "1", "K", "I"},
    [DKV_DO_HSET] = {"HSET", "K", "F", "I"},
    [DKV_DO_HDEL] = {"HDEL", "K", "F"},
    [DKV_DO_HGETALL] = {"HGETALL", "K"},
    [DKV_DO_HSET_TOO_MUCH] = {"HSET", "K", "F", "I", "z", "V"},
    [DKV_DO_APPEND] = {"APPEND", "K", "I"},
    [DKV_DO_GETDEL] = {"GETDEL", "K"},
    [DKV_DO_GETRANGE] = {"GETRANGE", "K", "0", "-1"},
    [DKV_DO_SETNX] = {"SETNX", "K", "I"},
    [DKV_DO_DEL] = {"DEL", "K"},
    [DKV_DO_TYPE] = {"TYPE", "K"},
    [DKV_DO_PEXPIRE] = {"PEXPIRE", "K", "T"},
};

static int encode_one(const typed_key *key, dkv_typed_command c, uint32_t ttl_ms, dkv_buf *list) {
    char item[] = {c.item, 0}, field[] = {dkv_typed_field(c.item), 0}, ttl[16];
    snprintf(ttl, sizeof ttl, "%u", ttl_ms);
    uint8_t *large = c.verb == DKV_DO_HSET_TOO_MUCH ? calloc(1, DKV_VALUE_MAX) : NULL;
    if (c.verb == DKV_DO_HSET_TOO_MUCH && !large) return DKV_ERR_NO_MEMORY;
    dkv_slice at[6];
    size_t n = 0;
    for (const char *word; n < 6 && (word = words[c.verb][n]); n++) {
        switch (word[1] ? 0 : word[0]) {
        case 'K': at[n] = dkv_slice_of(key->name); break;
        case 'F': at[n] = dkv_slice_of(field); break;
        case 'I': at[n] = dkv_slice_of(item); break;
        case 'T': at[n] = dkv_slice_of(ttl); break;
        case 'S': at[n] = dkv_slice_of(DKV_TYPED_SCRIPT); break;
        case 'V': at[n] = (dkv_slice){large, DKV_VALUE_MAX}; break;
        default: at[n] = dkv_slice_of(word);
        }
    }
    int err = dkv_commands_add(list, (dkv_args){at, n});
    free(large);
    return err;
}

int dkv_typed_encode(const typed_key *key, const typed_entry *entry, dkv_buf *list) {
    int err = DKV_OK;
    for (unsigned i = 0; !err && i < entry->op.n; i++) {
        err = encode_one(key, entry->op.commands[i], entry->ttl_ms, list);
    }
    return err;
}
