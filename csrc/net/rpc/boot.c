#include "rpc/boot.h"

#include <inttypes.h>
#include <stdio.h>

uint64_t dkv_boot_id(void) {
    char text[64] = "";
    uint32_t first = 0, second = 0, third = 0;
    FILE *file = fopen("/proc/sys/kernel/random/boot_id", "re");
    if (!file) return 0;
    if (!fgets(text, sizeof text, file)) text[0] = 0;
    fclose(file);
    if (sscanf(text, "%8" SCNx32 "-%4" SCNx32 "-%4" SCNx32, &first, &second, &third) != 3) return 0;
    return (uint64_t)first << 32 | second << 16 | third;
}
