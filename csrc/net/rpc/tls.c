#include "rpc/tls.h"

#include <grpc/grpc_security.h>
#include <grpc/support/alloc.h>
#include <grpc/support/string_util.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include "base/err.h"
#include "rpc/clock.h"
#include "rpc/internal.h"

#define N_FILES 3u
#define CHECK_NS 1000000000LL           /* between two looks at the files */
#define WARNING_NS (86400 * CHECK_NS)   /* between two warnings that the certificate expires ... */
#define WARNING_S ((int64_t)30 * 86400) /* ... which begin so long before it does */
#define VERDICT "dkv_verdict"           /* a property of each connection, see judge */
#define OF_NODE "node"
#define OF_CLIENT "client"

/* After a failed connection, gRPC keeps the credentials until it would have connected again, even
 * if it was shut down. Then it frees them on a thread of its own, possibly while the process exits.
 * So OpenSSL must not free its state at exit. Only the first call of OpenSSL can ask for that. */
__attribute__((constructor)) static void keep_openssl_at_exit(void) {
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
}

/* Tells whether a file has changed. */
typedef struct stamp {
    dev_t device;
    ino_t inode;
    off_t size;
    struct timespec changed;
} stamp;

struct dkv_tls {
    char *paths[N_FILES]; /* certificate, key, authority */
    char *node;
    dkv_identity *identity;
    uint64_t version;                /* of `identity`: 1, 2, ... */
    uint64_t served;                 /* the version that was last offered to the server's gRPC */
    _Atomic(dkv_identity *) offered; /* owned; NULL: gRPC has taken it */
    stamp stamps[N_FILES];
    bool is_outdated; /* the latest files cannot be used */
    int64_t checked_ns;
    int64_t warned_ns; /* 0: never */
    void (*log)(void *user, const dkv_notice *notice);
    void *log_user;
};

/* ---- the log ---- */

static void write_log(const dkv_tls *tls, dkv_log_level level, const char *event,
                      const char *text) {
    if (tls->log) {
        tls->log(tls->log_user, &(dkv_notice){.level = level, .event = event, .text = text});
    }
}

static bool is_due(int64_t *last_ns, int64_t pause_ns) {
    int64_t now_ns = dkv_monotonic_ns();
    if (*last_ns && now_ns - *last_ns < pause_ns) return false;
    *last_ns = now_ns;
    return true;
}

static void warn_if_expiring(dkv_tls *tls) {
    int64_t left_s = tls->identity->expires_s - time(NULL);
    char text[DKV_DETAIL_MAX];
    bool is_authority = tls->identity->authority_ends;
    const char *what = is_authority ? "the authority of this certificate" : "this certificate";
    const char *remedy = is_authority
                             ? "a new authority with `dkv certificates`, in a new directory"
                             : "a new one with `dkv certificates`";
    if (!tls->log || !tls->identity->certificate || left_s > WARNING_S) return;
    if (!is_due(&tls->warned_ns, WARNING_NS)) return;
    if (left_s > 0) {
        snprintf(text, sizeof text,
                 "%.120s: %s expires in %d days: make %s, or no new connection will succeed",
                 dkv_tls_path_end(tls->paths[0]), what, (int)(left_s / 86400), remedy);
    } else {
        snprintf(text, sizeof text,
                 "%.120s: %s has expired: no new connection succeeds until you make %s",
                 dkv_tls_path_end(tls->paths[0]), what, remedy);
    }
    write_log(tls, DKV_LOG_WARN, "certificate_expires", text);
}

/* ---- files ---- */

static dkv_tls_files files_of(const dkv_tls *tls) {
    return (dkv_tls_files){tls->paths[0], tls->paths[1], tls->paths[2], tls->node};
}

/* Returns true if a file has changed since the last call. */
static bool note_stamps(dkv_tls *tls) {
    bool changed = false;
    for (size_t i = 0; i < N_FILES; i++) {
        struct stat now = {0};
        stamp *last = &tls->stamps[i];
        if (tls->paths[i]) stat(tls->paths[i], &now);
        changed = changed || now.st_dev != last->device || now.st_ino != last->inode ||
                  now.st_size != last->size || now.st_mtim.tv_sec != last->changed.tv_sec ||
                  now.st_mtim.tv_nsec != last->changed.tv_nsec;
        *last = (stamp){now.st_dev, now.st_ino, now.st_size, now.st_mtim};
    }
    return changed;
}

/* Files may be replaced one after the other, so a failure is tried again. */
static void reload(dkv_tls *tls, bool changed) {
    char why[DKV_DETAIL_MAX], text[DKV_DETAIL_MAX + 64];
    dkv_tls_files files = files_of(tls);
    dkv_identity *loaded;
    int err = dkv_identity_load(&files, &loaded, why);
    tls->is_outdated = err != DKV_OK;
    if (!err) {
        dkv_identity_release(tls->identity);
        tls->identity = loaded;
        tls->version++;
        tls->warned_ns = 0;
        write_log(tls, DKV_LOG_INFO, "certificate_loaded",
                  "the TLS files have changed: new connections use the new ones");
    } else if (changed && err == DKV_ERR_INVALID) {
        snprintf(text, sizeof text, "%s; new connections use the former TLS files", why);
        write_log(tls, DKV_LOG_ERROR, "certificate_not_loaded", text);
    }
}

dkv_identity *dkv_tls_identity(dkv_tls *tls) {
    if (is_due(&tls->checked_ns, CHECK_NS)) {
        bool changed = note_stamps(tls);
        if (changed || tls->is_outdated) reload(tls, changed);
        warn_if_expiring(tls);
    }
    return tls->identity;
}

int64_t dkv_tls_expires_s(dkv_tls *tls) {
    return dkv_tls_identity(tls)->expires_s;
}

static bool copy_text(const char *from, char **to) {
    *to = from ? strdup(from) : NULL;
    return *to || !from;
}

int dkv_tls_new(const dkv_tls_files *files, dkv_tls **out, char *why) {
    dkv_tls *tls = calloc(1, sizeof *tls);
    if (!tls) return DKV_ERR_NO_MEMORY;
    bool copied = copy_text(files->certificate, &tls->paths[0]) &&
                  copy_text(files->key, &tls->paths[1]) &&
                  copy_text(files->authority, &tls->paths[2]) && copy_text(files->node, &tls->node);
    note_stamps(tls);
    tls->checked_ns = dkv_monotonic_ns();
    tls->version = 1;
    int err = copied ? dkv_identity_load(files, &tls->identity, why) : DKV_ERR_NO_MEMORY;
    if (err) {
        dkv_tls_del(tls);
    } else {
        *out = tls;
    }
    return err;
}

void dkv_tls_set_log(dkv_tls *tls, void (*log)(void *user, const dkv_notice *notice), void *user) {
    tls->log = log;
    tls->log_user = user;
    warn_if_expiring(tls);
}

void dkv_tls_del(dkv_tls *tls) {
    if (!tls) return;
    for (size_t i = 0; i < N_FILES; i++) free(tls->paths[i]);
    free(tls->node);
    dkv_identity_release(tls->identity);
    dkv_identity_release(atomic_load(&tls->offered));
    free(tls);
}

/* ---- connecting to a server ---- */

/* Checks the server's certificate, on any thread. */
typedef struct verifier {
    grpc_tls_certificate_verifier_external external;
    dkv_identity *identity;
    char node[]; /* the id that the certificate must name; empty: this is a client */
} verifier;

static int check_server(const verifier *v, const char *certificate, const char *chain,
                        const char *host, char *why) {
    if (!*v->node) return dkv_identity_check_server(v->identity, certificate, chain, host, why);
    int err = dkv_identity_check(v->identity, certificate, chain, true, "its", why);
    if (err || dkv_certificate_names(certificate, v->node)) return err;
    snprintf(why, DKV_DETAIL_MAX, "its certificate does not name %.100s", v->node);
    return DKV_ERR_UNAUTHENTICATED;
}

static int verify(void *user, grpc_tls_custom_verification_check_request *request,
                  grpc_tls_on_custom_verification_check_done_cb callback, void *callback_arg,
                  grpc_status_code *status, char **details) {
    (void)callback;
    (void)callback_arg;
    char why[DKV_DETAIL_MAX], text[DKV_DETAIL_MAX + 16];
    const char *certificate = request->peer_info.peer_cert;
    int err = check_server(user, certificate ? certificate : "",
                           request->peer_info.peer_cert_full_chain, request->target_name, why);
    *status = err ? GRPC_STATUS_UNAUTHENTICATED : GRPC_STATUS_OK;
    if (err) {
        snprintf(text, sizeof text, DKV_RPC_REASON_BEGIN "%s" DKV_RPC_REASON_END, why);
        *details = gpr_strdup(text);
    }
    return 1; /* done */
}

static void cancel(void *user, grpc_tls_custom_verification_check_request *request) {
    (void)user;
    (void)request;
}

static void destruct(void *user) {
    verifier *v = user;
    dkv_identity_release(v->identity);
    free(v);
}

static grpc_tls_certificate_verifier *verifier_new(dkv_identity *identity, const char *node) {
    verifier *v = calloc(1, sizeof *v + strlen(node) + 1);
    if (!v) abort();
    v->external = (grpc_tls_certificate_verifier_external){v, verify, cancel, destruct};
    v->identity = dkv_identity_retain(identity);
    strcpy(v->node, node);
    return grpc_tls_certificate_verifier_external_create(&v->external);
}

static void set_certificates(grpc_tls_credentials_options *options, const dkv_identity *identity) {
    grpc_tls_identity_pairs *pairs = NULL;
    if (identity->certificate) {
        pairs = grpc_tls_identity_pairs_create();
        grpc_tls_identity_pairs_add_pair(pairs, identity->key, identity->certificate);
    }
#ifdef DKV_GRPC_TWO_PROVIDERS
    grpc_tls_certificate_provider *provider = grpc_tls_certificate_provider_in_memory_create();
    grpc_tls_certificate_provider_in_memory_set_root_certificate(provider, identity->authority);
    grpc_tls_credentials_options_set_root_certificate_provider(options, provider);
    if (pairs) {
        grpc_tls_certificate_provider_in_memory_set_identity_certificate(provider, pairs);
        grpc_tls_credentials_options_set_identity_certificate_provider(options, provider);
    }
#else
    grpc_tls_certificate_provider *provider =
        grpc_tls_certificate_provider_static_data_create(identity->authority, pairs);
    grpc_tls_credentials_options_set_certificate_provider(options, provider);
    grpc_tls_credentials_options_watch_root_certs(options);
    if (pairs) grpc_tls_credentials_options_watch_identity_key_cert_pairs(options);
#endif
    grpc_tls_certificate_provider_release(provider);
}

grpc_channel_credentials *dkv_tls_channel_credentials(dkv_tls *tls, const char *node) {
    dkv_identity *identity = dkv_tls_identity(tls);
    grpc_tls_credentials_options *options = grpc_tls_credentials_options_create();
    set_certificates(options, identity);
    grpc_tls_certificate_verifier *checks = verifier_new(identity, node ? node : "");
    grpc_tls_credentials_options_set_verify_server_cert(options, 0); /* `checks` does that */
    grpc_tls_credentials_options_set_check_call_host(options, 0);
    grpc_tls_credentials_options_set_certificate_verifier(options, checks);
    grpc_tls_certificate_verifier_release(checks);
    return grpc_tls_credentials_create(options);
}

uint64_t dkv_tls_version(dkv_tls *tls) {
    dkv_tls_identity(tls);
    return tls->version;
}

/* ---- the server ---- */

void dkv_tls_offer(dkv_tls *tls) {
    dkv_identity *identity = dkv_tls_identity(tls);
    if (tls->served == tls->version) return;
    tls->served = tls->version;
    dkv_identity_release(atomic_exchange(&tls->offered, dkv_identity_retain(identity)));
}

/* gRPC asks for each connection whether there is a new certificate, on any thread. */
static grpc_ssl_certificate_config_reload_status fetch(
    void *user, grpc_ssl_server_certificate_config **config) {
    dkv_tls *tls = user;
    dkv_identity *identity = atomic_exchange(&tls->offered, NULL);
    if (!identity) return GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_UNCHANGED;
    grpc_ssl_pem_key_cert_pair pair = {identity->key, identity->certificate};
    *config = grpc_ssl_server_certificate_config_create(identity->authority, &pair, 1);
    dkv_identity_release(identity);
    return GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_NEW;
}

grpc_server_credentials *dkv_tls_server_credentials(dkv_tls *tls) {
    tls->served = 0;
    dkv_tls_offer(tls);
    return grpc_ssl_server_credentials_create_with_options(
        grpc_ssl_server_credentials_create_options_using_config_fetcher(
            GRPC_SSL_REQUEST_CLIENT_CERTIFICATE_BUT_DONT_VERIFY, fetch, tls));
}

/* A property of the connection, or NULL. Its value is NUL-terminated. */
static const grpc_auth_property *find_property(const grpc_auth_context *context, const char *name) {
    grpc_auth_property_iterator at = grpc_auth_context_find_properties_by_name(context, name);
    return grpc_auth_property_iterator_next(&at);
}

static const char *find(const grpc_auth_context *context, const char *name) {
    const grpc_auth_property *property = find_property(context, name);
    return property ? property->value : NULL;
}

/* Checks the client's certificate. The result is OF_NODE, OF_CLIENT, or the reason for refusing the
 * client. */
static void judge(const dkv_tls *tls, const grpc_auth_context *context, char *why) {
    const char *certificate = find(context, GRPC_X509_PEM_CERT_PROPERTY_NAME);
    const char *chain = find(context, GRPC_X509_PEM_CERT_CHAIN_PROPERTY_NAME);
    if (!certificate) {
        snprintf(why, DKV_DETAIL_MAX, DKV_TLS_NO_CERTIFICATE);
    } else if (!dkv_identity_check(tls->identity, certificate, chain, false, "your", why)) {
        strcpy(why, dkv_certificate_is_of_node(certificate) ? OF_NODE : OF_CLIENT);
    }
}

bool dkv_tls_is_encrypted(grpc_call *call) {
    grpc_auth_context *context = grpc_call_auth_context(call);
    grpc_auth_context_release(context);
    return context != NULL;
}

int dkv_tls_check_call(dkv_tls *tls, grpc_call *call, dkv_tls_owner *owner, char *why) {
    grpc_auth_context *context = grpc_call_auth_context(call);
    if (!context) {
        snprintf(why, DKV_DETAIL_MAX,
                 "this node accepts only encrypted connections: connect with `tls` or DKV_TLS");
        return DKV_ERR_UNAUTHENTICATED;
    }
    const char *verdict = find(context, VERDICT);
    if (!verdict) {
        judge(tls, context, why);
        grpc_auth_context_add_cstring_property(context, VERDICT, why);
        verdict = why;
    }
    owner->is_node = strcmp(verdict, OF_NODE) == 0;
    bool is_valid = owner->is_node || strcmp(verdict, OF_CLIENT) == 0;
    const grpc_auth_property *name = find_property(context, GRPC_X509_CN_PROPERTY_NAME);
    dkv_slice text = {0};
    if (is_valid && name) text = (dkv_slice){(const uint8_t *)name->value, name->value_length};
    dkv_tls_owner_set_name(owner, text);
    if (verdict != why) snprintf(why, DKV_DETAIL_MAX, "%s", verdict);
    grpc_auth_context_release(context);
    return is_valid ? DKV_OK : DKV_ERR_UNAUTHENTICATED;
}

static bool has_known(const grpc_auth_context *context, const char *kind, dkv_rpc_is_known is_known,
                      void *user) {
    grpc_auth_property_iterator at = grpc_auth_context_find_properties_by_name(context, kind);
    const grpc_auth_property *name;
    while ((name = grpc_auth_property_iterator_next(&at))) {
        bool is_text = strlen(name->value) == name->value_length;
        if (is_text && is_known(user, name->value)) return true;
    }
    return false;
}

bool dkv_tls_call_is_from_node(dkv_tls *tls, grpc_call *call, dkv_rpc_is_known is_known,
                               void *user) {
    char why[DKV_DETAIL_MAX];
    dkv_tls_owner owner;
    /* A user with a password may have shown any certificate: the server has not checked it. */
    if (dkv_tls_check_call(tls, call, &owner, why) || !owner.is_node) return false;
    if (!is_known) return true;
    grpc_auth_context *context = grpc_call_auth_context(call);
    bool has_name = has_known(context, GRPC_X509_CN_PROPERTY_NAME, is_known, user) ||
                    has_known(context, GRPC_X509_SAN_PROPERTY_NAME, is_known, user);
    grpc_auth_context_release(context);
    return has_name;
}
