/* SHA-256 as in FIPS 180-4, for builds without OpenSSL, whose version is several times faster. */
#ifndef DKV_BASE_SHA256_H
#define DKV_BASE_SHA256_H

#include "base/bytes.h"

#define DKV_SHA256_BYTES 32

void dkv_sha256(dkv_slice bytes, uint8_t out[DKV_SHA256_BYTES]);

#endif
