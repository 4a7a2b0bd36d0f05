/* Runs any bytes through a Redis session (csrc/commands/redis), three times:
 *
 * 1. at once, with a node that answers at once;
 * 2. in pieces, with a node that answers in any order and runs only parts of pipelines. The client
 *    must get the same bytes;
 * 3. like that, but requests fail, the session refuses the rest, or the client leaves. Only this
 *    session can track keys, because the places of notices differ. */
#include "../c/redis_owner.h"
#include "fuzz.h"

static bool has_said(const dkv_redis_session *s, const char *text) {
    return s->out.len && memmem(s->out.data, s->out.len, text, strlen(text));
}

/* Answers about the session's memory may differ, and so may the places of a monitor's lines. */
static bool is_comparable(const dkv_redis_session *s) {
    return !s->is_broken && !has_said(s, "tot-mem=") && !has_said(s, "] \"");
}

static void disturb(redis_owner *o, dkv_rand *rand) {
    static const int errors[] = {0, 0, DKV_ERR_BUSY, DKV_ERR_UNAVAILABLE, DKV_ERR_CONDITION};
    o->err = errors[dkv_rand_below(rand, sizeof errors / sizeof *errors)];
    if (!dkv_rand_below(rand, 64)) dkv_redis_refuse_rest(&o->session);
    if (!dkv_rand_below(rand, 4)) dkv_redis_tracking_reset(&o->redis);
}

/* What the only session's subscriptions take, with the index of its patterns. */
static size_t subscribed_bytes(const redis_owner *o) {
    const dkv_rosters *patterns = &o->redis.channels.tables[DKV_CHANNEL_PATTERN];
    size_t bytes = o->session.subscriber.bytes, at = 0;
    for (const dkv_roster *one = NULL; (one = dkv_rosters_next(patterns, one, &at));)
        bytes += dkv_pattern_index_bytes(one->name);
    return bytes;
}

static void run_in_pieces(redis_owner *o, dkv_slice in, dkv_rand *rand, bool disturbs) {
    o->runs = (unsigned)dkv_rand_below(rand, 3);
    while ((in.len || o->n_waiting) && !o->session.is_broken) {
        o->defers = dkv_rand_below(rand, 8);
        if (disturbs && !dkv_rand_below(rand, 40)) return;
        if (disturbs) disturb(o, rand);
        if (o->n_waiting && (!in.len || dkv_rand_below(rand, 2))) {
            owner_answer(o, dkv_rand_below(rand, o->n_waiting));
        } else {
            dkv_slice piece = fuzz_slice(&in, 1 + dkv_rand_below(rand, 60));
            /* Otherwise the session would find an error in an unfinished command only later. */
            if (!in.len) o->session.needed = 0;
            owner_send(o, piece);
        }
    }
    if (o->session.is_broken) return;
    FUZZ_CHECK(dkv_redis_is_idle(&o->session) && !o->session.batches && !o->session.n_holding);
    FUZZ_CHECK(!o->session.batch_bytes && !o->session.held_bytes && !o->session.values_due);
    FUZZ_CHECK(!o->redis.sleepers.bytes && !o->redis.pops.n_taking &&
               !o->redis.sleepers.rosters.by_sum.len);
    FUZZ_CHECK(o->redis.channels.bytes == subscribed_bytes(o) && !o->session.listing);
    FUZZ_CHECK(!o->session.tracker.reads.len && !o->session.tracker.bytes);
}

static int follow(dkv_redis_session *s, const dkv_slice *prefix) {
    (void)prefix;
    (void)s;
    return DKV_OK;
}

static int64_t session_clock_ns(dkv_redis_session *s) {
    return (int64_t)s->next_slot;
}

static int64_t read_clock_ns(void) {
    return 0;
}

static void name_script(dkv_slice source, char name[DKV_STATS_SCRIPT_LEN + 1]) {
    snprintf(name, DKV_STATS_SCRIPT_LEN + 1, "%zu", source.len);
}

/* Everything is slow, so that the log fills. */
static dkv_stats *stats_new(void) {
    static const int64_t now_ns;
    static const uint64_t wall_ms;
    dkv_stats *stats = calloc(1, sizeof *stats);
    FUZZ_CHECK(stats);
    dkv_stats_init(stats, (dkv_stats_options){&now_ns, &wall_ms, read_clock_ns, name_script, 1});
    stats->slow.least_us = 0;
    return stats;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    dkv_slice in = {data, size};
    dkv_rand rand = {fuzz_byte(&in)};
    redis_owner *whole = owner_new(), *pieces = owner_new(), *disturbed = owner_new();
    if (rand.state % 8 == 0) whole->feature_level = pieces->feature_level = 1;
    if (rand.state % 8 == 7) whole->redis.prefers_batches = pieces->redis.prefers_batches = true;
    if (rand.state % 8 == 6) whole->keys_max = pieces->keys_max = disturbed->keys_max = 1;
    redis_owner *all[] = {whole, pieces, disturbed};
    for (size_t i = 0; rand.state >= 128 && rand.state % 8 && i < 3; i++)
        all[i]->feature_level = 4; /* for groups */
    dkv_stats *stats = disturbed->redis.stats = stats_new();
    dkv_redis_port tracking = *disturbed->redis.port;
    tracking.follow = follow;
    tracking.clock_ns = session_clock_ns;
    disturbed->redis.port = &tracking;
    owner_send(whole, in);
    run_in_pieces(pieces, in, &rand, false);
    run_in_pieces(disturbed, in, &rand, true);
    dkv_slice one = dkv_buf_slice(&whole->session.out), other = dkv_buf_slice(&pieces->session.out);
    FUZZ_TRACE("%.*s\n----\n%.*s\n", (int)one.len, one.data, (int)other.len, other.data);
    if (is_comparable(&whole->session)) FUZZ_CHECK(dkv_slice_eq(one, other));
    owner_del(whole);
    owner_del(pieces);
    owner_del(disturbed);
    free(stats);
    return 0;
}

static void seeds(void) {
    const char *texts[] = {
        "\1SET a 1\nINCR a\nINCR a\nGET a\nHSET h f v\nHGETALL h\nGET h\nDEL a h\nEXISTS a a b\n",
        "\2MULTI\nINCR a\nINCR b\nPING\nGET a\nMGET a b\nSET b 2 EX 9\nDEL b\nEXEC\nGET b\n",
        "\3WATCH a\nGET a\nMULTI\nSET a 1\nECHO x\nINCR a\nEXEC\nWATCH a\nDEL a\nMULTI\nEXEC\n",
        "\4WATCH a b\nMULTI\nEXEC\nWATCH a\nMULTI\nGET b\nEXEC\nMULTI\nNO\nDISCARD\nUNWATCH\n",
        "\5HELLO 3 SETNAME me\nZADD z 1 a 2 b\nZRANGE z 0 -1 WITHSCORES\nHELLO 2\nZPOPMIN z\n",
        "\6EVAL 'return 1' 1 k\nEVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0\nSCRIPT FLUSH\n",
        "\7MSET a 1 b 2\nSCAN 0 MATCH a* TYPE string\nKEYS *\nDBSIZE\nFLUSHDB\nWAIT 0 0\nQUIT\n",
        "\10MULTI\nSET a 1\nINCR a\nEXEC\nCOMMAND GETKEYS mset a 1\nINFO memory\nCLIENT LIST\n",
        "\11*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*3\r\n$3\r\nSET\r\n$1048577\r\nab",
        "\13MGET a b\nEVAL 'return 1' 0\nSLOWLOG GET 5\nOBJECT FREQ a\nINFO all\nSLOWLOG RESET\n",
        "\13CONFIG SET slowlog-log-slower-than 1\nCLIENT KILL TYPE normal SKIPME no\nPING\n",
        "\13MONITOR\nAUTH a b\nHELLO 3 AUTH a b\nMULTI\nSELECT 1\nINCR a\nEXEC\nGET a\nRESET\n",
        "\201CLIENT REPLY SKIP\nINCR a\nINCR a\nCLIENT REPLY OFF\nMGET a b\nCLIENT REPLY ON\n",
        "\201HELLO 3\nCLIENT TRACKING ON\nGET a\nMGET a b\nMULTI\nTTL a\nINCR b\nEXEC\nDEL a\n",
        "\202CLIENT TRACKING ON OPTIN REDIRECT 1\nCLIENT CACHING YES\nEVAL 'return 1' 1 a\nRESET\n",
        "\13COMMAND DOCS client\nCOMMAND INFO xgroup|create\nCLIENT UNBLOCK 1\nWAITAOF 1 0 0\n",
        "\13COMMAND LIST FILTERBY PATTERN z*\nCOMMAND GETKEYSANDFLAGS zunion 1 a\nACL HELP\n",
        "\12SCRIPT LOAD 'return 1'\nCONFIG GET *\nAUTH a b\nTIME\nSELECT 0\nPOST / HTTP/1.1\n",
        "\13SET a 1\nMOVE a 1\nWATCH a b\nMULTI\nSELECT 1\nCOPY a c\nBLPOP l m 0\nEXEC\n",
        "\14INCR a\nEVAL 'return redis.call(\"incr\", \"b\")' 1 a\nINCR a\nMSETNX b 1 c 2\n",
        "\16SUBSCRIBE a b\nPING\nGET a\nPSUBSCRIBE *\nUNSUBSCRIBE\nPUNSUBSCRIBE *\nPUBLISH a x\n",
        "\17HELLO 3\nSSUBSCRIBE a\nMULTI\nSPUBLISH a x\nINCR a\nEXEC\n",
        "\17SSUBSCRIBE a\nSUNSUBSCRIBE\nPUBSUB SHARDCHANNELS\nRESET\n",
        "\21RPUSH l a b c\nBLPOP e l 1\nBLMOVE l m LEFT LEFT 0\nBZMPOP 1 2 y z MIN\nBRPOP e 0\n",
        "\22SET a 1\nEVAL \"return redis.call('keys', ARGV[1])\" 1 b [ab]\nBLMPOP 0 1 a LEFT\n",
        "\23SET a 1\nRPUSH q a\nHSET b f 1\nEXPIRE b 9\nRPUSH q b\nSADD s b\nLTRIM q 0 0\nLPOP q\n",
        "\201MULTI\nINCR a\nINCR b\nEXEC\nGET a\nRENAME a c\nEVAL 'return 1' 2 a b\nWATCH a\n",
        "\201HELLO 3\nDKV.LEVELS 1 3 0\nMULTI\nINCR a\nECHO x\nDKV.EXEC 1 id 0\nZPOPMIN z 1\n",
        "\206RENAME a b\nINCR a\nCOPY a b\nMULTI\nGET a\nGET b\nEXEC\nBLPOP l 0\nMULTI\nEXEC\n",
    };
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) fuzz_seed(dkv_slice_of(texts[i]));
}

FUZZ_TARGET
