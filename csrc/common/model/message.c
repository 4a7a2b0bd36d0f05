#include "model/message.h"

bool dkv_range_part(uint64_t first, uint64_t last, uint32_t parts, uint32_t i, uint64_t *from,
                    uint64_t *upto) {
    uint64_t width = last - first;   /* number of tokens − 1, because the whole circle has 2^64 */
    uint64_t part = width / parts;   /* number of tokens in a part − 1 */
    uint64_t begin = i * (part + 1); /* may overflow only with one part, where i is 0 */
    if (begin > width) return false;
    *from = first + begin;
    *upto = width - begin < part ? last : *from + part;
    return true;
}
