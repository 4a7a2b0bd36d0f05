#include "password_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "model/user.h"

/* The length, and the parameters of scrypt, are those of `dkv password`. */
#define PASSWORD_MAX 256u
#define SCRYPT_MEMORY_MAX (UINT64_C(64) << 20)

typedef struct password {
    char text[PASSWORD_MAX + 3]; /* room for a line break, and to notice that more follows */
    size_t len;
} password;

static const char *read_password(const char *path, password *out) {
    static const char rule[] = "expected one line of 1 to 256 printable ASCII characters";
    struct stat found;
    if (stat(path, &found) == 0 && !S_ISREG(found.st_mode)) return "not a regular file";
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t len = fd < 0 ? -1 : read(fd, out->text, sizeof out->text);
    int error = errno;
    if (fd >= 0) close(fd);
    if (len < 0) return strerror(error);
    if (len && out->text[len - 1] == '\n') len--;
    if (len && out->text[len - 1] == '\r') len--;
    out->len = (size_t)len;
    for (size_t i = 0; i < out->len; i++) {
        if (out->text[i] < ' ' || out->text[i] > '~') return rule;
    }
    return out->len >= 1 && out->len <= PASSWORD_MAX ? NULL : rule;
}

static char *append_hex(char *at, const uint8_t *bytes, size_t len) {
    *at++ = ':';
    for (size_t i = 0; i < len; i++) at += sprintf(at, "%02x", bytes[i]);
    return at;
}

static const char *hash(const password *plain, const char *user, char *out) {
    dkv_password p = {.n = 32768, .r = 8, .p = 1};
    uint8_t salt[EVP_MAX_MD_SIZE];
    if (!EVP_Digest(user, strlen(user), salt, NULL, EVP_sha256(), NULL) ||
        !EVP_PBE_scrypt(plain->text, plain->len, salt, sizeof p.salt, p.n, p.r, p.p,
                        SCRYPT_MEMORY_MAX, p.key, sizeof p.key)) {
        return "out of memory";
    }
    out += sprintf(out, "scrypt:%" PRIu64 ":%" PRIu64 ":%" PRIu64, p.n, p.r, p.p);
    append_hex(append_hex(out, salt, sizeof p.salt), p.key, sizeof p.key);
    return NULL;
}

const char *dkv_password_file_hash(const char *path, const char *user,
                                   char out[DKV_PASSWORD_HASH_BYTES]) {
    password plain = {0};
    const char *fault = read_password(path, &plain);
    if (!fault) fault = hash(&plain, user, out);
    OPENSSL_cleanse(&plain, sizeof plain);
    return fault;
}
