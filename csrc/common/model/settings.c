#include "model/settings.h"

#include "model/commands.h"

static bool names_database(dkv_slice field, const char *prefix, int64_t *database) {
    const size_t len = strlen(prefix);
    return field.len > len && memcmp(field.data, prefix, len) == 0 &&
           dkv_slice_is_number((dkv_slice){field.data + len, field.len - len}, database) &&
           *database >= 0 && *database < DKV_DATABASES;
}

bool dkv_settings_names_backup(dkv_slice field) {
    const size_t len = sizeof DKV_SETTING_BACKUP - 1;
    return field.len > len && memcmp(field.data, DKV_SETTING_BACKUP, len) == 0;
}

bool dkv_settings_is_backup_report(dkv_slice commands) {
    dkv_buf room = {0};
    dkv_args args;
    bool is_report = dkv_commands_check(commands) == 1 &&
                     !dkv_commands_next(&commands, &room, &args) && args.n == 4 &&
                     dkv_slice_is_word(args.at[0], "hmset") &&
                     dkv_settings_names_backup(args.at[2]);
    dkv_buf_free(&room);
    return is_report;
}

/* Takes a positive number and the space after it from the start of `text`. */
static bool take_time(dkv_slice *text, int64_t *time_ms) {
    const uint8_t *space = text->len ? memchr(text->data, ' ', text->len) : NULL;
    if (!space) return false;
    dkv_slice word = {text->data, (size_t)(space - text->data)};
    *text = (dkv_slice){space + 1, text->len - word.len - 1};
    return dkv_slice_is_number(word, time_ms) && *time_ms > 0;
}

static const char *add_backup(dkv_cluster_settings *settings, dkv_slice value) {
    int64_t time_ms, due_ms;
    if (!take_time(&value, &time_ms) || !take_time(&value, &due_ms))
        return "the report of a backup must begin with two times in milliseconds";
    if (!settings->backup_due_ms || (uint64_t)due_ms < settings->backup_due_ms) {
        settings->backup_ms = (uint64_t)time_ms;
        settings->backup_due_ms = (uint64_t)due_ms;
    }
    return NULL;
}

static const char *set_policy(uint8_t *policy, dkv_slice value) {
    bool is_volatile = dkv_slice_eq(value, dkv_slice_of("volatile-lru"));
    if (!is_volatile && !dkv_slice_eq(value, dkv_slice_of("allkeys-lru")))
        return "the policy of a cache must be allkeys-lru or volatile-lru";
    *policy = is_volatile ? DKV_POLICY_VOLATILE : DKV_POLICY_ALL_KEYS;
    return NULL;
}

const char *dkv_settings_set(dkv_cluster_settings *settings, dkv_slice field, dkv_slice value) {
    int64_t database, bytes;
    if (dkv_slice_eq(field, dkv_slice_of(DKV_SETTING_EVENTS)))
        return dkv_classes_parse(value, &settings->classes);
    if (dkv_settings_names_backup(field)) return add_backup(settings, value);
    if (names_database(field, DKV_SETTING_POLICY, &database))
        return set_policy(&settings->policies[database], value);
    if (!names_database(field, DKV_SETTING_CACHE, &database))
        return "the cluster has no such setting";
    if (!dkv_slice_is_number(value, &bytes) || bytes < 0)
        return "the budget of a cache must be a number of bytes, or 0";
    settings->budget_bytes[database] = (uint64_t)bytes;
    return NULL;
}
