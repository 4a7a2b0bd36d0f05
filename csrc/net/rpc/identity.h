/* What a program needs for TLS: its certificate, its key, and the authority that has issued the
 * certificates of all others. An identity never changes, so any thread may use it. When the files
 * change, dkv_tls (rpc/tls.h) loads a new one. */
#ifndef DKV_RPC_IDENTITY_H
#define DKV_RPC_IDENTITY_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include "model/user.h"

/* Paths of files in the format PEM. A certificate may be followed by those of the authorities
 * between it and `authority`. */
typedef struct dkv_tls_files {
    const char *certificate; /* NULL, like `key`: a client that has none */
    const char *key;
    const char *authority;
    const char *node; /* the id of a node, which the certificate must name; NULL: a client */
} dkv_tls_files;

typedef struct dkv_identity {
    char *certificate; /* the contents of the files, NUL-terminated, or NULL */
    char *key;
    char *authority;
    int64_t expires_s;   /* when the certificate or its authority expires, in seconds since 1970; 0:
                            there is no certificate */
    bool authority_ends; /* the authority does, and not only the certificate */
    void *trusted;       /* private: OpenSSL's form of `authority` */
    void *contexts[2];   /* private: for tls_socket.c; NULL before the first use */
    atomic_uint refs;    /* private */
} dkv_identity;

/* The name in certificates that `dkv certificates` makes for nodes, and only for nodes. */
#define DKV_TLS_NODE_NAME "dkv-node"

/* Loads the files, and checks that the certificate can be used now. INVALID, with a sentence in
 * `why` (DKV_DETAIL_MAX bytes) that names the file; NO_MEMORY. *out has one reference. */
int dkv_identity_load(const dkv_tls_files *files, dkv_identity **out, char *why);

dkv_identity *dkv_identity_retain(dkv_identity *identity);

/* Accepts NULL. */
void dkv_identity_release(dkv_identity *identity);

/* Has OpenSSL's `context`, an SSL_CTX, show the certificate. False if there is no memory. */
bool dkv_identity_show(const dkv_identity *identity, void *context);

/* Checks a certificate that a peer has shown: the authority must have issued it, for nodes or for
 * clients, and it must not have expired. `chain` may hold authorities between the two, or be NULL.
 * UNAUTHENTICATED, with the reason in `why` (DKV_DETAIL_MAX bytes), as the end of a sentence that
 * begins with the owner of the certificate: "its certificate ..." or "your certificate ...". */
int dkv_identity_check(const dkv_identity *identity, const char *certificate, const char *chain,
                       bool of_node, const char *whose, char *why);

/* A client has connected to `host`: checks the certificate of the server. A client does not know
 * which node has the address. So the certificate must have been made for a node by `dkv
 * certificates`, or name the host, for which "*.example.org" will do. UNAUTHENTICATED, as
 * dkv_identity_check. */
int dkv_identity_check_server(const dkv_identity *identity, const char *certificate,
                              const char *chain, const char *host, char *why);

/* The owner of a client's certificate. */
typedef struct dkv_tls_owner {
    bool is_node;
    char name[DKV_CALLER_MAX + 1]; /* the common name; "": nobody's */
} dkv_tls_owner;

/* Sets the name. One that is too long or contains a NUL is nobody's, because a part of it could be
 * the name of somebody else. */
void dkv_tls_owner_set_name(dkv_tls_owner *owner, dkv_slice name);

/* Whether the certificate was issued for this name: as its common name or as one of its alternative
 * names, which may be host names and IP addresses. Wildcards do not count. */
bool dkv_certificate_names(const char *certificate, const char *name);

/* Whether the certificate may be used by a node, and not only by a client. */
bool dkv_certificate_is_of_node(const char *certificate);

/* The last 120 bytes of a path, which name the file in a message. Borrows. It is inline, because
 * issue.c must link without libssl. */
static inline const char *dkv_tls_path_end(const char *path) {
    size_t len = strlen(path);
    return len > 120 ? path + len - 120 : path;
}

#endif
