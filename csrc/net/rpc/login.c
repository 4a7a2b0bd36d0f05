#include "rpc/login.h"

#include <arpa/inet.h>
#include <assert.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "model/request.h"
#include "rpc/address.h"
#include "rpc/clock.h"
#include "rpc/thread.h"

#define KEY_LEN 32u
#define STORED_MAX 128u       /* bytes of a stored password, with the NUL */
#define MEMORY_MAX 301989888u /* more than dkv_password_parse allows */
#define CHECKS_MAX 64u
#define WAITING_MAX 1024u /* clients */
#define WRONG_MAX 1024u   /* passwords that are remembered as wrong */
#define SOURCES_MAX 4096u /* groups of addresses */
#define ATTEMPTS_MAX 30
#define ATTEMPT_NS 1000000000LL /* until an address may try another wrong password */

typedef struct digest {
    uint8_t bytes[KEY_LEN];
} digest;

/* A user, at an address that stays valid for its connections when the users change. */
typedef struct account {
    struct account *next;
    dkv_user user; /* borrows its rights from the latest users */
    char name[DKV_CALLER_MAX + 1];
    char stored[STORED_MAX]; /* the password; "": the user needs a certificate */
    digest right;            /* the password that was right; or all zero */
} account;

/* A password that waits for the thread, or is being checked. */
typedef struct check {
    digest sum;
    char name[DKV_CALLER_MAX + 1];
    int64_t *source; /* the addresses from which it came first */
    dkv_login *waiting;
    char password[DKV_PASSWORD_MAX + 1];
} check;

struct dkv_logins {
    pthread_t thread;
    uint8_t secret[KEY_LEN]; /* so that nobody can prepare digests */

    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t changed;
    check checks[CHECKS_MAX]; /* a ring buffer */
    uint64_t first;           /* the one that the thread checks next, or now */
    uint64_t end;
    size_t n_waiting; /* clients, for all checks */
    bool stops;
    account *accounts;       /* also of removed users; at most one with each name is not removed */
    uint64_t version;        /* of the users: 1, 2, ... */
    digest wrong[WRONG_MAX]; /* at the place that the digest chooses */
    /* When the last attempts of the addresses in a group are forgiven. */
    int64_t sources[SOURCES_MAX];
};

/* A password that nobody knows. Checking it takes as long as with the hashes of `dkv password`. */
static const char unknown[] =
    "scrypt:32768:8:1:00000000000000000000000000000000:"
    "0000000000000000000000000000000000000000000000000000000000000000";

typedef enum verdict { WRONG, RIGHT, FAILED } verdict;

/* FAILED: there is not enough memory. */
static verdict judge(const char *password, const char *stored) {
    dkv_password expected;
    uint8_t key[KEY_LEN];
    bool has_key =
        dkv_password_parse(stored, &expected) &&
        EVP_PBE_scrypt(password, strlen(password), expected.salt, sizeof expected.salt, expected.n,
                       expected.r, expected.p, MEMORY_MAX, key, KEY_LEN) == 1;
    if (!has_key) return FAILED;
    return CRYPTO_memcmp(key, expected.key, KEY_LEN) == 0 ? RIGHT : WRONG;
}

/* ---- accounts; these functions need the lock ---- */

/* NULL if there is no such user. */
static account *find(const dkv_logins *logins, const char *name) {
    account *a = logins->accounts;
    while (a && (a->user.is_removed || strcmp(a->name, name) != 0)) a = a->next;
    return a;
}

/* The account that `user` continues, or NULL. A removed one must have the same password: the name
 * may now belong to somebody else, whose rights the former connections must not get. */
static account *find_former(const dkv_logins *logins, const dkv_user *user) {
    account *current = find(logins, user->name);
    const char *stored = user->password ? user->password : "";
    for (account *a = logins->accounts; a && !current; a = a->next) {
        if (strcmp(a->name, user->name) == 0 && strcmp(a->stored, stored) == 0) return a;
    }
    return current;
}

/* The account of `user`; a new one counts as removed. NULL if there is no memory. */
static account *open_account(dkv_logins *logins, const dkv_user *user) {
    account *a = find_former(logins, user);
    if (a) return a;
    a = calloc(1, sizeof *a);
    if (!a) return NULL;
    snprintf(a->name, sizeof a->name, "%s", user->name);
    a->user = (dkv_user){.name = a->name, .is_removed = true};
    a->next = logins->accounts;
    logins->accounts = a;
    return a;
}

static void update(account *a, const dkv_user *user) {
    const char *stored = user->password ? user->password : "";
    if (strcmp(a->stored, stored) != 0) a->right = (digest){0};
    snprintf(a->stored, sizeof a->stored, "%s", stored);
    a->user = *user;
    a->user.name = a->name;
    a->user.password = user->password ? a->stored : NULL;
}

static int set_users(dkv_logins *logins, const dkv_users *users) {
    account *found[DKV_USERS_MAX];
    assert(users->n <= DKV_USERS_MAX);
    for (size_t i = 0; i < users->n; i++) {
        found[i] = open_account(logins, &users->all[i]);
        if (!found[i]) return DKV_ERR_NO_MEMORY;
    }
    for (account *a = logins->accounts; a; a = a->next) {
        a->user = (dkv_user){.name = a->name, .is_removed = true};
    }
    for (size_t i = 0; i < users->n; i++) update(found[i], &users->all[i]);
    memset(logins->wrong, 0, sizeof logins->wrong);
    logins->version++;
    return DKV_OK;
}

/* ---- what is remembered ---- */

/* The sum of two texts that nobody else can compute. */
static digest sum_of(const dkv_logins *logins, const char *one, const char *other) {
    digest sum;
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool ok = context && EVP_DigestInit_ex(context, EVP_sha256(), NULL) &&
              EVP_DigestUpdate(context, logins->secret, KEY_LEN) &&
              EVP_DigestUpdate(context, one, strlen(one) + 1) &&
              EVP_DigestUpdate(context, other, strlen(other)) &&
              EVP_DigestFinal_ex(context, sum.bytes, NULL);
    EVP_MD_CTX_free(context);
    if (!ok) abort();
    return sum;
}

static bool is_same(const digest *a, const digest *b) {
    return CRYPTO_memcmp(a->bytes, b->bytes, KEY_LEN) == 0;
}

static size_t place_of(const digest *sum, size_t n) {
    return (sum->bytes[0] | (size_t)sum->bytes[1] << 8) % n;
}

/* `owner` is NULL if the password was wrong. */
static void remember(dkv_logins *logins, const digest *sum, account *owner) {
    *(owner ? &owner->right : &logins->wrong[place_of(sum, WRONG_MAX)]) = *sum;
}

static bool is_remembered(dkv_logins *logins, const digest *sum, const char *name,
                          dkv_login *login) {
    const account *a = find(logins, name);
    bool is_right_one = a && is_same(sum, &a->right);
    login->user = is_right_one ? &a->user : NULL;
    return is_right_one || is_same(sum, &logins->wrong[place_of(sum, WRONG_MAX)]);
}

/* ---- limits ---- */

/* The group of the client's address. A client with one IPv6 address usually has 2^64 of them, which
 * count as one. But "::ffff:10.0.0.1" is an IPv4 address. */
static int64_t *source_of(dkv_logins *logins, const char *address) {
    char host[INET6_ADDRSTRLEN] = "";
    struct in6_addr parsed;
    dkv_address_host(address, host, sizeof host);
    if (inet_pton(AF_INET6, host, &parsed) == 1 && !IN6_IS_ADDR_V4MAPPED(&parsed)) {
        memset(parsed.s6_addr + 8, 0, 8);
        inet_ntop(AF_INET6, &parsed, host, sizeof host);
    }
    digest sum = sum_of(logins, host, "");
    return &logins->sources[place_of(&sum, SOURCES_MAX)];
}

static bool may_try(const int64_t *source) {
    return *source - dkv_monotonic_ns() <= (ATTEMPTS_MAX - 1) * ATTEMPT_NS;
}

/* Counts an attempt. It is forgiven if the password is right. */
static void count_attempt(int64_t *source) {
    int64_t now_ns = dkv_monotonic_ns();
    *source = (*source > now_ns ? *source : now_ns) + ATTEMPT_NS;
}

/* ---- the thread ---- */

/* Returns the next password, or NULL at the end. */
static check *await_check(dkv_logins *logins) {
    pthread_mutex_lock(&logins->lock);
    while (logins->first == logins->end && !logins->stops) {
        pthread_cond_wait(&logins->changed, &logins->lock);
    }
    bool is_end = logins->stops;
    pthread_mutex_unlock(&logins->lock);
    return is_end ? NULL : &logins->checks[logins->first % CHECKS_MAX];
}

/* Answers the clients that have sent this password. `user` is NULL if it is wrong. */
static void answer(dkv_login *waiting, const dkv_user *user) {
    while (waiting) {
        dkv_login *login = waiting;
        waiting = login->next; /* `done` may free `login` */
        login->user = user;
        login->done(login);
    }
}

/* Removes the first password, and returns the clients that wait for it. */
static dkv_login *take_first(dkv_logins *logins) {
    check *c = &logins->checks[logins->first++ % CHECKS_MAX];
    OPENSSL_cleanse(c->password, sizeof c->password);
    for (const dkv_login *login = c->waiting; login; login = login->next) logins->n_waiting--;
    return c->waiting;
}

/* Returns the account whose password this is, or NULL. Needs the lock, and releases it meanwhile.
 * If the users change in that time, it begins again. */
static account *identify(dkv_logins *logins, const check *c) {
    account *a;
    verdict result;
    uint64_t version;
    do {
        char stored[STORED_MAX];
        a = find(logins, c->name);
        if (a && !a->user.password) a = NULL;
        snprintf(stored, sizeof stored, "%s", a ? a->stored : unknown);
        version = logins->version;
        pthread_mutex_unlock(&logins->lock);
        result = judge(c->password, stored);
        pthread_mutex_lock(&logins->lock);
    } while (version != logins->version);
    if (result != RIGHT) a = NULL;
    if (result != FAILED) remember(logins, &c->sum, a);
    return a;
}

static void *run(void *user) {
    dkv_logins *logins = user;
    check *c;
    while ((c = await_check(logins))) {
        pthread_mutex_lock(&logins->lock);
        const account *a = identify(logins, c);
        if (a) *c->source -= ATTEMPT_NS;
        dkv_login *waiting = take_first(logins);
        pthread_mutex_unlock(&logins->lock);
        answer(waiting, a ? &a->user : NULL);
    }
    return NULL;
}

/* ---- checks ---- */

/* Has the login wait for a check of the same password, or for a new one. */
static int wait_for_check(dkv_logins *logins, const digest *sum, const check *wanted,
                          dkv_login *login) {
    if (logins->n_waiting == WAITING_MAX) return DKV_ERR_BUSY;
    uint64_t i = logins->first;
    while (i < logins->end && !is_same(sum, &logins->checks[i % CHECKS_MAX].sum)) i++;
    check *c = &logins->checks[i % CHECKS_MAX];
    if (i == logins->end) {
        if (logins->stops || logins->end - logins->first == CHECKS_MAX) return DKV_ERR_BUSY;
        *c = *wanted;
        c->sum = *sum;
        logins->end++;
        count_attempt(c->source);
        pthread_cond_signal(&logins->changed);
    }
    login->next = c->waiting;
    c->waiting = login;
    logins->n_waiting++;
    return DKV_OK;
}

int dkv_logins_check(dkv_logins *logins, const char *address, const char *name,
                     const char *password, dkv_login *login, bool *is_known) {
    check wanted = {.source = source_of(logins, address)};
    /* A part of a name that is too long could be the name of somebody else. */
    if (strlen(name) < sizeof wanted.name) strcpy(wanted.name, name);
    snprintf(wanted.password, sizeof wanted.password, "%s", password);
    digest sum = sum_of(logins, name, wanted.password);
    int err = DKV_OK;
    pthread_mutex_lock(&logins->lock);
    *is_known = false;
    if (!may_try(wanted.source)) {
        err = DKV_ERR_BUSY;
    } else if (is_remembered(logins, &sum, wanted.name, login)) {
        *is_known = true;
    } else {
        err = wait_for_check(logins, &sum, &wanted, login);
    }
    pthread_mutex_unlock(&logins->lock);
    OPENSSL_cleanse(wanted.password, sizeof wanted.password);
    return err;
}

int dkv_logins_recognise(dkv_logins *logins, const dkv_tls_owner *owner, dkv_caller *caller,
                         char *why) {
    const dkv_user *user = NULL;
    if (logins) {
        pthread_mutex_lock(&logins->lock);
        const account *a = find(logins, owner->name);
        if (a) user = &a->user;
        pthread_mutex_unlock(&logins->lock);
    }
    if (logins && !user && !owner->is_node) {
        snprintf(why, DKV_DETAIL_MAX, "your certificate does not name a user of this cluster");
        return DKV_ERR_UNAUTHENTICATED;
    }
    caller->user = user;
    caller->is_node = logins && !user;
    snprintf(caller->name, sizeof caller->name, "%s", owner->name);
    return DKV_OK;
}

/* ---- start and end ---- */

int dkv_logins_set_users(dkv_logins *logins, const dkv_users *users) {
    pthread_mutex_lock(&logins->lock);
    int err = set_users(logins, users);
    pthread_mutex_unlock(&logins->lock);
    return err;
}

int dkv_logins_new(const dkv_users *users, dkv_logins **out) {
    dkv_logins *logins = calloc(1, sizeof *logins);
    if (!logins) return DKV_ERR_NO_MEMORY;
    pthread_mutex_init(&logins->lock, NULL);
    pthread_cond_init(&logins->changed, NULL);
    bool ok = set_users(logins, users) == DKV_OK && RAND_bytes(logins->secret, KEY_LEN) == 1 &&
              dkv_thread_start(&logins->thread, run, logins);
    if (!ok) {
        logins->stops = true;
        dkv_logins_del(logins);
        return DKV_ERR_NO_MEMORY;
    }
    *out = logins;
    return DKV_OK;
}

void dkv_logins_stop(dkv_logins *logins) {
    if (!logins) return;
    pthread_mutex_lock(&logins->lock);
    logins->stops = true;
    pthread_cond_signal(&logins->changed);
    pthread_mutex_unlock(&logins->lock);
    pthread_join(logins->thread, NULL);
    while (logins->first < logins->end) answer(take_first(logins), NULL);
}

void dkv_logins_del(dkv_logins *logins) {
    if (!logins) return;
    assert(logins->stops && logins->first == logins->end);
    pthread_cond_destroy(&logins->changed);
    pthread_mutex_destroy(&logins->lock);
    while (logins->accounts) {
        account *a = logins->accounts;
        logins->accounts = a->next;
        free(a);
    }
    free(logins);
}
