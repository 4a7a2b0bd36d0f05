/* An arena: the memory of one decoded item. protobuf-c allocates many small pieces. The arena takes
 * them one after the other from a chunk of the caller and frees all of them at once. When this
 * chunk is full, the arena allocates blocks with malloc, up to a limit. So a few bytes on the wire
 * (empty strings, unknown fields) cannot make the receiver allocate many times as much memory. */
#ifndef DKV_WIRE_ARENA_H
#define DKV_WIRE_ARENA_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>

typedef struct dkv_wire_block dkv_wire_block;

typedef struct dkv_wire_arena {
    ProtobufCAllocator allocator; /* for protobuf-c; its free does nothing */
    uint8_t *first;               /* the caller's chunk */
    size_t first_cap;
    uint8_t *chunk; /* the one in use: `first` or the newest block */
    size_t cap;
    size_t used;
    dkv_wire_block *blocks; /* newest first */
    size_t limit;           /* the most bytes that all blocks together may have */
    size_t taken;           /* bytes in all blocks so far */
    bool no_memory;         /* malloc has failed */
} dkv_wire_arena;

/* `first` (borrows; aligned for any type) is used before any block. The arena must not move in
 * memory, because its allocator points to it. */
void dkv_wire_arena_init(dkv_wire_arena *arena, void *first, size_t first_cap, size_t limit);

/* Frees all pieces. The arena can then be used again. */
void dkv_wire_arena_reset(dkv_wire_arena *arena);

#endif
