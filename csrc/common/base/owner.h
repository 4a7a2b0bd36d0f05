/* The struct of `type` that has its `field` at this address. */
#ifndef DKV_BASE_OWNER_H
#define DKV_BASE_OWNER_H

#include <stddef.h>

#define DKV_OWNER(address, type, field) ((type *)(void *)((char *)(address)-offsetof(type, field)))

#endif
