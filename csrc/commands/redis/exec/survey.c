/* Looks at the commands after EXEC, and chooses the cheapest way that makes them atomic.
 *
 * If its calls would repeat much source, the request *shares* sources (value/references.h), which
 * makes it a transaction even for one key. Its weight is that of the request without sharing. A
 * heavy request never leaves this node, so it can share below feature level 5, too.
 *
 * A node with a new disk has feature level 1 until it has met its peers. That is no reason for a
 * batch, so it sends a transaction, which waits for the level or fails. */
#include "base/hash.h"
#include "base/map.h"
#include "model/transaction.h"
#include "redis/commands/internal.h"
#include "redis/exec/internal.h"
#include "redis/requests/internal.h"

#define CONDITION_BYTES 64u /* at most, besides the key */
#define REPEATED_MAX 65536u /* bytes of source that are cheaper to repeat than to share */
#define CALL_BYTES 40u      /* at most, that an FCALL grows by, besides its code */

typedef dkv_redis_session session;

typedef struct survey {
    session *s;
    uint8_t database;    /* that the commands so far have selected */
    dkv_named_key first; /* its key is empty if there is none */
    dkv_map others;      /* the checksums of all other keys */
    size_t keys_max, bytes_max;
    size_t bytes;            /* of the request, without ... */
    uint64_t repeated_bytes; /* ... the sources that an earlier command has */
    dkv_lru sources;
    size_t n_sent;          /* commands with keys, and scripts */
    bool needs_transaction; /* even for one key */
    bool must_wait;         /* a command may begin only after the request has succeeded */
    bool is_divided;        /* no single request can do it */
    bool has_script;
    bool has_unreadable; /* a SET has a key that the user may only write */
} survey;

static int note_key(void *user, const dkv_named_key *key) {
    survey *found = user;
    if (!found->first.key.len) found->first = *key;
    if (found->first.database == key->database && dkv_slice_eq(found->first.key, key->key))
        return 0;
    dkv_redis_check(found->s,
                    dkv_map_set(&found->others, dkv_checksum(key->key, key->database), found));
    found->is_divided |= found->others.len >= found->keys_max;
    return found->is_divided;
}

/* A script can read all keys of its transaction, so it shares none with such a SET. */
static void note_rights(survey *found, const dkv_redis_command *command) {
    const dkv_user *user = found->s->caller ? found->s->caller->user : NULL;
    found->has_script |= command->row->is_script;
    found->has_unreadable |=
        user && command->has_one_key && !dkv_prefixes_cover(&user->read, command->key);
    found->is_divided |= found->has_script && found->has_unreadable;
}

static void note_command(survey *found, const dkv_redis_command *command) {
    if (command->row) {
        dkv_command_keys(command->row, found->database, command->args, note_key, found);
        note_rights(found, command);
        found->n_sent++;
        found->needs_transaction |=
            !command->has_one_key || dkv_redis_key_error(found->s, command->key);
        found->must_wait |= command->habit == DKV_REDIS_UNTRIED;
    } else if (dkv_redis_is(command, DKV_REDIS_SELECTS)) {
        dkv_database_read(command->args.at[1], &found->database);
        found->needs_transaction = true;
    } else {
        found->must_wait = true;
        found->is_divided |= dkv_redis_is(command, DKV_REDIS_IS_BARRIER) &&
                             !dkv_redis_is(command, DKV_REDIS_NAMES_SCRIPT);
    }
}

static void note_bytes(survey *found, const dkv_redis_command *command, size_t len) {
    found->bytes += len;
    if (dkv_redis_find_earlier_source(found->s, &found->sources, command, 0)) {
        found->repeated_bytes += command->source.len;
        if (command->function) found->bytes += CALL_BYTES;
    } else {
        found->bytes += command->source.len;
    }
}

static void choose_sharing(survey *found, dkv_redis_exec *exec) {
    uint64_t unshared = found->bytes + found->repeated_bytes;
    bool is_long = unshared > DKV_COMMANDS_BYTES_MAX;
    if (found->repeated_bytes > REPEATED_MAX) {
        uint8_t level = dkv_redis_now_of(found->s).feature_level;
        exec->stays_heavy = is_long && dkv_redis_has_heavy(found->s);
        exec->shares_sources = exec->stays_heavy || dkv_has(level, DKV_FEATURE_SCRIPT_HASHES);
    }
    found->must_wait |= is_long || exec->shares_sources;
    found->is_divided |= !exec->shares_sources && unshared > found->bytes_max;
}

static void look(survey *found, dkv_redis_exec *exec) {
    session *s = found->s;
    for (size_t i = 0; i < exec->watch.n; i++) {
        const dkv_redis_watched *each = &exec->watch.keys[i];
        note_key(found,
                 &(dkv_named_key){.database = each->database, .key = dkv_buf_slice(&each->key)});
        found->bytes += CONDITION_BYTES + each->key.len;
        found->needs_transaction |= each->database != s->database;
    }
    found->is_divided |= exec->n > DKV_COMMANDS_MAX;
    for (dkv_slice left = exec->left; left.len && !found->is_divided;) {
        dkv_args args;
        size_t before = left.len;
        dkv_redis_check(s, dkv_commands_next(&left, &exec->room, &args));
        if (s->is_broken) return;
        dkv_redis_command command = dkv_redis_find(s, args);
        note_command(found, &command);
        if (dkv_redis_is_sent(&command)) note_bytes(found, &command, before - left.len);
        found->is_divided |= found->bytes > found->bytes_max;
        s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES / 8;
    }
}

dkv_redis_way dkv_redis_survey(session *s, dkv_slice *key) {
    survey found = {.s = s, .database = s->database};
    const dkv_redis_port *port = s->redis->port;
    bool is_early = !dkv_redis_has_batches(s) && port->is_founding && port->is_founding(s) &&
                    !DKV_PLANTED(SPLIT_EARLY_MULTI);
    s->exec->is_early = is_early;
    found.keys_max = is_early ? DKV_TRANSACTION_KEYS_MAX
                              : dkv_transaction_keys_max(dkv_redis_now_of(s).feature_level);
    found.bytes_max =
        is_early || dkv_redis_has_heavy(s) ? DKV_RESP_LONG_MAX : DKV_COMMANDS_BYTES_MAX;
    look(&found, s->exec);
    choose_sharing(&found, s->exec);
    dkv_lru_free(&found.sources);
    bool has_several = found.others.len || found.needs_transaction, is_watched = s->exec->watch.n;
    dkv_map_free(&found.others);
    *key = found.first.key;
    if (found.is_divided && (is_watched || s->exec->n > 1 || !found.n_sent || has_several))
        return DKV_REDIS_IN_PARTS;
    if (is_watched) return has_several ? DKV_REDIS_TRANSACTION : DKV_REDIS_FIRST;
    if (!found.n_sent || (s->exec->n == 1 && !has_several)) return DKV_REDIS_ALONG;
    if (!dkv_redis_has_batches(s)) return is_early ? DKV_REDIS_TRANSACTION : DKV_REDIS_IN_PARTS;
    if (has_several && DKV_PLANTED(SPLIT_MULTI)) return DKV_REDIS_IN_PARTS;
    if (has_several) return s->redis->prefers_batches ? DKV_REDIS_IN_PARTS : DKV_REDIS_TRANSACTION;
    return found.must_wait ? DKV_REDIS_FIRST : DKV_REDIS_ALONG;
}
