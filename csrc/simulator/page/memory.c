/* malloc for the page. That of Zig's C library asks the browser for 64 KiB at a time, which takes
 * more than half of the time until a large cluster is ready.
 *
 * Blocks have some sizes only, four between two powers of two. The head of a block, 16 bytes before
 * its memory, has the number of this size, its class. Freed blocks wait in a list of their class.
 */
#ifdef __wasm__
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#define PAGE 65536u
#define CHUNK_PAGES 64u /* 4 MiB */
#define HEAD 16u
#define CLASSES 128u

typedef struct block {
    struct block *next; /* while it is free */
} block;

static block *spare[CLASSES];
static uintptr_t at, end; /* memory that was never used */

/* The bytes of a block with its head: 16, 32, 48, 64, 80, 96, 112, 128, 160 and so on. */
static size_t size_of(unsigned class) {
    return class < 4 ? 16 * class : (size_t)(4 + class % 4) << (class / 4 + 3);
}

static unsigned class_of(size_t bytes) {
    if (bytes <= 64) return (unsigned)(bytes + 15) / 16;
    unsigned shift = 31u - (unsigned)__builtin_clz((uint32_t)bytes - 1);
    return 4 * (shift - 5) + (unsigned)((bytes - 1) >> (shift - 2)) - 3;
}

static unsigned *class_at(void *memory) {
    return (unsigned *)((uint8_t *)memory - HEAD);
}

static void *take_new(size_t bytes) {
    if (end - at < bytes) {
        size_t pages = (bytes + PAGE - 1) / PAGE;
        if (pages < CHUNK_PAGES) pages = CHUNK_PAGES;
        size_t first = __builtin_wasm_memory_grow(0, pages);
        if (first == SIZE_MAX) return NULL;
        if (first * PAGE != end) at = first * PAGE;
        end = (first + pages) * PAGE;
    }
    void *memory = (uint8_t *)at + HEAD;
    at += bytes;
    return memory;
}

void *malloc(size_t bytes) {
    if (bytes > INT32_MAX) return NULL;
    unsigned class = class_of(bytes + HEAD);
    block *memory = spare[class];
    if (memory) {
        spare[class] = memory->next;
    } else {
        memory = take_new(size_of(class));
        if (memory) *class_at(memory) = class;
    }
    return memory;
}

void free(void *memory) {
    if (!memory) return;
    block *freed = memory;
    unsigned class = *class_at(memory);
    freed->next = spare[class];
    spare[class] = freed;
}

void *calloc(size_t n, size_t bytes) {
    if (bytes && n > INT32_MAX / bytes) return NULL;
    void *memory = malloc(n * bytes);
    return memory ? memset(memory, 0, n * bytes) : NULL;
}

void *realloc(void *memory, size_t bytes) {
    if (!memory) return malloc(bytes);
    size_t room = size_of(*class_at(memory)) - HEAD;
    if (bytes <= room) return memory;
    void *moved = malloc(bytes);
    if (!moved) return NULL;
    memcpy(moved, memory, room);
    free(memory);
    return moved;
}
#endif
