/* The memory and the budget of an interpreter.
 *
 * The whole state of Lua lives in one arena, in which allocation only moves forward. The collector
 * never runs. An *image* is a copy of the used part of the arena. Each run begins by copying the
 * image of its script back to the same addresses. Hence:
 *
 * 1. Nothing that a script does to globals, libraries or metatables outlasts its run, and a run
 *    does not depend on earlier ones.
 * 2. No object is freed while a script can reach it.
 * 3. A run can be abandoned at any point. dkv_machine_stop jumps out of Lua, past every pcall. So
 *    functions that Lua calls must keep their memory in the arena or in the dkv_machine. */
#ifndef DKV_SCRIPT_MACHINE_H
#define DKV_SCRIPT_MACHINE_H

#include <lauxlib.h>
#include <lua.h>
#include <setjmp.h>

#include "base/lru.h"
#include "script/crowds.h"
#include "script/script.h"
#include "value/keyspace.h"

#define DKV_BYTES_PER_STEP 16u /* for copying and hashing */
#define DKV_WORK_PER_STEP 10u  /* see dkv_value.work */
#define DKV_NUMBER_STEPS 20u   /* for writing a number as text */
#define DKV_NESTING_MAX 1000   /* of JSON and MessagePack, which use the C stack */

/* What the functions of the libraries know of the current run. */
typedef struct dkv_run {
    const dkv_context *context; /* its keyspace is from dkv_drafts_begin */
    uint64_t time_us;           /* the answer to TIME */
    bool discards_answer;       /* of the command that runs */
    bool is_read_only;
    bool is_registering;   /* the code of a library runs, see functions.h */
    uint8_t feature_level; /* the script may call the commands up to this one */
    bool has_resp3;        /* after redis.setresp(3) */
    bool is_seeded;
    uint64_t random; /* of math.random, if is_seeded */
    int error_line;
    dkv_slice listings;                       /* see value/listings.h */
    struct dkv_script_listing *first_listing; /* NULL until keys.c has decoded them */
    bool needs_listing;
    bool lacks_command; /* Redis allows its latest command in scripts, but dkv does not */
    bool is_at_limit;   /* the machine has stopped for that reason */
    bool is_too_large;  /* see dkv_answers */
} dkv_run;

typedef struct dkv_machine {
    lua_State *lua;
    uint8_t *arena;
    size_t arena_bytes;
    size_t used;      /* bytes of the arena */
    size_t most_used; /* ever; only for the address sanitizer */
    uint32_t version; /* of Redis, as in redis.REDIS_VERSION_NUM */

    const dkv_limits *limits; /* their `script_bytes` fit into the arena */
    dkv_budget *budget;       /* NULL: the run never pauses */
    uint64_t spent_work;      /* that the budget knows of */
    dkv_crowds crowds;        /* only with a budget; other runs are too short to need it */

    uint64_t steps;
    uint64_t next_check; /* in steps */
    dkv_script_clock *clock;
    bool is_timed;
    uint64_t start_us;     /* if is_timed: the clock, less `used_us` */
    uint64_t timed_pauses; /* of the budget, at the last check */
    uint64_t used_us;      /* until the last check */
    jmp_buf stop;
    char why[400]; /* the error after a jump to `stop` */

    dkv_run run;
    dkv_buf drafts;      /* the room for dkv_drafts_begin */
    dkv_buf texts;       /* see dkv_text */
    dkv_buf args;        /* of redis.call */
    dkv_answers answers; /* of redis.call */

    dkv_buf libraries; /* the image without a script */
    dkv_lru programs;  /* by the hash of the source, see program.c */
} dkv_machine;

/* A machine without a state of Lua, or NULL if there is no memory. `budget` may be NULL. */
dkv_machine *dkv_machine_new(const dkv_limits *limits, dkv_budget *budget);

void dkv_machine_free(dkv_machine *machine);

/* Makes a state of Lua without libraries. Its instructions and calls count as steps. */
void dkv_machine_open(dkv_machine *machine);

/* Memory that lasts until the run ends. `len` is not 0. Stops the run if there is none. */
void *dkv_machine_allocate(dkv_machine *machine, size_t len);

/* The image of the present state. Borrows until Lua runs again. */
dkv_slice dkv_machine_image(dkv_machine *machine);
void dkv_machine_restore(dkv_machine *machine, dkv_slice image);

/* Gives the machine its whole budget of steps and time. */
void dkv_machine_refill(dkv_machine *machine);

/* After a run: returns memory to the system if the run has needed much. */
void dkv_machine_trim(dkv_machine *machine);

/* Ends the run with this error, and without a change. */
_Noreturn void dkv_machine_stop(dkv_machine *machine, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
_Noreturn void dkv_machine_stop_at_limit(dkv_machine *machine, uint64_t limit, const char *unit);

/* The same for one of dkv_limits. */
_Noreturn void dkv_machine_stop_too_large(dkv_machine *machine, uint64_t limit, const char *unit);

/* The same for an error of a command that Redis would have run. */
_Noreturn void dkv_machine_stop_for(dkv_machine *machine, dkv_slice error);
_Noreturn void dkv_machine_stop_without_memory(dkv_machine *machine);

/* Stops the run if its steps or its time are used up. It may pause here. */
void dkv_machine_check(dkv_machine *machine);

static inline void dkv_machine_charge(dkv_machine *machine, uint64_t steps) {
    machine->steps += steps;
    if (machine->steps >= machine->next_check) dkv_machine_check(machine);
}

static inline dkv_machine *dkv_machine_of(lua_State *lua) {
    void *machine;
    lua_getallocf(lua, &machine);
    return machine;
}

/* ---- strings ---- */

/* The string or number at this place of the stack, or no bytes. Valid until the run ends. */
dkv_slice dkv_lua_bytes(lua_State *lua, int at);

/* The same for an argument; other types raise an error. */
dkv_slice dkv_lua_check_bytes(lua_State *lua, int at);

void dkv_lua_push_bytes(lua_State *lua, dkv_slice bytes);

/* A string that a library builds; each addition costs steps. Texts nest like calls, so they share
 * machine->texts as a stack. One that an error interrupts needs no cleaning up. */
typedef struct dkv_text {
    dkv_machine *machine;
    size_t start, end;
} dkv_text;

dkv_text dkv_text_begin(lua_State *lua);

/* Adds `len` bytes, which the caller fills before it uses any text again. */
uint8_t *dkv_text_extend(dkv_text *text, size_t len);
void dkv_text_add(dkv_text *text, const void *bytes, size_t len);
void dkv_text_add_byte(dkv_text *text, unsigned byte);

/* Ends the text, and pushes it onto Lua's stack. */
void dkv_text_push(dkv_text *text, lua_State *lua);

/* Cuts off the fraction. Numbers beyond the range and NaN give INT64_MIN, on every processor. */
static inline int64_t dkv_lua_truncate(double number) {
    return number >= -0x1p63 && number < 0x1p63 ? (int64_t)number : INT64_MIN;
}

#endif
