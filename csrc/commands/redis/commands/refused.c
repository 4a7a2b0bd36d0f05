/* Commands of Redis that dkv does not have, and what to use instead. The tables of commands come
 * first, so a new command need not be removed here to work. */
#include <stdio.h>

#include "redis/answers/internal.h"
#include "redis/commands/internal.h"

static const struct {
    const char *names; /* between spaces */
    const char *why;
} refused[] = {
    {" SWAPDB ", "dkv cannot swap databases: let the clients SELECT the other database"},
    {" MIGRATE ", "use DUMP and RESTORE, or `dkv export` and `dkv import`"},
    {" DIGEST ", "compare the value itself, with IFEQ or IFNE"},
};

/* Programs probe for a module by looking for "unknown command", so its errors begin with that. */
static const struct {
    const char *prefix; /* after a space */
    const char *why;
} modules[] = {
    {" JSON.", "dkv has no JSON module; store the document as a string or a hash"},
    {" FT.", "dkv has no search module; keep an index in sets or sorted sets"},
    {" BF.", "dkv has no Bloom module; use a filter that is built on SETBIT or BITFIELD"},
};

/* The name in upper case between spaces, as `refused` has it; "" if it is no name. */
static void spaced_name(dkv_slice name, char to[32]) {
    to[0] = 0;
    if (!name.len || name.len > 29) return;
    for (size_t i = 0; i < name.len; i++) {
        uint8_t letter = name.data[i];
        if (letter >= 'a' && letter <= 'z') letter = (uint8_t)(letter - 32);
        to[i + 1] = (char)(letter > ' ' && letter < 127 ? letter : '?');
    }
    to[0] = to[name.len + 1] = ' ';
    to[name.len + 2] = 0;
}

bool dkv_redis_refuse_unknown(dkv_redis_session *s, dkv_args args) {
    char spaced[32], quoted[160] = "";
    spaced_name(args.at[0], spaced);
    for (size_t i = 0; spaced[0] && i < sizeof refused / sizeof *refused; i++) {
        if (!strstr(refused[i].names, spaced)) continue;
        return dkv_redis_fail(s, "ERR%snot supported: %s", spaced, refused[i].why);
    }
    for (size_t i = 0; i < sizeof modules / sizeof *modules; i++) {
        if (strncmp(spaced, modules[i].prefix, strlen(modules[i].prefix)) != 0) continue;
        return dkv_redis_fail(s, "ERR unknown command '%.*s': %s", DKV_REDIS_QUOTED(args.at[0]),
                              modules[i].why);
    }
    for (size_t i = 1, len = 0; i < args.n && len < 128; i++) {
        dkv_slice shown = {args.at[i].data,
                           args.at[i].len < 128 - len ? args.at[i].len : 128 - len};
        len +=
            (size_t)snprintf(quoted + len, sizeof quoted - len, "'%.*s' ", DKV_REDIS_QUOTED(shown));
    }
    return dkv_redis_fail(s, "ERR unknown command '%.*s', with args beginning with: %s",
                          DKV_REDIS_QUOTED(args.at[0]), quoted);
}

/* The table of values knows what is wrong with a subcommand, and needs no key to say it. */
bool dkv_redis_refuse_count(dkv_redis_session *s, const char *name,
                            const dkv_redis_command *found) {
    const dkv_command *row = dkv_command_find(found->args.at[0]);
    if (!row || !row->has_subcommands) return dkv_redis_fail_arity(s, name);
    dkv_answers answer = {0};
    dkv_value_run(&(dkv_context){0}, found->args, &(dkv_value){0}, &answer);
    s->queue.has_failed |= s->queue.is_open;
    dkv_redis_begin(s);
    dkv_redis_answer(s, &answer);
    dkv_buf_free(&answer.encoded);
    return true;
}
