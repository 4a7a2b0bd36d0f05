/* Lua scripts on the values of keys, as in Redis 7.4. No I/O.
 *
 * A script is one more pure function of its arguments, the value and the context, so a round may
 * run it again. Callers keep no state for it, and any thread may call these functions. The page has
 * no interpreter, so the core reaches this module only through dkv_context.run_script. */
#ifndef DKV_SCRIPT_SCRIPT_H
#define DKV_SCRIPT_SCRIPT_H

#include <stdbool.h>

#include "value/value.h"

#define DKV_SCRIPT_NAME_LEN 40u

/* The other limits of one run are in dkv_limits. A step is an instruction of Lua, or as much work
 * in a library. `script_bytes` is all that it allocates: garbage stays until its end. `block_bytes`
 * are those of one string or table. */
#define DKV_SCRIPT_SOURCE_MAX (1u << 20)

/* EVAL and EVAL_RO. The arguments are those of Redis: the name of the command, the source, the
 * number of keys, the keys, and further arguments. The script may touch the keys of
 * context->keyspace. Without one, it may touch context->key unless that is empty. Adds one answer.
 * A script that touches another key changes nothing. Nor does one that exceeds a limit, which is
 * noted in context->stop. After other errors, its earlier writes stay.
 *
 * The source may be the call of a function (value/functions.h). With DKV_FUNCTION_COMMAND and the
 * code of a library as arguments, it answers with the three parts of each function, or an error. */
dkv_command_run dkv_script_run;

/* Whether the source compiles, for SCRIPT LOAD. If not, it adds one answer, the error. */
bool dkv_script_check(dkv_slice source, dkv_answers *answers);

/* The name of a source for EVALSHA: its SHA-1 in small hexadecimal digits, and a zero byte. */
void dkv_script_name(dkv_slice source, char name[DKV_SCRIPT_NAME_LEN + 1]);

/* The CPU time of the calling thread in microseconds. A script calls it every few steps. */
typedef uint64_t dkv_script_clock(void);

/* Enforces dkv_limits.script_cpu_us in this process. Steps alone do not bound the time, because one
 * instruction can compare two long strings or walk a long chain of a hash table. The simulator has
 * no such clock, so its runs repeat exactly. */
void dkv_script_use_clock(dkv_script_clock *clock);

/* Sets redis.REDIS_VERSION in this process, such as "7.2.4". With NULL or "", it follows the
 * feature level. */
void dkv_script_claim_version(const char *version);

#endif
