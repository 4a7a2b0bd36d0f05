#include "reload.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "report.h"

static void refuse(const dkv_log *log, const char *why) {
    char text[DKV_FIELDS_TEXT_MAX + 32];
    snprintf(text, sizeof text, "%s; the former users stay", why);
    dkv_log_text(log, DKV_LOG_ERROR, "users_not_loaded", text);
}

/* A pipe or a terminal cannot be read twice, and the attempt might never end. */
static bool has_file(const dkv_config *config) {
    struct stat found;
    if (!config->file || strcmp(config->file, "-") == 0) return false;
    return stat(config->file, &found) != 0 || S_ISREG(found.st_mode);
}

/* Returns false after logging an error. */
static bool load(dkv_reload *self, dkv_users *out) {
    dkv_fields_errors errors;
    dkv_config loaded = {0};
    uint64_t previous = self->sum;
    self->sum = 0;
    dkv_sources_free(&self->sources);
    if (dkv_config_load_users(self->config->file, &self->sources, &loaded, &errors)) {
        for (size_t i = 0; i < errors.n; i++) refuse(self->log, errors.text[i]);
        return false;
    }
    bool ok = !self->config->users.n == !loaded.users.n;
    if (ok) {
        self->sum = dkv_users_sum(&loaded.users);
        if (self->sum != previous) dkv_report_warnings(&errors, self->log);
        *out = loaded.users;
        loaded.users = (dkv_users){0};
    } else {
        refuse(self->log, "only a restart adds or removes the key `users`");
    }
    dkv_config_free(&loaded);
    return ok;
}

dkv_reload dkv_reload_of(const dkv_config *config, const dkv_log *log) {
    return (dkv_reload){.config = config, .log = log, .sum = dkv_users_sum(&config->users)};
}

bool dkv_reload_users(dkv_reload *self, dkv_users *out) {
    if (has_file(self->config)) {
        if (!load(self, out)) return false;
        if (out->n) return true;
    }
    dkv_log_text(self->log, DKV_LOG_INFO, "hang_up_ignored",
                 "SIGHUP changes nothing, because there is no file with `users` to read again; "
                 "SIGTERM stops the node");
    return false;
}

bool dkv_reload_poll(dkv_reload *self, dkv_users *out) {
    if (!self->config->users.n || !has_file(self->config)) return false;
    uint64_t seen_before = self->seen, previous = self->sum;
    self->seen = dkv_sources_stamp(&self->sources);
    bool is_due = self->seen != self->sources.stamp && self->seen == seen_before;
    if ((self->sources.n && !is_due) || !load(self, out)) return false;
    if (self->sum != previous) return true;
    dkv_users_free(out);
    return false;
}

void dkv_reload_free(dkv_reload *self) {
    dkv_sources_free(&self->sources);
}
