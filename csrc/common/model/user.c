#include "model/user.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "model/record.h"

#define N_MAX 131072u
#define R_MAX 16u
#define P_MAX 16u
#define MEMORY_MAX 268435456u

static bool read_hex(const char *text, uint8_t *to, size_t len) {
    if (strspn(text, "0123456789abcdef") < 2 * len) return false;
    for (size_t i = 0; i < len; i++) sscanf(text + 2 * i, "%2" SCNx8, &to[i]);
    return true;
}

bool dkv_password_parse(const char *stored, dkv_password *out) {
    int end = 0;
    int found = sscanf(stored, "scrypt:%7" SCNu64 ":%3" SCNu64 ":%3" SCNu64 ":%n", &out->n, &out->r,
                       &out->p, &end);
    const char *salt = stored + end, *key = salt + 2 * sizeof out->salt + 1;
    if (found != 3 || !end || strlen(salt) != 2 * (sizeof out->salt + sizeof out->key) + 1) {
        return false;
    }
    bool in_range = out->n >= 2 && out->n <= N_MAX && (out->n & (out->n - 1)) == 0 && out->r >= 1 &&
                    out->r <= R_MAX && out->p >= 1 && out->p <= P_MAX &&
                    128 * out->n * out->r <= MEMORY_MAX;
    return in_range && key[-1] == ':' && read_hex(salt, out->salt, sizeof out->salt) &&
           read_hex(key, out->key, sizeof out->key);
}

static uint64_t sum_of_text(const char *text, uint64_t sum) {
    /* Also the NUL, so that "a", "b" differs from "ab". */
    return dkv_checksum((dkv_slice){(const uint8_t *)text, strlen(text) + 1}, sum);
}

static uint64_t sum_of_prefixes(const dkv_prefixes *prefixes, uint64_t sum) {
    sum = dkv_checksum(dkv_slice_of("rights"), sum);
    for (size_t i = 0; i < prefixes->n; i++) sum = sum_of_text(prefixes->all[i], sum);
    return sum;
}

uint64_t dkv_users_sum(const dkv_users *users) {
    uint64_t sum = 0;
    for (size_t i = 0; i < users->n; i++) {
        const dkv_user *user = &users->all[i];
        sum = sum_of_text(user->name, sum);
        sum = sum_of_text(user->password ? user->password : "", sum);
        sum = sum_of_prefixes(&user->read, sum);
        sum = sum_of_prefixes(&user->write, sum);
        sum = sum_of_text(user->is_admin ? "admin" : "", sum);
        if (user->runs_scripts) sum = sum_of_text("scripts", sum);
        /* Releases without databases must arrive at the same sum for the same rights. */
        uint8_t databases[2];
        dkv_put_le16(databases, user->databases);
        if (user->databases > 1) sum = dkv_checksum((dkv_slice){databases, 2}, sum);
    }
    return users->n && !sum ? 1 : sum;
}

bool dkv_user_has_database(const dkv_user *user, uint8_t database) {
    if (!user->databases) return database == 0;
    return database < DKV_DATABASES && user->databases >> database & 1;
}

bool dkv_prefixes_cover(const dkv_prefixes *prefixes, dkv_slice start) {
    for (size_t i = 0; i < prefixes->n; i++) {
        size_t len = strlen(prefixes->all[i]);
        if (len == 0) return true;
        if (len <= start.len && memcmp(prefixes->all[i], start.data, len) == 0) return true;
    }
    return false;
}

static void prefixes_free(dkv_prefixes *prefixes) {
    for (size_t i = 0; i < prefixes->n; i++) free(prefixes->all[i]);
    free(prefixes->all);
}

void dkv_users_free(dkv_users *users) {
    for (size_t i = 0; i < users->n; i++) {
        dkv_user *user = &users->all[i];
        free(user->name);
        free(user->password);
        prefixes_free(&user->read);
        prefixes_free(&user->write);
    }
    free(users->all);
    *users = (dkv_users){0};
}
