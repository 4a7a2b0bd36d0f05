/* Finds out which user a client is: by its name and password, or by its certificate.
 *
 * Passwords are checked with scrypt, which takes a tenth of a second and 32 MiB on purpose. So one
 * thread does it. It has the usual priority, or logins would time out on a busy machine:
 * - Results are remembered. Clients that send the same name and password again, right or wrong,
 *   get the answer at once.
 * - Each address may try 30 wrong passwords, and after that one per second.
 * - At most 64 passwords wait for the thread. Clients that send the same one wait for the same
 *   check, up to 1,024 clients in all.
 * An unknown name takes as long as a wrong password. */
#ifndef DKV_RPC_LOGIN_H
#define DKV_RPC_LOGIN_H

#include "model/user.h"
#include "rpc/identity.h"

#define DKV_PASSWORD_MAX 256u /* bytes */

typedef struct dkv_logins dkv_logins;

/* A client that waits for the check of its password. */
typedef struct dkv_login {
    struct dkv_login *next;                /* private */
    const dkv_user *user;                  /* the result; NULL: name or password are wrong */
    void (*done)(struct dkv_login *login); /* runs on the other thread */
    void *user_data;                       /* for `done` */
} dkv_login;

/* Starts the thread. `users` is borrowed. *out is owned by the caller. NO_MEMORY. */
int dkv_logins_new(const dkv_users *users, dkv_logins **out);

/* Replaces the users, and borrows the new ones instead. Each dkv_user that this module has handed
 * out stays valid until dkv_logins_del, and gets the new rights, or is marked as removed. So no
 * other thread may read their rights meanwhile. NO_MEMORY: nothing has changed. */
int dkv_logins_set_users(dkv_logins *logins, const dkv_users *users);

/* Checks the name and the password of a client with this address ("host:port"). If the result is
 * known, sets *is_known and login->user. Otherwise login->done is called exactly once, and `login`
 * must stay valid until then. BUSY: this address, or all together, have sent too many passwords. */
int dkv_logins_check(dkv_logins *logins, const char *address, const char *name,
                     const char *password, dkv_login *login, bool *is_known);

/* Why a node refuses clients without a certificate. */
#define DKV_TLS_NO_CERTIFICATE                                                                    \
    "this node accepts only clients that show a certificate: `dkv certificates` makes them, and " \
    "`tls` or DKV_TLS names them"
#define DKV_LOGIN_WRONG "the name or the password is wrong"
#define DKV_LOGIN_BUSY "too many logins or wrong passwords: try again later"

/* Sets the name and the user of a caller who has shown a valid certificate, or that it is a node.
 * `logins` is NULL if there are no users. UNAUTHENTICATED, with a sentence in `why` (DKV_DETAIL_MAX
 * bytes), if the certificate names none of them. */
int dkv_logins_recognise(dkv_logins *logins, const dkv_tls_owner *owner, dkv_caller *caller,
                         char *why);

/* Ends the thread. Clients that wait are refused, before this function returns. Accepts NULL. */
void dkv_logins_stop(dkv_logins *logins);

/* Call it after dkv_logins_stop. Accepts NULL. */
void dkv_logins_del(dkv_logins *logins);

#endif
