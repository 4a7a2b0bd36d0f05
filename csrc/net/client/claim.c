#include <stdatomic.h>
#include <unistd.h>

#include "base/err.h"
#include "client/grpc.h"

int dkv_grpc_claim(void) {
    static _Atomic(pid_t) first_user;
    pid_t nobody = 0, self = getpid();
    if (atomic_compare_exchange_strong(&first_user, &nobody, self)) return DKV_OK;
    return nobody == self ? DKV_OK : DKV_ERR_PRECONDITION;
}
