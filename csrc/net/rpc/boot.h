/* Which machine this is. */
#ifndef DKV_RPC_BOOT_H
#define DKV_RPC_BOOT_H

#include <stdint.h>

/* A number that identifies this boot of the machine, from the kernel's boot id (a UUID). Containers
 * have the number of their machine. 0 if it is not known. */
uint64_t dkv_boot_id(void);

#endif
