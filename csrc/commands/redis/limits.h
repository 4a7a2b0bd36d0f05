/* The memory that the Redis clients of a node share. Each pool has a setting, and the limits within
 * it are fractions, so that they grow with it. */
#ifndef DKV_REDIS_LIMITS_H
#define DKV_REDIS_LIMITS_H

#include <stddef.h>

/* 0 stands for the default. */
typedef struct dkv_redis_limits {
    size_t client_bytes;     /* `limits.client_memory`: commands and replies (plain/memory.c) */
    size_t subscriber_bytes; /* `limits.subscriber_memory`: subscriptions and unread messages */
    size_t tracking_bytes;   /* `limits.tracking_memory`: see requests/tracking.h */
} dkv_redis_limits;

static inline size_t dkv_redis_client_bytes(const dkv_redis_limits *limits) {
    return limits->client_bytes ? limits->client_bytes : 128u << 20;
}

static inline size_t dkv_redis_subscriber_bytes(const dkv_redis_limits *limits) {
    return limits->subscriber_bytes ? limits->subscriber_bytes : 512u << 20;
}

static inline size_t dkv_redis_tracking_bytes(const dkv_redis_limits *limits) {
    return limits->tracking_bytes ? limits->tracking_bytes : 384u << 20;
}

#endif
