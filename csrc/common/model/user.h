/* The users of a cluster, and what they may do. The rights of a user are the same on all nodes. */
#ifndef DKV_MODEL_USER_H
#define DKV_MODEL_USER_H

#include "base/bytes.h"

#define DKV_USERS_MAX 1000u

/* Beginnings of keys; "" stands for all keys. */
typedef struct dkv_prefixes {
    char **all;
    size_t n;
} dkv_prefixes;

/* How a password is stored: as "scrypt:N:r:p:SALT:KEY", with the parameters of scrypt (RFC 7914) as
 * decimal numbers, and salt and derived key in hexadecimal digits. `dkv password` prints this. */
typedef struct dkv_password {
    uint64_t n, r, p;
    uint8_t salt[16];
    uint8_t key[32];
} dkv_password;

/* False if the text has another form, or needs more than 256 MiB or much time to check. */
bool dkv_password_parse(const char *stored, dkv_password *out);

typedef struct dkv_user {
    char *name;     /* with a certificate: its common name */
    char *password; /* as stored; NULL: the user needs a certificate */
    dkv_prefixes read;
    dkv_prefixes write;
    /* Bit i: the prefixes apply to database i. 0: the entry names no databases. */
    uint16_t databases;
    bool is_admin;     /* may change the cluster */
    bool runs_scripts; /* on the keys that it may read and write */
    bool is_removed;   /* since its client has logged in, which now has no rights */
} dkv_user;

/* Without users, every client may do everything. */
typedef struct dkv_users {
    dkv_user *all;
    size_t n;
} dkv_users;

/* A checksum of all names, passwords and rights; 0 without users. So nodes can compare them. */
uint64_t dkv_users_sum(const dkv_users *users);

/* Whether the user's prefixes apply to this database. Unless the user's entry names databases, they
 * apply only to database 0. */
bool dkv_user_has_database(const dkv_user *user, uint8_t database);

/* Whether all keys that begin with `start` begin with one of the prefixes. A key is the beginning
 * of itself. */
bool dkv_prefixes_cover(const dkv_prefixes *prefixes, dkv_slice start);

/* Frees the users, and leaves an empty list. */
void dkv_users_free(dkv_users *users);

#define DKV_CALLER_MAX 64u /* bytes in an address or a name */

/* The sender of a request. */
typedef struct dkv_caller {
    char address[DKV_CALLER_MAX + 1]; /* "10.0.0.1:40812" or "[::1]:40812" */
    char name[DKV_CALLER_MAX + 1];    /* of the user or the certificate; "": not known */
    const dkv_user *user;             /* NULL: may do everything, unless `is_node` */
    /* By its certificate. It may do everything while `name` is a member of the cluster. */
    bool is_node;
} dkv_caller;

#endif
