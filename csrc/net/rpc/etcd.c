#include "rpc/etcd.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "etcd/rpc.pb-c.h"
#include "model/request.h"
#include "ring/cluster_map.h"

#define TIMEOUT_MS 3000u /* for all servers together: operators wait for the answer */
#define CHECKSUM_LEN 16u

typedef struct server {
    char address[DKV_ADDRESS_MAX + 1];
    dkv_rpc_channel *channel;
} server;

struct dkv_etcd {
    server servers[DKV_REGISTRY_ENDPOINTS_MAX];
    unsigned n_servers;
    unsigned at;      /* the server that is asked, and was the last to answer */
    unsigned n_asked; /* for the current question */
    char map_key[DKV_NAME_MAX + 16];
    char checksum_key[DKV_NAME_MAX + 16];
    dkv_buf request;    /* the question in flight, encoded */
    dkv_buf map;        /* what it stores */
    dkv_etcd_done done; /* NULL: there is none */
    void *user;
    bool is_deleted; /* the callback of the question frees it */
};

/* ---- the request ---- */

typedef struct question {
    Etcdserverpb__TxnRequest txn;
    Etcdserverpb__Compare compare, *compares[1];
    Etcdserverpb__PutRequest puts[2];
    Etcdserverpb__RangeRequest ranges[2];
    Etcdserverpb__RequestOp put_ops[2], range_ops[2];
    Etcdserverpb__RequestOp *success[2], *failure[2];
} question;

static ProtobufCBinaryData bytes_of(const char *text) {
    return (ProtobufCBinaryData){strlen(text), (uint8_t *)text};
}

static void fill_compare(const dkv_etcd *etcd, char *known, Etcdserverpb__Compare *to) {
    etcdserverpb__compare__init(to);
    to->key = bytes_of(etcd->checksum_key);
    if (known) {
        to->target = ETCDSERVERPB__COMPARE__COMPARE_TARGET__VALUE;
        to->target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_VALUE;
        to->value = bytes_of(known);
    } else {
        to->target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_VERSION;
    }
}

/* Adds the key to the operations for both results of the comparison. */
static void fill_key(question *q, unsigned i, const char *key, ProtobufCBinaryData value) {
    etcdserverpb__put_request__init(&q->puts[i]);
    q->puts[i].key = bytes_of(key);
    q->puts[i].value = value;
    etcdserverpb__request_op__init(&q->put_ops[i]);
    q->put_ops[i].request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
    q->put_ops[i].request_put = &q->puts[i];
    q->success[i] = &q->put_ops[i];

    etcdserverpb__range_request__init(&q->ranges[i]);
    q->ranges[i].key = bytes_of(key);
    etcdserverpb__request_op__init(&q->range_ops[i]);
    q->range_ops[i].request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
    q->range_ops[i].request_range = &q->ranges[i];
    q->failure[i] = &q->range_ops[i];
}

static void write_checksum(uint64_t checksum, char text[CHECKSUM_LEN + 1]) {
    snprintf(text, CHECKSUM_LEN + 1, "%016" PRIx64, checksum);
}

static int put_request(dkv_etcd *etcd, uint64_t known) {
    char expected[CHECKSUM_LEN + 1], checksum[CHECKSUM_LEN + 1];
    question q;
    write_checksum(known, expected);
    write_checksum(dkv_checksum(dkv_buf_slice(&etcd->map), 0), checksum);
    fill_compare(etcd, known ? expected : NULL, &q.compare);
    fill_key(&q, 0, etcd->map_key, (ProtobufCBinaryData){etcd->map.len, etcd->map.data});
    fill_key(&q, 1, etcd->checksum_key, bytes_of(checksum));
    q.compares[0] = &q.compare;
    etcdserverpb__txn_request__init(&q.txn);
    q.txn.n_compare = 1;
    q.txn.compare = q.compares;
    q.txn.n_success = etcd->map.len ? 2 : 0;
    q.txn.success = q.success;
    q.txn.n_failure = 2;
    q.txn.failure = q.failure;
    etcd->request.len = 0;
    int err = dkv_buf_reserve(&etcd->request, etcdserverpb__txn_request__get_packed_size(&q.txn));
    if (!err) etcd->request.len = etcdserverpb__txn_request__pack(&q.txn, etcd->request.data);
    return err;
}

/* ---- the answer ---- */

/* Passes the answer on. The owner may ask or delete in the callback. */
static void finish(dkv_etcd *etcd, int err, const char *detail, bool is_known, dkv_slice map) {
    dkv_etcd_done done = etcd->done;
    etcd->done = NULL;
    done(etcd->user, err, detail, is_known, map);
}

/* The value of a key that was read; empty if it does not exist. */
static dkv_slice value_of(const Etcdserverpb__ResponseOp *op) {
    bool is_range = op->response_case == ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE;
    if (!is_range || op->response_range->n_kvs == 0) return (dkv_slice){0};
    const ProtobufCBinaryData *value = &op->response_range->kvs[0]->value;
    return (dkv_slice){value->data, value->len};
}

static void read_answer(dkv_etcd *etcd, dkv_slice bytes) {
    Etcdserverpb__TxnResponse *answer =
        etcdserverpb__txn_response__unpack(NULL, bytes.len, bytes.data);
    if (answer && answer->succeeded) {
        /* The next question replaces etcd->map, so the callback gets its own. */
        dkv_buf map = etcd->map;
        etcd->map = (dkv_buf){0};
        finish(etcd, DKV_OK, "", true, dkv_buf_slice(&map));
        dkv_buf_free(&map);
    } else if (answer && answer->n_responses == 2) {
        dkv_slice map = value_of(answer->responses[0]);
        char checksum[CHECKSUM_LEN + 1] = "";
        if (map.len) write_checksum(dkv_checksum(map, 0), checksum);
        if (dkv_slice_eq(value_of(answer->responses[1]), dkv_slice_of(checksum))) {
            finish(etcd, DKV_OK, "", false, map);
        } else {
            char why[DKV_DETAIL_MAX];
            snprintf(why, sizeof why, "its keys %s and %s do not belong together", etcd->map_key,
                     etcd->checksum_key);
            finish(etcd, DKV_ERR_DATA_LOSS, why, false, (dkv_slice){0});
        }
    } else {
        finish(etcd, DKV_ERR_PROTOCOL, "the answer is not one of etcd", false, (dkv_slice){0});
    }
    if (answer) etcdserverpb__txn_response__free_unpacked(answer, NULL);
}

/* ---- calls ---- */

static void free_etcd(dkv_etcd *etcd) {
    dkv_buf_free(&etcd->request);
    dkv_buf_free(&etcd->map);
    free(etcd);
}

static int call(dkv_etcd *etcd);

static void on_answer(void *user, int err, const char *detail, dkv_slice bytes) {
    dkv_etcd *etcd = user;
    if (etcd->is_deleted) {
        finish(etcd, DKV_ERR_CANCELLED, detail, false, (dkv_slice){0});
        free_etcd(etcd);
    } else if (!err) {
        read_answer(etcd, bytes);
    } else {
        etcd->at = (etcd->at + 1) % etcd->n_servers;
        if (etcd->n_asked == etcd->n_servers || call(etcd)) {
            finish(etcd, err, detail, false, (dkv_slice){0});
        }
    }
}

static int call(dkv_etcd *etcd) {
    dkv_rpc_channel *channel = etcd->servers[etcd->at].channel;
    etcd->n_asked++;
    dkv_rpc_channel_retry_now(channel);
    return dkv_rpc_unary(channel, "/etcdserverpb.KV/Txn", dkv_buf_slice(&etcd->request),
                         TIMEOUT_MS / etcd->n_servers, on_answer, etcd);
}

int dkv_etcd_ask(dkv_etcd *etcd, uint64_t known, dkv_slice map, dkv_etcd_done done, void *user) {
    etcd->map.len = 0;
    int err = dkv_buf_append(&etcd->map, map);
    if (!err) err = put_request(etcd, known);
    if (err) return err;
    etcd->n_asked = 0;
    etcd->done = done;
    etcd->user = user;
    err = call(etcd);
    if (err) etcd->done = NULL;
    return err;
}

int dkv_etcd_new(dkv_rpc_loop *loop, const char *registry, const char *cluster, dkv_etcd **out) {
    size_t scheme = strlen(DKV_REGISTRY_SCHEME);
    if (strncmp(registry, DKV_REGISTRY_SCHEME, scheme) != 0) return DKV_ERR_INVALID;
    dkv_etcd *etcd = calloc(1, sizeof *etcd);
    if (!etcd) return DKV_ERR_NO_MEMORY;
    snprintf(etcd->map_key, sizeof etcd->map_key, "dkv/%s/map", cluster);
    snprintf(etcd->checksum_key, sizeof etcd->checksum_key, "dkv/%s/checksum", cluster);
    int err = DKV_OK;
    const char *at = registry + scheme;
    while (!err && *at && etcd->n_servers < DKV_REGISTRY_ENDPOINTS_MAX) {
        server *next = &etcd->servers[etcd->n_servers];
        size_t len = strcspn(at, ",");
        snprintf(next->address, sizeof next->address, "%.*s", (int)len, at);
        err = dkv_rpc_channel_new_plain(loop, next->address, &next->channel);
        if (!err) etcd->n_servers++;
        at += len + (at[len] == ',');
    }
    if (!err && etcd->n_servers == 0) err = DKV_ERR_INVALID;
    if (err) {
        dkv_etcd_del(etcd);
        return err;
    }
    *out = etcd;
    return DKV_OK;
}

void dkv_etcd_del(dkv_etcd *etcd) {
    if (!etcd) return;
    etcd->is_deleted = true;
    for (unsigned i = 0; i < etcd->n_servers; i++) dkv_rpc_channel_del(etcd->servers[i].channel);
    if (!etcd->done) free_etcd(etcd);
}
