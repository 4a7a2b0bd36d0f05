/* Runs any bytes as a script, twice. The answer is well-formed, the value stays valid, a script
 * that is stopped changes nothing, and both runs give the same. The input is the source, and after
 * a zero byte ARGV[1] and ARGV[2], with which the seeds feed the libraries. */
#include "fuzz.h"
#include "script/script.h"

/* Ends endless loops early, and at the same step in both runs. */
static uint64_t counting_clock(void) {
    static uint64_t now_us;
    return now_us += dkv_limits_by_weight[DKV_WEIGHT_FIXED].script_cpu_us / 2000;
}

static dkv_slice take_part(dkv_slice *in) {
    const uint8_t *zero = in->len ? memchr(in->data, 0, in->len) : NULL;
    dkv_slice part = fuzz_slice(in, zero ? (size_t)(zero - in->data) : in->len);
    fuzz_byte(in);
    return part;
}

static void run(dkv_slice in, dkv_value *value, dkv_answers *answers) {
    bool may_imitate = memmem(in.data, in.len, "the script", strlen("the script"));
    unsigned mode = fuzz_byte(&in);
    dkv_slice key = dkv_slice_of("k"), before = dkv_slice_of("10");
    dkv_slice at[6] = {dkv_slice_of(mode & 1 ? "EVAL_RO" : "EVAL"), take_part(&in),
                       dkv_slice_of("1"), key};
    at[4] = take_part(&in);
    at[5] = in;
    if (mode & 2) *value = (dkv_value){.is_present = true, .bytes = before};
    dkv_context context = {.key = key, .now_ms = 1000, .rand = &(dkv_rand){mode}};
    dkv_script_run(&context, (dkv_args){at, 6}, value, answers);

    dkv_slice list = dkv_buf_slice(&answers->encoded);
    FUZZ_CHECK(dkv_answers_check(list) == 1 &&
               list.len <= dkv_limits_by_weight[DKV_WEIGHT_FIXED].answer_bytes);
    FUZZ_CHECK(!value->is_present || dkv_value_is_valid(value->type, value->bytes));
    FUZZ_CHECK(value->has_changed || !value->is_present || dkv_slice_eq(value->bytes, before));
    FUZZ_CHECK(!(mode & 1 && value->has_changed));
    while (list.len) {
        dkv_answer answer = dkv_answers_next(&list);
        if (answer.kind != DKV_ANSWER_ERROR && answer.kind != DKV_ANSWER_STATUS) continue;
        dkv_slice line = answer.bytes;
        FUZZ_TRACE("%.*s\n", (int)line.len, (const char *)line.data);
        FUZZ_CHECK(!memchr(line.data, '\n', line.len) && !memchr(line.data, '\r', line.len));
        const char stop[] = "ERR the script ";
        bool is_stopped = line.len > strlen(stop) && memcmp(line.data, stop, strlen(stop)) == 0;
        FUZZ_CHECK(!(is_stopped && value->has_changed) || may_imitate);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    dkv_script_use_clock(counting_clock);
    dkv_value values[2] = {0};
    dkv_answers answers[2] = {0};
    for (int i = 0; i < 2; i++) run((dkv_slice){data, size}, &values[i], &answers[i]);
    FUZZ_CHECK(
        dkv_slice_eq(dkv_buf_slice(&answers[0].encoded), dkv_buf_slice(&answers[1].encoded)));
    FUZZ_CHECK(dkv_slice_eq(values[0].bytes, values[1].bytes));
    FUZZ_CHECK(values[0].expires_ms == values[1].expires_ms);
    for (int i = 0; i < 2; i++) {
        dkv_value_free(&values[i]);
        dkv_buf_free(&answers[i].encoded);
    }
    return 0;
}

static void seeds(void) {
    const char *parts[][3] = {
        {"return {ARGV[2]:find(ARGV[1])}", "^(%a+)()[%s,-]*%b()%f[^x]%1?.-$", "ab ,(c(d))ab"},
        {"return {ARGV[2]:gsub(ARGV[1],ARGV[1])}", "(%w)%1*", "aab ccc"},
        {"for a in ARGV[2]:gmatch(ARGV[1]) do r=a end", "[^%d]+", "a1b2"},
        {"return cjson.encode(cjson.decode(ARGV[2]))", "",
         "{\"a\":[1,-2.5e3,null,true,\"\\n\\ud83d\\ude00\"],\"b\":{}}"},
        {"return cmsgpack.pack(cmsgpack.unpack(ARGV[2]))", "",
         "\x82\xa1k\x93\xcd\1\2\xd0\x80\xc3\xcb"
         "12345678\xd9\1z"},
        {"return struct.pack(ARGV[1],struct.unpack(ARGV[1],ARGV[2]))", ">!4bi3c2xdH",
         "0123456789abcdefghijklmnopqrstuvwxyz"},
        {"return redis.pcall(ARGV[1],'k',ARGV[2])", "append", "1"},
        {"redis.setresp(3) redis.call('del','k') redis.call('zadd','k',1,ARGV[1]) "
         "return redis.call('zpopmin','k',2)",
         "a", ""},
        {"#!lua flags=allow-oom\nredis.call('incr','k') while 1 do end", "", ""},
        {"return {redis.error_reply(ARGV[1]),{map={a=1}},{set={b=1}},{ok=ARGV[2]}}", "-A b", "c"},
        {"local t={3,1,2} table.sort(t) table.insert(t,1,math.random(9)) table.remove(t,2) "
         "return {table.concat(t,',',1,2),unpack(t,-1,2),('a'):rep(3),bit.tohex(bit.rol(1,4),-2)}",
         "", ""},
        {"return coroutine.wrap(function() error{err=('%q %5.2f'):format({},1)} end)()", "", ""},
    };
    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++) {
        char input[400];
        int len = snprintf(input, sizeof input, "\2%s%c%s%c%s", parts[i][0], 0, parts[i][1], 0,
                           parts[i][2]);
        fuzz_seed((dkv_slice){(const uint8_t *)input, (size_t)len});
    }
}

FUZZ_TARGET
