#include "rpc/issue.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/err.h"
#include "model/request.h"
#include "rpc/identity.h"

#define AUTHORITY "authority"
#define AUTHORITY_DAYS 3650u
#define EARLIER_S 86400               /* clocks may differ */
#define NAMES_MAX DKV_ISSUE_HOSTS_MAX /* bytes of a list of alternative names */
#define HOST_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789.:_-"

typedef struct pair {
    EVP_PKEY *key;
    X509 *certificate;
} pair;

static void pair_free(pair *p) {
    EVP_PKEY_free(p->key);
    X509_free(p->certificate);
    *p = (pair){0};
}

static int fail(char *why, int err, const char *path, const char *what) {
    ERR_clear_error();
    snprintf(why, DKV_DETAIL_MAX, "%.120s: %.190s", dkv_tls_path_end(path), what);
    return err;
}

/* ---- files ---- */

static void path_of(const dkv_issue *wanted, const char *name, const char *end, char to[PATH_MAX]) {
    snprintf(to, PATH_MAX, "%s/%s%s", wanted->directory, name, end);
}

/* Replaces the file in one step. `key` or `certificate` is NULL. */
static int write_file(const char *path, EVP_PKEY *key, X509 *certificate, char *why) {
    char unfinished[PATH_MAX + 8];
    snprintf(unfinished, sizeof unfinished, "%s.new", path);
    int fd = open(unfinished, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, key ? 0600 : 0644);
    FILE *file = fd < 0 ? NULL : fdopen(fd, "w");
    if (!file) return fail(why, DKV_ERR_IO, path, strerror(errno));
    bool ok = key ? PEM_write_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL) == 1
                  : PEM_write_X509(file, certificate) == 1;
    ok = fflush(file) == 0 && fsync(fd) == 0 && ok;
    ok = fclose(file) == 0 && ok;
    if (ok && rename(unfinished, path) == 0) return DKV_OK;
    return fail(why, DKV_ERR_IO, path, "cannot be written");
}

static int load_key(const char *path, EVP_PKEY **out, char *why) {
    FILE *file = fopen(path, "re");
    if (!file && errno == ENOENT) return DKV_ERR_NOT_FOUND;
    if (!file) return fail(why, DKV_ERR_IO, path, strerror(errno));
    *out = PEM_read_PrivateKey(file, NULL, NULL, "");
    fclose(file);
    return *out ? DKV_OK : fail(why, DKV_ERR_INVALID, path, "contains no private key");
}

/* Loads the key of `name`, or makes one. */
static int open_key(const dkv_issue *wanted, const char *name, EVP_PKEY **out, char *why) {
    char path[PATH_MAX];
    path_of(wanted, name, ".key", path);
    int err = load_key(path, out, why);
    if (err != DKV_ERR_NOT_FOUND) return err;
    *out = EVP_PKEY_Q_keygen(NULL, NULL, "EC", "P-256");
    if (!*out) return fail(why, DKV_ERR_INTERNAL, path, "OpenSSL cannot make a key");
    return write_file(path, *out, NULL, why);
}

/* ---- certificates ---- */

static bool add_extension(X509 *to, X509V3_CTX *context, int kind, const char *value) {
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, context, kind, value);
    bool added = extension && X509_add_ext(to, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return added;
}

static bool is_address(const char *host) {
    ASN1_OCTET_STRING *address = a2i_IPADDRESS(host);
    ASN1_OCTET_STRING_free(address);
    ERR_clear_error();
    return address != NULL;
}

/* Writes "DNS:n1,DNS:dkv-node,IP:10.0.0.1". False if a host contains other characters, or if there
 * are too many. */
static bool write_names(const dkv_issue *wanted, char to[NAMES_MAX]) {
    int len = snprintf(to, NAMES_MAX, "DNS:%s", wanted->name);
    if (wanted->is_node) len += snprintf(to + len, NAMES_MAX - 128, ",DNS:" DKV_TLS_NODE_NAME);
    for (const char *at = wanted->hosts; at && *at;) {
        char host[256];
        size_t host_len = strcspn(at, ",");
        if (host_len == 0 || host_len >= sizeof host || (size_t)len + host_len + 8 > NAMES_MAX)
            return false;
        snprintf(host, sizeof host, "%.*s", (int)host_len, at);
        const char *rest = strncmp(host, "*.", 2) == 0 ? host + 2 : host;
        if (!*rest || rest[strspn(rest, HOST_CHARACTERS)]) return false;
        len += snprintf(to + len, NAMES_MAX - (size_t)len, ",%s:%s",
                        is_address(host) ? "IP" : "DNS", host);
        at += host_len + (at[host_len] == ',');
    }
    return true;
}

/* No certificate outlives its issuer: nobody would accept it then. */
static bool set_end(X509 *to, const X509 *issuer, unsigned days) {
    ASN1_TIME *end = X509_getm_notAfter(to);
    if (!X509_time_adj_ex(end, (int)days, 0, NULL)) return false;
    if (!issuer || ASN1_TIME_compare(end, X509_get0_notAfter(issuer)) <= 0) return true;
    return X509_set1_notAfter(to, X509_get0_notAfter(issuer)) == 1;
}

/* Fills in what all certificates have. `issuer` has no certificate if it is this one. */
static bool fill(X509 *to, const char *name, EVP_PKEY *key, X509 *issuer, unsigned days) {
    uint8_t serial[16];
    if (RAND_bytes(serial, sizeof serial) != 1) return false;
    serial[0] = (serial[0] & 0x7f) | 0x40; /* positive, and always of the same length */
    BIGNUM *number = BN_bin2bn(serial, sizeof serial, NULL);
    X509_NAME *subject = X509_get_subject_name(to);
    bool ok = number && BN_to_ASN1_INTEGER(number, X509_get_serialNumber(to)) &&
              X509_set_version(to, 2) && /* 2 stands for version 3 */
              X509_gmtime_adj(X509_getm_notBefore(to), -EARLIER_S) && set_end(to, issuer, days) &&
              X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8, (const uint8_t *)name, -1,
                                         -1, 0) &&
              X509_set_issuer_name(to, issuer ? X509_get_subject_name(issuer) : subject) &&
              X509_set_pubkey(to, key);
    BN_free(number);
    return ok;
}

static bool make_authority(pair *authority) {
    char name[64];
    uint32_t number;
    X509V3_CTX context;
    X509 *made = authority->certificate = X509_new();
    if (!made || RAND_bytes((uint8_t *)&number, sizeof number) != 1) return false;
    snprintf(name, sizeof name, "dkv authority %08x", number); /* distinguishes clusters */
    X509V3_set_ctx(&context, made, made, NULL, NULL, 0);
    return fill(made, name, authority->key, NULL, AUTHORITY_DAYS) &&
           add_extension(made, &context, NID_basic_constraints, "critical,CA:TRUE") &&
           add_extension(made, &context, NID_key_usage, "critical,keyCertSign,cRLSign") &&
           add_extension(made, &context, NID_subject_key_identifier, "hash") &&
           X509_sign(made, authority->key, EVP_sha256()) > 0;
}

static int open_authority(const dkv_issue *wanted, pair *out, char *why) {
    char path[PATH_MAX];
    path_of(wanted, AUTHORITY, ".pem", path);
    FILE *file = fopen(path, "re");
    if (!file && errno != ENOENT) return fail(why, DKV_ERR_IO, path, strerror(errno));
    if (file) {
        out->certificate = PEM_read_X509(file, NULL, NULL, "");
        fclose(file);
        if (!out->certificate) return fail(why, DKV_ERR_INVALID, path, "contains no certificate");
        if (X509_cmp_current_time(X509_get0_notAfter(out->certificate)) < 0) {
            return fail(why, DKV_ERR_INVALID, path,
                        "this authority has expired: make a new one, in a new directory");
        }
        path_of(wanted, AUTHORITY, ".key", path);
        int err = load_key(path, &out->key, why);
        if (err != DKV_ERR_NOT_FOUND) return err;
        return fail(why, DKV_ERR_INVALID, path,
                    "is missing: only the directory with this file can make more certificates");
    }
    int err = open_key(wanted, AUTHORITY, &out->key, why);
    if (err) return err;
    if (!make_authority(out)) return fail(why, DKV_ERR_INTERNAL, path, "OpenSSL cannot make it");
    return write_file(path, NULL, out->certificate, why);
}

static bool make_certificate(const dkv_issue *wanted, const pair *authority, const char *names,
                             pair *own) {
    X509V3_CTX context;
    X509 *made = own->certificate = X509_new();
    if (!made) return false;
    X509V3_set_ctx(&context, authority->certificate, made, NULL, NULL, 0);
    const char *uses = wanted->is_node ? "serverAuth,clientAuth" : "clientAuth";
    return fill(made, wanted->name, own->key, authority->certificate, wanted->valid_days) &&
           add_extension(made, &context, NID_basic_constraints, "critical,CA:FALSE") &&
           add_extension(made, &context, NID_key_usage, "critical,digitalSignature") &&
           add_extension(made, &context, NID_ext_key_usage, uses) &&
           add_extension(made, &context, NID_subject_key_identifier, "hash") &&
           add_extension(made, &context, NID_authority_key_identifier, "keyid:always") &&
           add_extension(made, &context, NID_subject_alt_name, names) &&
           X509_sign(made, authority->key, EVP_sha256()) > 0;
}

int dkv_issue_certificate(const dkv_issue *wanted, char *why) {
    char path[PATH_MAX], names[NAMES_MAX];
    pair authority = {0}, own = {0};
    path_of(wanted, wanted->name, ".pem", path);
    if (!write_names(wanted, names)) {
        return fail(why, DKV_ERR_INVALID, wanted->name, "its host names are not allowed");
    }
    int err = open_authority(wanted, &authority, why);
    if (!err) err = open_key(wanted, wanted->name, &own.key, why);
    if (!err && !make_certificate(wanted, &authority, names, &own)) {
        err = fail(why, DKV_ERR_INTERNAL, path, "OpenSSL cannot make this certificate");
    }
    if (!err) err = write_file(path, NULL, own.certificate, why);
    pair_free(&authority);
    pair_free(&own);
    return err;
}

/* ---- the hosts of an existing certificate ---- */

/* Writes a host name or an IP address; "" for other kinds of names. */
static void write_host(const GENERAL_NAME *name, char *to, size_t size) {
    int kind;
    const ASN1_STRING *value = GENERAL_NAME_get0_value(name, &kind);
    to[0] = 0;
    if (kind != GEN_DNS && kind != GEN_IPADD) return;
    const uint8_t *bytes = ASN1_STRING_get0_data(value);
    int len = ASN1_STRING_length(value);
    if (kind == GEN_DNS) {
        snprintf(to, size, "%.*s", len, (const char *)bytes);
    } else if (len == 4 || len == 16) {
        inet_ntop(len == 4 ? AF_INET : AF_INET6, bytes, to, (socklen_t)size);
    }
}

void dkv_issue_hosts(const char *directory, const char *name, char to[DKV_ISSUE_HOSTS_MAX]) {
    char path[PATH_MAX], host[256];
    path_of(&(dkv_issue){.directory = directory}, name, ".pem", path);
    FILE *file = fopen(path, "re");
    X509 *found = file ? PEM_read_X509(file, NULL, NULL, "") : NULL;
    if (file) fclose(file);
    GENERAL_NAMES *names = found ? X509_get_ext_d2i(found, NID_subject_alt_name, NULL, NULL) : NULL;
    size_t len = 0;
    to[0] = 0;
    for (int i = 0; i < sk_GENERAL_NAME_num(names) && len < DKV_ISSUE_HOSTS_MAX; i++) {
        write_host(sk_GENERAL_NAME_value(names, i), host, sizeof host);
        if (!host[0] || strcmp(host, name) == 0 || strcmp(host, DKV_TLS_NODE_NAME) == 0) continue;
        len += (size_t)snprintf(to + len, DKV_ISSUE_HOSTS_MAX - len, "%s%s", len ? "," : "", host);
    }
    GENERAL_NAMES_free(names);
    X509_free(found);
    ERR_clear_error();
}
