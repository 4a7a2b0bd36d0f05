#include "reload.h"

#include <stdio.h>
#include <sys/stat.h>

#include "report.h"

static void refuse(const dkv_log *log, const char *why) {
    char text[DKV_FIELDS_TEXT_MAX + 32];
    snprintf(text, sizeof text, "%s; the former users stay", why);
    dkv_log_text(log, DKV_LOG_ERROR, "users_not_loaded", text);
}

/* A pipe or a terminal cannot be read twice, and the attempt might never end. */
static bool is_stream(const char *path) {
    struct stat found;
    return stat(path, &found) == 0 && !S_ISREG(found.st_mode);
}

bool dkv_reload_users(const dkv_config *config, const dkv_log *log, dkv_users *out) {
    dkv_fields_errors errors;
    dkv_config loaded = {0};
    bool has_file = config->file && !is_stream(config->file);
    if (has_file && dkv_config_load_users(config->file, &loaded, &errors)) {
        for (size_t i = 0; i < errors.n; i++) refuse(log, errors.text[i]);
        return false;
    }
    if (has_file) dkv_report_warnings(&errors, log);
    bool ok = config->users.n && loaded.users.n;
    if (ok) {
        *out = loaded.users;
        loaded.users = (dkv_users){0};
    } else if (has_file && (config->users.n || loaded.users.n)) {
        refuse(log, "only a restart adds or removes the key `users`");
    } else {
        dkv_log_text(log, DKV_LOG_INFO, "hang_up_ignored",
                     "SIGHUP changes nothing, because there is no file with `users` to read again; "
                     "SIGTERM stops the node");
    }
    dkv_config_free(&loaded);
    return ok;
}
