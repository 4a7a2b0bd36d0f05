/* Text for people: numbers with separators, and lists that never end in the middle of an item,
 * however short the buffer is. */
#ifndef DKV_BASE_TEXT_H
#define DKV_BASE_TEXT_H

#include <stddef.h>
#include <stdint.h>

#define DKV_COUNT_TEXT 27u /* bytes: 20 digits, 6 commas, NUL */

/* `count` with commas between the thousands, such as "1,048,576". Returns `text`. */
const char *dkv_count_text(uint64_t count, char text[DKV_COUNT_TEXT]);

/* A list written into a buffer of the caller: "n1: refused; n2: silent; … and 3 more". */
typedef struct dkv_phrases {
    char *text; /* borrows; ends with NUL after every call */
    size_t size;
    const char *separator; /* borrows */
    size_t len;
    unsigned left_out;
} dkv_phrases;

/* Starts an empty list in `text`, which has `size` bytes, at least 64. */
void dkv_phrases_init(dkv_phrases *phrases, char *text, size_t size, const char *separator);

/* Adds `phrase` or, if there is no room, counts it in "… and 3 more" at the end. If the first
 * phrase is too long, it is cut after a whole word. */
void dkv_phrases_add(dkv_phrases *phrases, const char *phrase);

#endif
