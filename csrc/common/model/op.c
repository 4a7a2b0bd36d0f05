#include "model/op.h"

const dkv_op_facts dkv_ops[] = {
    [0] = {"unknown", .writes = true, .level = DKV_LEVEL_ALL},
    [DKV_OP_GET] = {"get", .reads = true, .level = DKV_LEVEL_ONE},
    [DKV_OP_PUT] = {"put", .writes = true, .level = DKV_LEVEL_ALL},
    [DKV_OP_DELETE] = {"delete", .writes = true, .level = DKV_LEVEL_ALL},
    [DKV_OP_INCREMENT] = {"increment", .reads = true, .writes = true, .level = DKV_LEVEL_QUORUM},
    [DKV_OP_COMMAND] = {"command", .reads = true, .writes = true, .level = DKV_LEVEL_QUORUM},
    [DKV_OP_QUERY] = {"query", .reads = true, .level = DKV_LEVEL_QUORUM},
    [DKV_OP_WAIT] = {"wait", .reads = true, .level = DKV_LEVEL_QUORUM},
    [DKV_OP_TRANSACTION] = {"transaction", .reads = true, .writes = true,
                            .level = DKV_LEVEL_QUORUM},
};
