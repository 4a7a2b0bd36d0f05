/* Only these functions of OpenSSL compute a hash without loading its providers. */
#define OPENSSL_SUPPRESS_DEPRECATED
#include <openssl/sha.h>

#include "script/script.h"

void dkv_script_name(dkv_slice source, char name[DKV_SCRIPT_NAME_LEN + 1]) {
    uint8_t hash[SHA_DIGEST_LENGTH];
    SHA_CTX state;
    SHA1_Init(&state);
    SHA1_Update(&state, source.data, source.len);
    SHA1_Final(hash, &state);
    for (unsigned i = 0; i < DKV_SCRIPT_NAME_LEN; i++) {
        name[i] = "0123456789abcdef"[i % 2 ? hash[i / 2] & 15 : hash[i / 2] >> 4];
    }
    name[DKV_SCRIPT_NAME_LEN] = 0;
}
