/* TLS for the connections of a loop.
 *
 * A program that has a dkv_tls encrypts its connections, and shows its certificate. The files are
 * read again when they have changed: the next connection uses the new ones.
 *
 * gRPC encrypts, but dkv checks the certificates (rpc/identity.h), so that a client learns why it
 * is refused. A server completes the handshake with everybody, even without TLS, and then refuses
 * each call whose client has not shown a valid certificate. */
#ifndef DKV_RPC_TLS_H
#define DKV_RPC_TLS_H

#include "model/effects.h"
#include "rpc/identity.h"

typedef struct dkv_tls dkv_tls;

/* Loads the files (copies `files`). *out is owned by the caller. Errors: those of
 * dkv_identity_load. */
int dkv_tls_new(const dkv_tls_files *files, dkv_tls **out, char *why);

/* From now on, new files and problems with them are logged. */
void dkv_tls_set_log(dkv_tls *tls, void (*log)(void *user, const dkv_notice *notice), void *user);

/* When the current certificate or its authority expires, in seconds since 1970. */
int64_t dkv_tls_expires_s(dkv_tls *tls);

/* Accepts NULL. */
void dkv_tls_del(dkv_tls *tls);

#endif
