/* The commands of typed.h as nodes get them. */
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "campaign/workloads/scripts.h"
#include "campaign/workloads/typed_state.h"

#define WORDS_MAX 8u

/* Single capitals stand for arguments:
 *
 *     K  the key          T  the time to live              O  the offset
 *     F  the field        S  the script that writes        B  the offset in bits
 *     I  the item         R  the script that reads         E  the last offset of a part
 *     D  the item twice   V  a value of the largest size */
static const char *const words[][WORDS_MAX] = {
    [DKV_DO_RPUSH] = {"RPUSH", "K", "I"},
    [DKV_DO_LPOP] = {"LPOP", "K"},
    [DKV_DO_LRANGE] = {"LRANGE", "K", "0", "-1"},
    [DKV_DO_SCRIPT] = {"EVAL", "S", "1", "K", "I"},
    [DKV_DO_READ_SCRIPT] = {"EVAL_RO", "R", "1", "K"},
    [DKV_DO_HSET] = {"HSET", "K", "F", "I"},
    [DKV_DO_HDEL] = {"HDEL", "K", "F"},
    [DKV_DO_HGETALL] = {"HGETALL", "K"},
    [DKV_DO_HSET_TOO_MUCH] = {"HSET", "K", "F", "I", "z", "V"},
    [DKV_DO_HSETEX] = {"HSETEX", "K", "PX", "T", "FIELDS", "1", "F", "I"},
    [DKV_DO_HPEXPIRE] = {"HPEXPIRE", "K", "T", "FIELDS", "1", "F"},
    [DKV_DO_HPERSIST] = {"HPERSIST", "K", "FIELDS", "1", "F"},
    [DKV_DO_APPEND] = {"APPEND", "K", "I"},
    [DKV_DO_GETDEL] = {"GETDEL", "K"},
    [DKV_DO_GETRANGE] = {"GETRANGE", "K", "0", "-1"},
    [DKV_DO_GET_PART] = {"GETRANGE", "K", "O", "E"},
    [DKV_DO_SETRANGE] = {"SETRANGE", "K", "O", "D"},
    [DKV_DO_SETBIT] = {"SETBIT", "K", "B", "1"},
    [DKV_DO_SETNX] = {"SETNX", "K", "I"},
    [DKV_DO_DEL] = {"DEL", "K"},
    [DKV_DO_TYPE] = {"TYPE", "K"},
    [DKV_DO_PEXPIRE] = {"PEXPIRE", "K", "T"},
};

typedef char word_room[DKV_SCRIPT_BYTES_MAX];

static dkv_slice number(word_room room, unsigned value) {
    snprintf(room, sizeof(word_room), "%u", value);
    return dkv_slice_of(room);
}

static int encode_one(const typed_key *key, dkv_typed_command c, uint32_t ttl_ms, dkv_buf *list) {
    char twice[] = {c.item, c.item, 0}, field[] = {dkv_typed_field(c.item), 0};
    word_room rooms[WORDS_MAX];
    uint8_t *large = c.verb == DKV_DO_HSET_TOO_MUCH ? calloc(1, DKV_VALUE_MAX) : NULL;
    if (c.verb == DKV_DO_HSET_TOO_MUCH && !large) return DKV_ERR_NO_MEMORY;
    dkv_slice at[WORDS_MAX];
    size_t n = 0;
    for (const char *word; n < WORDS_MAX && (word = words[c.verb][n]); n++) {
        switch (word[1] ? 0 : word[0]) {
        case 'K': at[n] = dkv_slice_of(key->name); break;
        case 'F': at[n] = dkv_slice_of(field); break;
        case 'I': at[n] = dkv_slice_of(twice + 1); break;
        case 'D': at[n] = dkv_slice_of(twice); break;
        case 'T': at[n] = number(rooms[n], ttl_ms); break;
        case 'O': at[n] = number(rooms[n], c.offset); break;
        case 'B': at[n] = number(rooms[n], 8u * c.offset); break;
        case 'E': at[n] = number(rooms[n], c.offset + DKV_TYPED_PART_BYTES - 1); break;
        case 'S': at[n] = dkv_scripts_vary(DKV_TYPED_SCRIPT, c.variant, rooms[n]); break;
        case 'R': at[n] = dkv_scripts_vary(DKV_READ_SCRIPT, c.variant, rooms[n]); break;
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
