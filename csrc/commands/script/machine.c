#include "script/machine.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>

#include "base/text.h"

/* The address sanitizer learns where the objects in the arena end. */
#ifdef __has_feature
#if __has_feature(address_sanitizer)
#include <sanitizer/asan_interface.h>
#define GAP 16u
#endif
#endif
#ifndef GAP
#define GAP 0u
#define ASAN_POISON_MEMORY_REGION(at, len) ((void)0)
#define ASAN_UNPOISON_MEMORY_REGION(at, len) ((void)0)
#endif

#define CHECK_STEPS 32u       /* between two checks of the limits */
#define CALL_STEPS 4u         /* so loops in C that call functions are counted, too */
#define KEPT_BYTES (4u << 20) /* of the arena, between runs; a quarter of it for each buffer */
#define GUARD_BYTES 65536u    /* after the arena; a multiple of every size of pages */
/* Without a clock, a budget is not charged for the first work, so a short script pauses where its
 * imitation does (campaign/workloads/scripts.h). */
#define FREE_WORK 200000u
#define LARGE_BYTES 65536u /* before it allocates so many, a run asks its budget */

/* ---- limits ---- */

void dkv_machine_stop(dkv_machine *machine, const char *format, ...) {
    va_list rest;
    va_start(rest, format);
    vsnprintf(machine->why, sizeof machine->why, format, rest);
    va_end(rest);
    longjmp(machine->stop, 1);
}

void dkv_machine_stop_at_limit(dkv_machine *machine, uint64_t limit, const char *unit) {
    char count[DKV_COUNT_TEXT];
    machine->run.is_at_limit = true;
    dkv_machine_stop(machine, "ERR the script exceeds the limit of %s %s, so it changes nothing",
                     dkv_count_text(limit, count), unit);
}

void dkv_machine_stop_too_large(dkv_machine *machine, uint64_t limit, const char *unit) {
    machine->run.is_too_large = true;
    dkv_machine_stop_at_limit(machine, limit, unit);
}

#define CODE_MAX 16 /* bytes of the first word of an error */
#define HAS_CHANGED_NOTHING "the script has changed nothing:"

void dkv_machine_stop_for(dkv_machine *machine, dkv_slice error) {
    machine->run.is_at_limit = true;
    char text[sizeof machine->why];
    size_t len = error.len < sizeof text ? error.len : sizeof text - 1;
    for (size_t i = 0; i < len; i++) { /* a client may have chosen these bytes */
        text[i] = (char)(error.data[i] < ' ' || error.data[i] > '~' ? '?' : error.data[i]);
    }
    text[len] = 0;
    int code_len = (int)strcspn(text, " ");
    if (code_len > CODE_MAX) dkv_machine_stop(machine, "ERR " HAS_CHANGED_NOTHING " %s", text);
    dkv_machine_stop(machine, "%.*s " HAS_CHANGED_NOTHING "%s", code_len, text, text + code_len);
}

void dkv_machine_stop_without_memory(dkv_machine *machine) {
    machine->run.is_at_limit = true;
    dkv_machine_stop(machine, "OOM the node has no memory for this script");
}

void dkv_machine_refill(dkv_machine *machine) {
    machine->steps = machine->used_us = 0;
    machine->spent_work = machine->clock ? 0 : FREE_WORK;
    machine->next_check = CHECK_STEPS;
    machine->is_timed = false;
}

/* `more`: bytes that the run is about to allocate. */
static void spend(dkv_machine *machine, size_t more) {
    dkv_budget *budget = machine->budget;
    size_t index_bytes = machine->crowds.by_hash.cap * sizeof(dkv_map_slot);
    size_t bytes = machine->used + machine->texts.cap + index_bytes + more;
    uint64_t counted = machine->steps * DKV_WORK_PER_STEP + bytes / DKV_BYTES_PER_NEW_WORK;
    uint64_t timed = machine->used_us * 1000 / 2, work = counted > timed ? counted : timed;
    uint64_t due = work > machine->spent_work ? work - machine->spent_work : 0;
    machine->spent_work += due;
    budget->script_bytes = bytes;
    if (dkv_budget_spend(budget, due)) return;
    machine->run.is_at_limit = true;
    dkv_machine_stop(machine, "ERR %s", budget->why);
}

/* The clock is that of a thread, and a run may have paused since the last look. */
static void look_at_clock(dkv_machine *machine) {
    uint64_t now_us = machine->clock(), pauses = machine->budget ? machine->budget->n_pauses : 0;
    if (!machine->is_timed || pauses != machine->timed_pauses)
        machine->start_us = now_us - machine->used_us;
    machine->is_timed = true;
    machine->timed_pauses = pauses;
    machine->used_us = now_us - machine->start_us;
}

void dkv_machine_check(dkv_machine *machine) {
    const dkv_limits *limits = machine->limits;
    if (machine->steps > limits->script_steps) {
        dkv_machine_stop_too_large(machine, limits->script_steps, "steps");
    }
    machine->next_check = machine->steps + CHECK_STEPS;
    if (machine->clock) look_at_clock(machine);
    if (machine->used_us > limits->script_cpu_us) {
        dkv_machine_stop_too_large(machine, limits->script_cpu_us / 1000, "ms of CPU time");
    }
    if (machine->budget) spend(machine, 0);
}

static void count(lua_State *lua, lua_Debug *event) {
    dkv_machine_charge(dkv_machine_of(lua),
                       event->event == LUA_HOOKCALL ? CALL_STEPS : CHECK_STEPS);
}

/* ---- the arena ---- */

static uint8_t *reserve(size_t bytes) {
    void *at = mmap(NULL, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    return at == MAP_FAILED ? NULL : at;
}

/* Lua hashes tables and functions by the lower 32 bits of their addresses. If the arena begins at a
 * multiple of 4 GiB, `pairs` has the same order in every process. */
static uint8_t *reserve_arena(size_t bytes) {
    const size_t alignment = (size_t)UINT32_MAX + 1;
    uint8_t *wide = alignment ? reserve(alignment + bytes) : NULL;
    if (!wide) return reserve(bytes);
    size_t before = -(uintptr_t)wide & (alignment - 1);
    if (before) munmap(wide, before);
    munmap(wide + before + bytes, alignment - before);
    return wide + before;
}

/* Large blocks get up to an eighth more, so a buffer that grows bit by bit seldom moves. */
static size_t room_for(size_t len) {
    size_t unit = 8;
    while (unit * 16 <= len) unit *= 2;
    return ((len + unit - 1) & ~(unit - 1)) + GAP;
}

static void stop_at_memory_limit(dkv_machine *machine) {
    char count[DKV_COUNT_TEXT];
    machine->run.is_at_limit = machine->run.is_too_large = true;
    dkv_machine_stop(machine,
                     "ERR the script exceeds the limit of %s bytes of memory, so it changes "
                     "nothing; garbage counts too, so build long strings with table.concat",
                     dkv_count_text(machine->arena_bytes, count));
}

static void check_block(dkv_machine *machine, size_t used, size_t more) {
    size_t most = machine->limits->block_bytes;
    if (more > most - used)
        dkv_machine_stop_too_large(machine, most, "bytes for a string or table");
    if (machine->budget && more >= LARGE_BYTES) spend(machine, more);
}

static void *allocate(void *owner, void *old, size_t old_len, size_t len) {
    dkv_machine *machine = owner;
    if (len == 0) return NULL;
    check_block(machine, 0, len);
    size_t room = room_for(len);
    uint8_t *block = old;
    if (!old || room > room_for(old_len)) {
        if (room > machine->arena_bytes - machine->used) {
            stop_at_memory_limit(machine);
        }
        block = machine->arena + machine->used;
        machine->used += room;
        if (GAP && machine->used > machine->most_used) machine->most_used = machine->used;
    }
    ASAN_POISON_MEMORY_REGION(block, room);
    ASAN_UNPOISON_MEMORY_REGION(block, len);
    if (old && block != old) memcpy(block, old, old_len);
    return block;
}

void *dkv_machine_allocate(dkv_machine *machine, size_t len) {
    return allocate(machine, NULL, 0, len);
}

dkv_machine *dkv_machine_new(const dkv_limits *limits, dkv_budget *budget) {
    dkv_machine *machine = calloc(1, sizeof *machine);
    if (!machine) return NULL;
    machine->limits = limits;
    machine->budget = budget;
    machine->arena_bytes = limits->script_bytes;
    /* The budget ends the run earlier, with a better error. */
    if (budget && budget->max_bytes < machine->arena_bytes / 2)
        machine->arena_bytes = (size_t)(budget->max_bytes / GUARD_BYTES + 256) * GUARD_BYTES;
    machine->arena = reserve_arena(machine->arena_bytes + GUARD_BYTES);
    if (machine->arena &&
        mprotect(machine->arena, machine->arena_bytes, PROT_READ | PROT_WRITE) == 0) {
        return machine;
    }
    dkv_machine_free(machine);
    return NULL;
}

void dkv_machine_free(dkv_machine *machine) {
    if (machine->arena) {
        ASAN_UNPOISON_MEMORY_REGION(machine->arena, machine->most_used);
        munmap(machine->arena, machine->arena_bytes + GUARD_BYTES);
    }
    dkv_buf_free(&machine->drafts);
    dkv_buf_free(&machine->texts);
    dkv_buf_free(&machine->args);
    dkv_buf_free(&machine->answers.encoded);
    dkv_buf_free(&machine->libraries);
    dkv_lru_free(&machine->programs);
    dkv_crowds_clear(&machine->crowds);
    free(machine);
}

/* Without this function, an error outside of lua_pcall would end the process. */
static int stop_at_error(lua_State *lua) {
    dkv_machine_stop(dkv_machine_of(lua), "ERR the interpreter has failed");
}

void dkv_machine_open(dkv_machine *machine) {
    machine->used = 0;
    dkv_crowds_clear(&machine->crowds);
    machine->lua = lua_newstate(allocate, machine);
    lua_gc(machine->lua, LUA_GCSTOP, 0);
    lua_atpanic(machine->lua, stop_at_error);
    lua_sethook(machine->lua, count, LUA_MASKCOUNT | LUA_MASKCALL, CHECK_STEPS);
}

dkv_slice dkv_machine_image(dkv_machine *machine) {
    ASAN_UNPOISON_MEMORY_REGION(machine->arena, machine->used);
    return (dkv_slice){machine->arena, machine->used};
}

void dkv_machine_restore(dkv_machine *machine, dkv_slice image) {
    ASAN_UNPOISON_MEMORY_REGION(machine->arena, image.len);
    memcpy(machine->arena, image.data, image.len);
    machine->used = image.len;
    dkv_crowds_clear(&machine->crowds);
}

static void trim(dkv_buf *buf) {
    if (buf->cap > KEPT_BYTES / 4) dkv_buf_free(buf);
    buf->len = 0;
}

void dkv_machine_trim(dkv_machine *machine) {
    if (machine->used > KEPT_BYTES) {
        madvise(machine->arena + KEPT_BYTES, machine->arena_bytes - KEPT_BYTES, MADV_DONTNEED);
    }
    trim(&machine->texts);
    trim(&machine->args);
    trim(&machine->answers.encoded);
    machine->answers.lacks_memory = false;
}

/* ---- strings ---- */

dkv_slice dkv_lua_bytes(lua_State *lua, int at) {
    dkv_slice bytes;
    bytes.data = (const uint8_t *)lua_tolstring(lua, at, &bytes.len);
    return bytes;
}

dkv_slice dkv_lua_check_bytes(lua_State *lua, int at) {
    dkv_slice bytes;
    bytes.data = (const uint8_t *)luaL_checklstring(lua, at, &bytes.len);
    return bytes;
}

void dkv_lua_push_bytes(lua_State *lua, dkv_slice bytes) {
    dkv_machine *machine = dkv_machine_of(lua);
    dkv_machine_charge(machine, 2 + bytes.len / DKV_BYTES_PER_STEP);
    if (machine->budget) {
        dkv_crowds_push(&machine->crowds, lua, bytes);
    } else {
        lua_pushlstring(lua, bytes.len ? (const char *)bytes.data : "", bytes.len);
    }
}

dkv_text dkv_text_begin(lua_State *lua) {
    dkv_machine *machine = dkv_machine_of(lua);
    return (dkv_text){machine, machine->texts.len, machine->texts.len};
}

uint8_t *dkv_text_extend(dkv_text *text, size_t len) {
    dkv_machine *machine = text->machine;
    check_block(machine, text->end, len);
    dkv_machine_charge(machine, 1 + len / DKV_BYTES_PER_STEP);
    machine->texts.len = text->end;
    if (dkv_buf_reserve(&machine->texts, len + 1)) dkv_machine_stop_without_memory(machine);
    machine->texts.len = text->end += len;
    return machine->texts.data + text->end - len;
}

void dkv_text_add(dkv_text *text, const void *bytes, size_t len) {
    if (len) memcpy(dkv_text_extend(text, len), bytes, len);
}

void dkv_text_add_byte(dkv_text *text, unsigned byte) {
    *dkv_text_extend(text, 1) = (uint8_t)byte;
}

void dkv_text_push(dkv_text *text, lua_State *lua) {
    size_t len = text->end - text->start;
    dkv_lua_push_bytes(lua, (dkv_slice){dkv_text_extend(text, 0) - len, len});
    text->machine->texts.len = text->start;
}
