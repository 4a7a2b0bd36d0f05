#include "model/transaction.h"

#include "base/err.h"
#include "model/commands.h"

#define HEAD_BYTES 10u
#define WATCH_BYTES 25u /* version 16, since 8, was_present 1 */

/* ---- conditions ---- */

int dkv_conditions_add(dkv_buf *list, const dkv_expectation *condition) {
    uint8_t head[HEAD_BYTES] = {(uint8_t)condition->kind, condition->database}, watch[WATCH_BYTES];
    dkv_slice operand = condition->kind == DKV_EXPECT_ABSENT ? (dkv_slice){0} : condition->bytes;
    if (condition->kind == DKV_EXPECT_WATCH) {
        dkv_put_le64(watch, condition->watch.version.hlc);
        dkv_put_le64(watch + 8, condition->watch.version.origin);
        dkv_put_le64(watch + 16, condition->watch.since);
        watch[24] = condition->watch.was_present;
        operand = (dkv_slice){watch, sizeof watch};
    }
    dkv_put_le32(head + 2, (uint32_t)condition->key.len);
    dkv_put_le32(head + 6, (uint32_t)operand.len);
    int err = dkv_buf_reserve(list, sizeof head + condition->key.len + operand.len);
    if (!err) err = dkv_buf_append(list, (dkv_slice){head, sizeof head});
    if (!err) err = dkv_buf_append(list, condition->key);
    return err ? err : dkv_buf_append(list, operand);
}

static bool operand_fits(unsigned kind, size_t len) {
    switch (kind) {
    case DKV_EXPECT_ABSENT: return len == 0;
    case DKV_EXPECT_VALUE: return len <= DKV_VALUE_MAX;
    case DKV_EXPECT_SHA256: return len == DKV_SHA256_BYTES;
    case DKV_EXPECT_WATCH: return len == WATCH_BYTES;
    default: return false;
    }
}

int dkv_conditions_check(dkv_slice list) {
    int count = 0;
    for (; list.len; count++) {
        if (list.len < HEAD_BYTES || list.data[1] >= DKV_DATABASES) return DKV_ERR_PROTOCOL;
        size_t key_len = dkv_le32(list.data + 2), len = dkv_le32(list.data + 6);
        if (!key_len || key_len > DKV_KEY_MAX || !operand_fits(list.data[0], len) ||
            HEAD_BYTES + key_len + len > list.len) {
            return DKV_ERR_PROTOCOL;
        }
        dkv_conditions_next(&list);
    }
    return count;
}

dkv_expectation dkv_conditions_next(dkv_slice *list) {
    const uint8_t *head = list->data;
    dkv_expectation condition = {.kind = head[0], .database = head[1]};
    condition.key = (dkv_slice){head + HEAD_BYTES, dkv_le32(head + 2)};
    dkv_slice operand = {condition.key.data + condition.key.len, dkv_le32(head + 6)};
    list->data = operand.data + operand.len;
    list->len -= (size_t)(list->data - head);
    if (condition.kind == DKV_EXPECT_WATCH) {
        dkv_version version = {dkv_le64(operand.data), dkv_le64(operand.data + 8)};
        condition.watch = (dkv_watch){version, dkv_le64(operand.data + 16), operand.data[24] != 0};
    } else {
        condition.bytes = operand;
    }
    return condition;
}

bool dkv_expectation_fits(const dkv_expectation *condition, dkv_slice bytes) {
    uint8_t hash[DKV_SHA256_BYTES];
    if (condition->kind == DKV_EXPECT_VALUE) return dkv_slice_eq(condition->bytes, bytes);
    if (condition->kind != DKV_EXPECT_SHA256) return false;
    dkv_hash_bytes(bytes, hash);
    return dkv_slice_eq(condition->bytes, (dkv_slice){hash, sizeof hash});
}

/* ---- grants ---- */

static int add_pair(dkv_buf *grant, dkv_slice first, dkv_slice second) {
    return dkv_commands_add(grant, (dkv_args){(dkv_slice[]){first, second}, 2});
}

static int add_prefixes(dkv_buf *grant, const char *right, const dkv_prefixes *prefixes) {
    int err = DKV_OK;
    for (size_t i = 0; !err && i < prefixes->n; i++) {
        err = add_pair(grant, dkv_slice_of(right), dkv_slice_of(prefixes->all[i]));
    }
    return err;
}

int dkv_grant_write(dkv_buf *grant, const dkv_user *user) {
    uint8_t databases[2];
    dkv_put_le16(databases, user->databases ? user->databases : 1);
    int err = add_pair(grant, dkv_slice_of(user->name), (dkv_slice){databases, sizeof databases});
    if (!err) err = add_prefixes(grant, "r", &user->read);
    return err ? err : add_prefixes(grant, "w", &user->write);
}

dkv_slice dkv_grant_user(dkv_slice grant) {
    return grant.len ? dkv_commands_skip(&grant) : grant;
}

/* Takes a command. Returns false unless it has two arguments. */
static bool take_pair(dkv_slice *grant, dkv_slice *first, dkv_slice *second) {
    bool is_pair = dkv_le32(grant->data) == 2;
    *first = dkv_commands_skip(grant);
    if (!is_pair) return false;
    const uint8_t *rest = first->data + first->len;
    *second = (dkv_slice){rest + 4, dkv_le32(rest)};
    return true;
}

bool dkv_grant_allows(dkv_slice grant, uint8_t database, dkv_slice key, bool writes) {
    dkv_slice word, bytes;
    if (!grant.len) return true;
    if (!take_pair(&grant, &word, &bytes) || bytes.len != 2) return false;
    if (database >= DKV_DATABASES || !(dkv_le16(bytes.data) >> database & 1)) return false;
    while (grant.len && take_pair(&grant, &word, &bytes)) {
        bool covers = bytes.len <= key.len && dkv_slice_eq(bytes, (dkv_slice){key.data, bytes.len});
        if (covers && dkv_slice_is_word(word, writes ? "w" : "r")) return true;
    }
    return false;
}
