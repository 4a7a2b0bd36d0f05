/* The Lua scripts of campaigns. The page has no interpreter, so each script has an imitation in C,
 * with which a campaign has the same trace. tests/c/test_sim.c compares them.
 *
 * The scripts have at least 100 bytes, so nodes forward them by hash (replica/sources.h). */
#ifndef DKV_CAMPAIGN_SCRIPTS_H
#define DKV_CAMPAIGN_SCRIPTS_H

#include "value/value.h"

#define DKV_SCRIPT_BYTES_MAX 200u /* of one with variants */

/* The variants of a script differ only in the digit that follows these words. */
#define DKV_VARIANT "local variant = "

/* For typed.h: pushes an item, and pops one if the list then has more than `variant`. After
 * redis.call, the error for another type would contain the script's SHA-1, which the imitation
 * cannot compute. */
#define DKV_TYPED_SCRIPT                                   \
    (DKV_VARIANT                                           \
     "2 local n = redis.pcall('RPUSH', KEYS[1], ARGV[1]) " \
     "if type(n) == 'number' and n > variant then redis.call('LPOP', KEYS[1]) end return n")

/* For typed.h: returns an item of the list. */
#define DKV_READ_SCRIPT                                                 \
    (DKV_VARIANT                                                        \
     "0 local item_or_error = redis.pcall('LINDEX', KEYS[1], variant) " \
     "return item_or_error")

/* For queues.h: adds a job, with its id, its body and the counter. It declares all its keys. */
#define DKV_ADD_SCRIPT                                                            \
    ("redis.call('LPUSH', KEYS[1], ARGV[1]) redis.call('SET', KEYS[2], ARGV[2]) " \
     "return redis.call('INCR', KEYS[3])")

/* For queues.h: moves a job to the list ARGV[2], and returns its id and its body. It declares one
 * key, and needs a transaction only if it finds a job there. */
#define DKV_MOVE_SCRIPT                                                           \
    ("local id = redis.call('LINDEX', KEYS[1], -1) if not id then return {} end " \
     "local body = redis.call('GET', ARGV[1] .. id) "                             \
     "redis.call('LMOVE', KEYS[1], ARGV[2], 'RIGHT', 'LEFT') return {id, body}")

/* For drills/settings.c: a library with one function of the same name, which returns a digit.
 * It would return a multiple if its variable outlasted a call. */
#define DKV_LIBRARY                \
    ("#!lua name=%c\nlocal n = 0 " \
     "redis.register_function('%c', function() n = n + 1 return n * %c end)")

/* Returns a variant of the script, which borrows from `room`. */
dkv_slice dkv_scripts_vary(const char *script, uint8_t digit, char room[DKV_SCRIPT_BYTES_MAX]);

/* Does what EVAL does with one of these scripts. */
dkv_command_run dkv_scripts_imitate;

#endif
