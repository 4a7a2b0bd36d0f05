/* Names and passwords of the plain listener's clients. Another thread checks passwords, because
 * that takes long on purpose. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "plain/plain.h"

typedef dkv_plain_connection connection;

void dkv_plain_set_known(connection *c) {
    if (c->session.is_stranger) c->plain->n_strangers--;
    c->session.is_stranger = false;
}

/* ---- passwords ---- */

/* Runs on the thread that checks passwords. */
static void on_checked(dkv_login *login) {
    connection *c = login->user_data;
    dkv_host *host = c->plain->host;
    dkv_lock_take(&host->lock);
    c->login_state = DKV_PLAIN_CHECKED;
    c->requests--;
    dkv_plain_activate(c);
    dkv_plain_wake(c->plain);
    dkv_lock_release(&host->lock);
}

/* Returns false if the text is too long or contains a NUL. */
static bool copy_text(dkv_slice from, char *to, size_t size) {
    if (from.len >= size || (from.len && memchr(from.data, 0, from.len))) return false;
    if (from.len) memcpy(to, from.data, from.len);
    to[from.len] = 0;
    return true;
}

/* Returns the error to answer, or NULL. */
static const char *begin_check(connection *c, dkv_slice name, dkv_slice password) {
    dkv_host *host = c->plain->host;
    char user[DKV_CALLER_MAX + 1], secret[DKV_PASSWORD_MAX + 1];
    bool is_known;
    if (!host->logins) return "ERR this cluster has no users: connect without a password";
    c->login = (dkv_login){.done = on_checked, .user_data = c};
    c->login_state = DKV_PLAIN_CHECKED;
    /* A name or a password that cannot be copied is wrong. */
    if (!copy_text(name, user, sizeof user) || !copy_text(password, secret, sizeof secret)) {
        return NULL;
    }
    int err = dkv_logins_check(host->logins, c->caller.address, user, secret, &c->login, &is_known);
    explicit_bzero(secret, sizeof secret);
    if (err) {
        c->login_state = DKV_PLAIN_NO_LOGIN;
        dkv_trouble_refused(host, DKV_CAUSE_BUSY, DKV_LOGIN_BUSY);
        return "TRYAGAIN " DKV_LOGIN_BUSY;
    }
    if (!is_known) {
        c->login_state = DKV_PLAIN_CHECKING;
        c->requests++;
    }
    return NULL;
}

dkv_redis_login dkv_plain_check_login(connection *c, dkv_slice name, dkv_slice password,
                                      const char **error) {
    if (c->login_state == DKV_PLAIN_NO_LOGIN) {
        *error = begin_check(c, name, password);
        if (*error) return DKV_REDIS_REFUSED;
    }
    if (c->login_state == DKV_PLAIN_CHECKING) return DKV_REDIS_LOGIN_WAITS;
    c->login_state = DKV_PLAIN_NO_LOGIN;
    if (!c->login.user) {
        dkv_host_refused(c->plain->host, &c->caller, DKV_LOGIN_WRONG);
        *error = "WRONGPASS " DKV_LOGIN_WRONG;
        return DKV_REDIS_REFUSED;
    }
    c->caller.user = c->login.user;
    c->caller.is_node = false; /* whatever its certificate says */
    snprintf(c->caller.name, sizeof c->caller.name, "%s", c->login.user->name);
    dkv_plain_set_known(c);
    return DKV_REDIS_ACCEPTED;
}

void dkv_plain_log_refusal(connection *c) {
    if (c->refusal) dkv_host_refused(c->plain->host, &c->caller, c->refusal);
}

dkv_redis_login dkv_plain_log_in(dkv_redis_session *s, const dkv_slice *name,
                                 const dkv_slice *password, char *error) {
    connection *c = dkv_plain_of(s);
    if (!name || (c->session.is_stranger && !c->plain->host->logins)) {
        dkv_plain_log_refusal(c);
        snprintf(error, DKV_REDIS_ERROR_MAX, "NOAUTH %s",
                 c->refusal ? c->refusal : "Authentication required.");
        return DKV_REDIS_REFUSED;
    }
    const char *why;
    dkv_redis_login login = dkv_plain_check_login(c, *name, *password, &why);
    if (login == DKV_REDIS_REFUSED) snprintf(error, DKV_REDIS_ERROR_MAX, "%s", why);
    return login;
}
