#include "rpc/identity.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/err.h"
#include "model/request.h"

#define FILE_MAX 1048576u
#define TIME_MAX 32u /* bytes of a date, with the NUL */

/* ---- PEM ---- */

static int refuse(char *why, const char *path, const char *what) {
    ERR_clear_error();
    snprintf(why, DKV_DETAIL_MAX, "%.120s: %.190s", dkv_tls_path_end(path), what);
    return DKV_ERR_INVALID;
}

/* *out: the NUL-terminated contents, owned by the caller. Nothing happens if `path` is NULL. */
static int read_file(const char *path, char **out, char *why) {
    if (!path) return DKV_OK;
    FILE *file = fopen(path, "re");
    if (!file) return refuse(why, path, strerror(errno));
    char *text = calloc(1, FILE_MAX + 1);
    size_t len = text ? fread(text, 1, FILE_MAX, file) : 0;
    fclose(file);
    if (len > 0) {
        char *shorter = realloc(text, len + 1);
        *out = shorter ? shorter : text;
        return DKV_OK;
    }
    free(text);
    return refuse(why, path, "the file is empty or cannot be read");
}

/* Programs must not ask the user for passwords. */
static int no_password(char *to, int size, int writing, void *user) {
    (void)to;
    (void)size;
    (void)writing;
    (void)user;
    return 0;
}

static BIO *bio_of(const char *text) {
    return BIO_new_mem_buf(text, -1);
}

/* The first certificate in the text, owned by the caller, or NULL. */
static X509 *certificate_of(const char *text) {
    BIO *bio = bio_of(text);
    X509 *found = bio ? PEM_read_bio_X509(bio, NULL, no_password, NULL) : NULL;
    BIO_free(bio);
    ERR_clear_error();
    return found;
}

/* All certificates in the text. */
static STACK_OF(X509) * certificates_of(const char *text) {
    STACK_OF(X509) *all = sk_X509_new_null();
    BIO *bio = text ? bio_of(text) : NULL;
    X509 *next;
    while (all && bio && (next = PEM_read_bio_X509(bio, NULL, no_password, NULL))) {
        if (!sk_X509_push(all, next)) X509_free(next);
    }
    BIO_free(bio);
    ERR_clear_error();
    return all;
}

static X509_STORE *store_of(const char *text) {
    STACK_OF(X509) *all = certificates_of(text);
    X509_STORE *store = sk_X509_num(all) > 0 ? X509_STORE_new() : NULL;
    for (int i = 0; store && i < sk_X509_num(all); i++) {
        X509_STORE_add_cert(store, sk_X509_value(all, i));
    }
    /* `authority` may itself have been issued by an authority that is not in the file. */
    if (store) X509_STORE_set_flags(store, X509_V_FLAG_PARTIAL_CHAIN);
    sk_X509_pop_free(all, X509_free);
    return store;
}

/* ---- checks ---- */

static void write_time(const ASN1_TIME *time, char to[TIME_MAX]) {
    struct tm parts = {0};
    ASN1_TIME_to_tm(time, &parts);
    strftime(to, TIME_MAX, "%Y-%m-%d %H:%M UTC", &parts);
}

static int64_t seconds_of(const ASN1_TIME *time) {
    struct tm parts = {0};
    ASN1_TIME_to_tm(time, &parts);
    return timegm(&parts);
}

/* Completes "the certificate ...". */
static void explain(int problem, X509 *at, bool of_node, char *to, size_t size) {
    char when[TIME_MAX];
    switch (problem) {
    case X509_V_ERR_CERT_HAS_EXPIRED:
        write_time(X509_get0_notAfter(at), when);
        snprintf(to, size, "expired on %s: make a new one with `dkv certificates`", when);
        break;
    case X509_V_ERR_CERT_NOT_YET_VALID:
        write_time(X509_get0_notBefore(at), when);
        snprintf(to, size, "is valid only from %s on: compare the clocks", when);
        break;
    case X509_V_ERR_INVALID_PURPOSE:
        snprintf(to, size, "was not issued for %s", of_node ? "nodes" : "clients");
        break;
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
    case X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
    case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
    case X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN:
    case X509_V_ERR_CERT_SIGNATURE_FAILURE:
        snprintf(to, size,
                 "was issued by another authority: all nodes and clients need certificates of the "
                 "same one");
        break;
    default: snprintf(to, size, "is not valid: %s", X509_verify_cert_error_string(problem)); break;
    }
}

/* Returns 0 or UNAUTHENTICATED, with the end of the sentence in `why`. */
static int verify(X509_STORE *trusted, X509 *certificate, STACK_OF(X509) * others, bool of_node,
                  char *why, size_t size) {
    X509_STORE_CTX *context = X509_STORE_CTX_new();
    int purpose = of_node ? X509_PURPOSE_SSL_SERVER : X509_PURPOSE_SSL_CLIENT;
    int problem = X509_V_ERR_OUT_OF_MEM;
    X509 *at = NULL;
    if (context && X509_STORE_CTX_init(context, trusted, certificate, others) &&
        X509_STORE_CTX_set_purpose(context, purpose)) {
        bool ok = X509_verify_cert(context) == 1;
        problem = ok ? X509_V_OK : X509_STORE_CTX_get_error(context);
        at = X509_STORE_CTX_get_current_cert(context);
    }
    if (problem != X509_V_OK) explain(problem, at ? at : certificate, of_node, why, size);
    X509_STORE_CTX_free(context);
    ERR_clear_error();
    return problem == X509_V_OK ? DKV_OK : DKV_ERR_UNAUTHENTICATED;
}

int dkv_identity_check(const dkv_identity *identity, const char *certificate, const char *chain,
                       bool of_node, const char *whose, char *why) {
    char end[DKV_DETAIL_MAX / 2] = "cannot be read";
    X509 *shown = certificate_of(certificate);
    int err = DKV_ERR_UNAUTHENTICATED;
    if (shown) {
        STACK_OF(X509) *others = certificates_of(chain);
        err = verify(identity->trusted, shown, others, of_node, end, sizeof end);
        sk_X509_pop_free(others, X509_free);
        X509_free(shown);
    }
    if (err) snprintf(why, DKV_DETAIL_MAX, "%s certificate %s", whose, end);
    return err;
}

/* The id of a node must be spelled out: a wildcard would let one node act as the others. */
#define AS_ID X509_CHECK_FLAG_NO_WILDCARDS
#define AS_HOST X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS

static bool names(X509 *certificate, const char *name, unsigned as) {
    return X509_check_host(certificate, name, 0, X509_CHECK_FLAG_ALWAYS_CHECK_SUBJECT | as, NULL) ==
               1 ||
           X509_check_ip_asc(certificate, name, 0) == 1;
}

static bool text_names(const char *certificate, const char *name, unsigned as) {
    X509 *parsed = certificate_of(certificate);
    bool found = parsed && names(parsed, name, as);
    X509_free(parsed);
    ERR_clear_error();
    return found;
}

bool dkv_certificate_names(const char *certificate, const char *name) {
    return text_names(certificate, name, AS_ID);
}

int dkv_identity_check_server(const dkv_identity *identity, const char *certificate,
                              const char *chain, const char *host, char *why) {
    int err = dkv_identity_check(identity, certificate, chain, true, "its", why);
    if (err || text_names(certificate, host, AS_HOST)) return err;
    if (dkv_certificate_names(certificate, DKV_TLS_NODE_NAME)) return DKV_OK;
    snprintf(why, DKV_DETAIL_MAX, "its certificate does not name %.100s", host);
    return DKV_ERR_UNAUTHENTICATED;
}

bool dkv_certificate_is_of_node(const char *certificate) {
    X509 *parsed = certificate_of(certificate);
    bool is_of_node = parsed && X509_check_purpose(parsed, X509_PURPOSE_SSL_SERVER, 0) == 1;
    X509_free(parsed);
    return is_of_node;
}

void dkv_tls_owner_set_name(dkv_tls_owner *owner, dkv_slice name) {
    bool is_whole = name.len && name.len < sizeof owner->name && !memchr(name.data, 0, name.len);
    size_t len = is_whole ? name.len : 0;
    if (len) memcpy(owner->name, name.data, len);
    owner->name[len] = 0;
}

/* ---- loading ---- */

/* Owned by the caller, or NULL. */
static EVP_PKEY *key_of(const char *text) {
    BIO *bio = bio_of(text);
    EVP_PKEY *found = bio ? PEM_read_bio_PrivateKey(bio, NULL, no_password, NULL) : NULL;
    BIO_free(bio);
    return found;
}

static bool fits_key(X509 *certificate, const char *key) {
    EVP_PKEY *parsed = key_of(key);
    bool fits = parsed && X509_check_private_key(certificate, parsed) == 1;
    EVP_PKEY_free(parsed);
    ERR_clear_error();
    return fits;
}

bool dkv_identity_show(const dkv_identity *identity, void *context) {
    STACK_OF(X509) *all = certificates_of(identity->certificate);
    EVP_PKEY *key = key_of(identity->key);
    bool ok = key && SSL_CTX_use_certificate(context, sk_X509_value(all, 0)) == 1 &&
              SSL_CTX_use_PrivateKey(context, key) == 1;
    for (int i = 1; ok && i < sk_X509_num(all); i++) {
        ok = SSL_CTX_add1_chain_cert(context, sk_X509_value(all, i)) == 1;
    }
    sk_X509_pop_free(all, X509_free);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return ok;
}

static int check_own(const dkv_identity *identity, const dkv_tls_files *files, X509 *own,
                     char *why) {
    char text[DKV_DETAIL_MAX / 2];
    if (!fits_key(own, identity->key)) {
        return refuse(why, files->key, "is not the private key of the certificate");
    }
    STACK_OF(X509) *others = certificates_of(identity->certificate);
    int err = verify(identity->trusted, own, others, files->node != NULL, text, sizeof text);
    /* A node is a client of other nodes, too. */
    if (!err) err = verify(identity->trusted, own, others, false, text, sizeof text);
    sk_X509_pop_free(others, X509_free);
    if (err) {
        snprintf(why, DKV_DETAIL_MAX, "%.120s: this certificate %s",
                 dkv_tls_path_end(files->certificate), text);
        return DKV_ERR_INVALID;
    }
    if (!files->node || names(own, files->node, AS_ID)) return DKV_OK;
    snprintf(text, sizeof text,
             "this certificate does not name the node %.64s: its common name must be the node's id",
             files->node);
    return refuse(why, files->certificate, text);
}

/* Notes when the certificate, or an authority that vouches for it, expires first. */
static void note_end(dkv_identity *identity, X509 *own) {
    STACK_OF(X509) *others = certificates_of(identity->certificate);
    STACK_OF(X509) *chain = X509_build_chain(own, others, identity->trusted, 1, NULL, NULL);
    identity->expires_s = seconds_of(X509_get0_notAfter(own));
    for (int i = 1; i < sk_X509_num(chain); i++) {
        int64_t end_s = seconds_of(X509_get0_notAfter(sk_X509_value(chain, i)));
        if (end_s > identity->expires_s) continue;
        identity->expires_s = end_s;
        identity->authority_ends = true;
    }
    sk_X509_pop_free(chain, X509_free);
    sk_X509_pop_free(others, X509_free);
    ERR_clear_error();
}

static int parse(dkv_identity *identity, const dkv_tls_files *files, char *why) {
    identity->trusted = store_of(identity->authority);
    if (!identity->trusted) return refuse(why, files->authority, "contains no certificate");
    if (!identity->certificate) return DKV_OK;
    X509 *own = certificate_of(identity->certificate);
    if (!own) return refuse(why, files->certificate, "contains no certificate");
    int err = check_own(identity, files, own, why);
    if (!err) note_end(identity, own);
    X509_free(own);
    return err;
}

int dkv_identity_load(const dkv_tls_files *files, dkv_identity **out, char *why) {
    dkv_identity *identity = calloc(1, sizeof *identity);
    if (!identity) return DKV_ERR_NO_MEMORY;
    atomic_init(&identity->refs, 1);
    int err = read_file(files->certificate, &identity->certificate, why);
    if (!err) err = read_file(files->key, &identity->key, why);
    if (!err) err = read_file(files->authority, &identity->authority, why);
    if (!err) err = parse(identity, files, why);
    if (err) {
        dkv_identity_release(identity);
    } else {
        *out = identity;
    }
    return err;
}

dkv_identity *dkv_identity_retain(dkv_identity *identity) {
    atomic_fetch_add(&identity->refs, 1);
    return identity;
}

void dkv_identity_release(dkv_identity *identity) {
    if (!identity || atomic_fetch_sub(&identity->refs, 1) > 1) return;
    X509_STORE_free(identity->trusted);
    for (int i = 0; i < 2; i++) SSL_CTX_free(identity->contexts[i]);
    if (identity->key) OPENSSL_cleanse(identity->key, strlen(identity->key));
    free(identity->certificate);
    free(identity->key);
    free(identity->authority);
    free(identity);
}
