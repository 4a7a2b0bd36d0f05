/* Large collections: commands do to trees of pages what they do to flat values. */
#include <stdarg.h>

#include "tree_world.h"
#include "value/paths.h"

static tree_world tree, flat;
static dkv_rand dice;
static dkv_buf commands;
static size_t count_at; /* where the last command begins */
static const uint8_t zeros[DKV_VALUE_MAX];

static size_t below(size_t n) {
    return (size_t)dkv_rand_below(&dice, n);
}

/* ---- writing commands ---- */

static void add_bytes(dkv_slice bytes) {
    uint8_t len[4];
    dkv_put_le32(len, (uint32_t)bytes.len);
    CHECK(!dkv_buf_append(&commands, (dkv_slice){len, 4}) && !dkv_buf_append(&commands, bytes));
    dkv_put_le32(commands.data + count_at, dkv_le32(commands.data + count_at) + 1);
}

static void begin_command(void) {
    count_at = commands.len;
    CHECK(dkv_buf_append(&commands, (dkv_slice){zeros, 4}) == 0);
}

/* Adds the words to the last command. The word *N stands for N zero bytes, and _ for a space. */
__attribute__((format(printf, 1, 2))) static void add(const char *format, ...) {
    char text[400];
    va_list rest;
    va_start(rest, format);
    vsnprintf(text, sizeof text, format, rest);
    va_end(rest);
    for (char *word = text, *end; *word; word = end + (*end == ' ')) {
        for (end = word; *end && *end != ' '; end++) {
            if (*end == '_') *end = ' ';
        }
        size_t size = *word == '*' ? strtoul(word + 1, NULL, 10) : 0;
        add_bytes(size ? (dkv_slice){zeros, size}
                       : (dkv_slice){(uint8_t *)word, (size_t)(end - word)});
    }
}

#define COMMAND(...) (begin_command(), add(__VA_ARGS__))
#define RUN(...) (COMMAND(__VA_ARGS__), run())

static dkv_answer run(void) {
    dkv_slice list = dkv_buf_slice(&commands);
    commands.len = 0;
    return tree_world_run(&tree, list);
}

static void begin(uint32_t leaf_bytes) {
    tree_world_begin(&tree, leaf_bytes);
    commands.len = 0;
}

static bool says(dkv_answer answer, const char *words) {
    return answer.kind == DKV_ANSWER_ERROR &&
           memmem(answer.bytes.data, answer.bytes.len, words, strlen(words));
}

/* ---- the rules of value/sequence.h ---- */

typedef struct inspection {
    dkv_shape shape;
    uint64_t token;
    dkv_buf items;
    dkv_slice separator; /* of the next item; no bytes: none */
    size_t pages, bytes;
} inspection;

static void inspect_leaf(inspection *in, dkv_slice bytes) {
    dkv_order order = in->shape.order;
    CHECK(!bytes.len || dkv_items_are_leaf(in->shape.leaf, bytes));
    dkv_items leaf = dkv_items_of(in->shape.leaf, bytes);
    CHECK(bytes.len <= tree.leaf_bytes || leaf.n == 1);
    for (size_t i = 0; i < leaf.n; i++) {
        dkv_item item = dkv_items_at(&leaf, i);
        if (order && in->items.len) {
            dkv_sort_key a =
                dkv_sort_key_of(order, (dkv_item *)(in->items.data + in->items.len) - 1);
            dkv_sort_key b = dkv_sort_key_of(order, &item);
            CHECK(a.number != b.number ? a.number < b.number : dkv_name_cmp(a.name, b.name) < 0);
            CHECK(!in->separator.len || dkv_sort_key_is_below(order, a, in->separator));
            CHECK(!dkv_sort_key_is_below(order, b, in->separator));
        }
        in->separator.len = 0;
        CHECK(dkv_buf_append(&in->items, (dkv_slice){(uint8_t *)&item, sizeof item}) == 0);
    }
}

static void inspect_inner(inspection *in, dkv_slice page, dkv_child *sum) {
    dkv_slice rest = {page.data + 1, page.len - 1};
    size_t n = 0;
    for (dkv_child child; dkv_child_next(&rest, &child); n++) {
        CHECK((child.separator.len != 0) == (n && in->shape.order));
        if (n) in->separator = child.separator;
        dkv_slice bytes = stored(&tree, in->token, child.id);
        dkv_child below_it = {.n = dkv_le32(bytes.data), .bytes = bytes.len - 4};
        if (page.data[0] == 1) {
            inspect_leaf(in, bytes);
        } else {
            CHECK(bytes.data[0] == page.data[0] - 1);
            below_it = (dkv_child){0};
            inspect_inner(in, bytes, &below_it);
        }
        CHECK(below_it.n == child.n && below_it.bytes == child.bytes);
        sum->n += child.n;
        sum->bytes += child.bytes;
        in->pages++;
        in->bytes += bytes.len;
    }
    CHECK(n && !rest.len && (n <= 4 || page.len <= tree.leaf_bytes / 2));
}

/* The result lasts until the next call. */
static const inspection *inspect(dkv_shape shape, uint64_t token, dkv_root_part part) {
    static inspection in;
    in = (inspection){shape, token, .items = {in.items.data, 0, in.items.cap}};
    inspect_leaf(&in, part.front);
    if (part.top.len) inspect_inner(&in, part.top, &(dkv_child){0});
    inspect_leaf(&in, part.back);
    return &in;
}

static const inspection *inspect_key(size_t key, size_t sequence) {
    dkv_type type = dkv_type_plain(tree.values[key].type);
    dkv_shape shape = {type, DKV_ORDER_HASH, false};
    if (type == DKV_TYPE_LIST) shape = (dkv_shape){type, DKV_ORDER_NONE, true};
    if (type == DKV_TYPE_SORTED_SET && !sequence) shape.order = DKV_ORDER_SCORE;
    dkv_root root;
    CHECK(dkv_root_read(tree.values[key].bytes, &root) && sequence < root.parts_n);
    const inspection *in = inspect(shape, token_of(key), root.parts[sequence]);
    CHECK(in->items.len == root.n * sizeof(dkv_item));
    return in;
}

static void check_same_value(size_t key) {
    const dkv_value *a = &tree.values[key], *b = &flat.values[key];
    CHECK(a->is_present == b->is_present && a->has_changed == b->has_changed);
    CHECK(a->expires_ms == b->expires_ms && dkv_type_plain(a->type) == b->type);
    if (!a->has_changed) return;
    if (!dkv_type_is_root(a->type)) CHECK(dkv_slice_eq(a->bytes, b->bytes));
    for (size_t i = 0; dkv_type_is_root(a->type) && i <= (b->type == DKV_TYPE_SORTED_SET); i++) {
        static dkv_buf bytes;
        const dkv_buf *items = &inspect_key(key, i)->items;
        bytes.len = 0;
        CHECK(!dkv_items_encode(b->type, (dkv_item *)items->data, items->len / sizeof(dkv_item),
                                &bytes));
        CHECK(dkv_slice_eq(dkv_buf_slice(&bytes), b->bytes));
    }
}

/* ---- random commands ---- */

/* h, s, z, l: a key of that type. k: any key. x: a sorted set with equal scores. m: a name. v: a
 * value. n: a small number. i: an index. f: a score. b: a bound. w: a bound by name. The words
 * after a + come several times. */
static const char *const templates[] = {
    "HSET h + m v",
    "HSET h + m v",
    "HSET h m v",
    "HSETNX h m v",
    "HDEL h + m",
    "HGET h m",
    "HMGET h + m",
    "HINCRBY h m n",
    "HEXISTS h m",
    "HSTRLEN h m",
    "HLEN h",
    "HGETALL h",
    "HKEYS h",
    "HVALS h",
    "HSCAN h 0 MATCH m*1",
    "SADD s + m",
    "SADD s + m",
    "SADD s m",
    "SREM s + m",
    "SREM s m",
    "SISMEMBER s m",
    "SMISMEMBER s + m",
    "SMEMBERS s",
    "SMOVE s s m",
    "SSCAN s 0",
    "SSCAN s 20000000000000 COUNT 3",
    "SUNION s s",
    "SINTER s s",
    "SDIFF s s",
    "SINTERCARD 2 s s",
    "SUNIONSTORE S s s",
    "SINTERSTORE S s s",
    "SDIFFSTORE S s s",
    "ZADD z + f m",
    "ZADD z + f m",
    "ZADD z f m",
    "ZADD z GT CH + f m",
    "ZINCRBY z n m",
    "ZREM z + m",
    "ZREM z m",
    "ZSCORE z m",
    "ZMSCORE z + m",
    "ZRANK z m",
    "ZREVRANK z m WITHSCORE",
    "ZREVRANK z m",
    "ZCOUNT z b b",
    "ZRANGE z i i WITHSCORES",
    "ZRANGE z b b BYSCORE REV LIMIT n n",
    "ZRANGEBYLEX z w w",
    "ZPOPMIN z",
    "ZPOPMAX z n",
    "ZMPOP 2 z z MIN COUNT n",
    "BZPOPMAX z z 0",
    "ZREMRANGEBYRANK Z i i",
    "ZREMRANGEBYSCORE Z b b",
    "ZRANGESTORE Z z i i",
    "ZSCAN z 0",
    "ZUNIONSTORE Z 2 z s WEIGHTS n n",
    "ZINTER 3 z s z WITHSCORES",
    "ZDIFF 2 z z",
    "ZADD x + 0 m",
    "ZRANGEBYLEX x w w",
    "ZLEXCOUNT x w w",
    "ZREMRANGEBYLEX x w w",
    "RPUSH l + v",
    "LPUSH l + m",
    "RPUSH l v",
    "LPUSH l v",
    "LPOP l",
    "RPOP l",
    "LPOP l n",
    "RPOP l n",
    "LMPOP 2 l l RIGHT COUNT n",
    "LMOVE l l LEFT RIGHT",
    "RPOPLPUSH l l",
    "LINDEX l i",
    "LSET l i v",
    "LRANGE l i i",
    "LTRIM l n -3",
    "LTRIM L i i",
    "LREM l 0 m",
    "LREM l -2 v",
    "LINSERT l AFTER m v",
    "LPOS l m RANK -1 COUNT 0",
    "SORT k ALPHA LIMIT n n",
    "SORT k BY nothing STORE L",
    "TYPE k",
    "OBJECT ENCODING k",
    "EXPIRE k 100",
    "PERSIST k",
    "GET k",
    "COPY h H REPLACE",
    "COPY z Z REPLACE",
    "RENAME l L",
    "RENAMENX s S",
    "EVAL for_i=1,9_do_redis.call('rpush',KEYS[1],redis.call('lpop',KEYS[2])..'')_end 2 l l",
    "EVAL redis.call('zadd','z',ARGV[1],ARGV[2])_return_redis.call('zrank','z',ARGV[2]) 1 z f m",
};

static void add_word(char kind, size_t names) {
    static const char *const scores[] = {"inf", "-inf", "-0", "0.5", "1e-300", "-7.25"};
    switch (kind) {
    case 'h':
    case 's':
    case 'z':
    case 'l': add("%c", below(3) ? kind : kind - 32); break;
    case 'k': add("%s", tree_keys[below(TREE_KEYS)]); break;
    case 'm': add(below(20) ? "m%zu" : "a-name-with-a-long-beginning-%zu", below(names)); break;
    case 'v': add(below(8) ? "%zu" : "*%zu", 1 + below(below(8) ? 40 : 300)); break;
    case 'n': add("%zu", below(12)); break;
    case 'i': add("%d", (int)below(2 * names) - (int)names); break;
    case 'f': below(9) ? add("%zu", below(names / 4)) : add("%s", scores[below(6)]); break;
    case 'b': add("%s%zu", below(2) ? "(" : "", below(names / 4)); break;
    case 'w':
        below(9) ? add("%cm%zu", "[("[below(2)], below(names)) : add("%c", "+-"[below(2)]);
        break;
    default: add("%c", kind); break;
    }
}

static void add_template(const char *text, size_t names) {
    for (size_t len; *text; text += len + (text[len] == ' ')) {
        len = strcspn(text, " ");
        if (*text == '+') {
            for (size_t n = below(below(4) ? 8 : names / 2); n; n--) add_template(text + 2, names);
        } else if (len == 1) {
            add_word(*text, names);
        } else {
            add("%.*s", (int)len, text);
        }
    }
}

static void commands_do_to_trees_what_they_do_to_flat_values(void) {
    static const uint32_t sizes[] = {16, 64, 64, 200};
    size_t roots = 0, lacks = 0, highest = 0;
    for (uint64_t episode = 0; episode < check_runs / 5 + 4; episode++) {
        dice = (dkv_rand){check_seed * 1000003 + episode};
        begin(sizes[episode % 4]);
        tree_world_begin(&flat, 0);
        if (episode % 3 == 1) tree.level = flat.level = DKV_FEATURE_LEVEL_MAX;
        size_t names = (size_t)20 << below(5);
        for (size_t i = 0; i < 700; i++) {
            for (size_t n = below(4) ? 1 : 2 + below(9); n; n--) {
                begin_command();
                add_template(templates[below(sizeof templates / sizeof *templates)], names);
            }
            tree.is_cached = below(2);
            tree_world_run(&flat, dkv_buf_slice(&commands));
            run();
            CHECK(dkv_slice_eq(dkv_buf_slice(&tree.answers.encoded),
                               dkv_buf_slice(&flat.answers.encoded)));
            for (size_t key = 0; key < TREE_KEYS; key++) {
                check_same_value(key);
                dkv_root root;
                if (!dkv_type_is_root(tree.values[key].type)) continue;
                CHECK(dkv_root_read(tree.values[key].bytes, &root));
                if (root.parts->top.len && root.parts->top.data[0] > highest)
                    highest = root.parts->top.data[0];
                roots++;
            }
            lacks += tree.runs > 1;
        }
    }
    CHECK(roots > 5000 && lacks > 500 && highest >= 5);
}

/* ---- an ordered sequence with ends, as streams have it ---- */

#define NAMES 600u

static dkv_item numbered(size_t number) {
    static uint8_t names[NAMES][2];
    names[number][0] = (uint8_t)(number >> 8);
    names[number][1] = (uint8_t)number;
    return (dkv_item){{names[number], 2}, .value = {zeros, number % 23 ? number % 7 : 90}};
}

/* Inserts, replaces or removes some of the names from `from` on. */
static void splice_some(dkv_call *call, dkv_sequence *s, bool *has, size_t from, size_t n) {
    dkv_splice list[2 * NAMES], *next = list;
    size_t how = below(4), place = 0;
    for (size_t i = 0; i < from; i++) place += has[i];
    for (size_t i = from; i < from + n && i < NAMES; i++) {
        size_t at;
        CHECK(dkv_sequence_find(call, s, numbered(i), &at) == has[i] && at == place);
        place += has[i];
        if (how == 3 && below(2)) continue;
        bool extends = how == 0 && next > list;
        if (has[i])
            extends ? (void)next[-1].removes++ : (void)(*next++ = (dkv_splice){at, .removes = 1});
        has[i] = how == 3 ? below(2) : how != 0;
        if (has[i]) *next++ = (dkv_splice){at, .item = numbered(i)};
    }
    CHECK(dkv_sequence_splice(call, s, list, (size_t)(next - list)));
}

static void a_sequence_with_ends_keeps_its_order(void) {
    static const dkv_shape shape = {DKV_TYPE_HASH, DKV_ORDER_NAME, true};
    for (uint64_t episode = 0; episode < check_runs / 5 + 2; episode++) {
        dice = (dkv_rand){check_seed * 1000003 + episode};
        begin(episode % 2 ? 32 : 100);
        bool has[NAMES] = {0};
        for (size_t step = 0; step < 300; step++) {
            dkv_pages pages = {stored, &tree, &tree.next_id, .leaf_bytes = tree.leaf_bytes};
            dkv_call call = {.context = &(dkv_context){.pages = &pages},
                             .command = dkv_commands,
                             .key = dkv_slice_of(tree_keys[0]),
                             .value = tree.values,
                             .answers = &tree.answers};
            dkv_sequence s;
            dkv_slice head;
            CHECK(dkv_root_open(&call, DKV_TYPE_HASH, &shape, 1, &s, &head));
            for (size_t n = 1 + below(3); n; n--) {
                size_t side = below(3), count = 1 + below(below(6) ? 5 : NAMES / 2),
                       from = below(NAMES);
                if (side && s.n)
                    from = dkv_sequence_at(&call, &s, side == 1 ? 0 : s.n - 1).name.data[0] * 256u +
                           dkv_sequence_at(&call, &s, side == 1 ? 0 : s.n - 1).name.data[1];
                splice_some(&call, &s, has, from > count ? from - below(count) : from, count);
            }
            CHECK(dkv_root_store(&call, DKV_TYPE_HASH, &s, 1, dkv_slice_of("head")));
            dkv_call_end(&call);
            store_new(&tree, &pages, 0);
            dkv_pages_free(&pages);
            dkv_root root;
            CHECK(dkv_root_read(tree.values->bytes, &root) && root.head.len == 4);
            const dkv_buf *items = &inspect(shape, token_of(0), root.parts[0])->items;
            size_t n = 0;
            for (size_t i = 0; i < NAMES; i++) {
                CHECK(!has[i] || (n < root.n && dkv_slice_eq(((dkv_item *)items->data)[n++].name,
                                                             numbered(i).name)));
            }
            CHECK(n == root.n && items->len == n * sizeof(dkv_item));
        }
    }
}

/* ---- costs ---- */

/* Gives the keys h, s, z or l the items 0 to n - 1, with about so many bytes each. */
static void fill(char key, size_t n, int bytes) {
    tree.is_cached = true;
    for (size_t i = 0; i < n;) {
        COMMAND("%s %c",
                key == 'h'   ? "HSET"
                : key == 's' ? "SADD"
                : key == 'z' ? "ZADD"
                             : "RPUSH",
                key);
        for (size_t end = i + 5000; i < n && i < end; i++) {
            if (key == 'z') add("%zu", i);
            key == 'h' ? add("%zu *%d", i, bytes) : add("%0*zu", bytes, i);
        }
        CHECK(run().kind == DKV_ANSWER_INTEGER);
    }
    tree.is_cached = false;
}

static void a_change_reads_and_stores_one_path(void) {
    begin(DKV_LEAF_BYTES);
    fill('h', 20000, 100);
    CHECK(RUN("HSET h 77 new").number == 0 && tree.pages_read == 3 && tree.pages_stored == 3);
    CHECK(RUN("HSET h 77 new").number == 0 && !tree.pages_stored &&
          value_of(&tree, "h")->has_changed);
    for (size_t i = 0; i < 50; i++) COMMAND("HSET h 77 %zu", i);
    COMMAND("EVAL redis.call('hset','h',77,'last') 1 h");
    CHECK(run().number == 0 && tree.pages_stored == 3);
    CHECK(RUN("HLEN h").number == 20000 && RUN("EXPIRE h 9").number == 1 && tree.runs == 1);
    CHECK(RUN("MEMORY USAGE h").number / 20000 == 112 && tree.runs == 1);
    CHECK(RUN("SET h small").kind == DKV_ANSWER_STATUS && tree.runs == 1);
}

static void most_pushes_and_pops_touch_no_page(void) {
    begin(DKV_LEAF_BYTES);
    fill('l', 20000, 100);
    size_t touching = 0;
    for (size_t i = 0; i < 900; i++) {
        CHECK(RUN(i < 450 ? "LPUSH l *100" : "RPUSH l *100").number == 20001);
        touching += tree.pages_read || tree.pages_stored;
        CHECK(RUN(i < 450 ? "RPOP l" : "LPOP l").bytes.len == 100);
        touching += tree.pages_read || tree.pages_stored;
    }
    CHECK(touching <= 1800 / 8);
    CHECK(RUN("LTRIM l 9000 9999").kind == DKV_ANSWER_STATUS && tree.pages_read < 12);
    CHECK(RUN("LTRIM l 5 9").kind == DKV_ANSWER_STATUS &&
          value_of(&tree, "l")->type == DKV_TYPE_LIST);
}

static void pages_join_when_items_leave(void) {
    begin(DKV_LEAF_BYTES);
    fill('s', 10000, 20);
    for (size_t i = 0; i < 10000; i++) {
        if (i % 50) COMMAND("SREM s %020zu", i);
        if (i % 500 == 499) run();
    }
    const inspection *in = inspect_key(2, 0);
    CHECK(in->items.len == 200 * sizeof(dkv_item) && in->bytes / in->pages > DKV_LEAF_BYTES / 4);
}

static void a_request_needs_few_runs(void) {
    begin(DKV_LEAF_BYTES);
    fill('l', 20000, 100);
    fill('s', 20000, 100);
    fill('z', 20000, 100);
    CHECK(RUN("LRANGE l 3000 9999").n == 7000 && tree.runs <= 4);
    CHECK(RUN("LPOS l %0100d", 19999).number == 19999 && tree.runs <= 30);
    CHECK(RUN("EVAL for_i=1,3000_do_redis.call('rpop','l')_end_return_1 1 l").number &&
          tree.runs <= 25);
    CHECK(RUN("EVAL while_redis.call('llen','l')>16000_do_redis.call('lpop','l')_end_return_1 1 l")
              .number);
    CHECK(tree.runs <= 25 && tree.work < dkv_limits_by_weight[DKV_WEIGHT_FIXED].command_work / 2);
    CHECK(RUN("SPOP s 500").n == 500 && tree.runs <= 12);
    for (size_t i = 0; i < 200; i++) COMMAND("SPOP s");
    CHECK(run().bytes.len == 100 && tree.runs <= 20 && RUN("SCARD s").number == 19300);
    COMMAND("ZREM z");
    for (size_t i = 0; i < 20000; i += 20) add("%0100zu", i);
    CHECK(run().number == 1000 && tree.runs <= 14);
}

static void random_commands_reach_every_item_of_a_tree(void) {
    bool seen[100] = {0};
    begin(16);
    fill('s', 100, 2);
    for (size_t left = 100; left;) {
        size_t n = left > 20 ? 7 : left > 5 ? 15 : 1;
        CHECK(RUN("SRANDMEMBER s -300").n == 300 &&
              RUN("SPOP s %zu", n).n == (n < left ? n : left));
        dkv_slice list = dkv_buf_slice(&tree.answers.encoded);
        for (dkv_answers_next(&list); list.len; left--) {
            dkv_slice name = dkv_answers_next(&list).bytes;
            bool *flag = &seen[(name.data[0] - '0') * 10 + name.data[1] - '0'];
            CHECK(!*flag);
            *flag = true;
        }
    }
    CHECK(!value_of(&tree, "s")->is_present);
}

/* 200 x 100 points that are 1.1 km apart, in hundreds of leaves. */
static void a_search_reads_only_the_pages_near_its_area(void) {
    begin(DKV_LEAF_BYTES);
    for (int x = 0; x < 200; x++) {
        COMMAND("GEOADD z");
        for (int y = 0; y < 100; y++) add("%de-2 %de-2 %d/%d", x, y, x, y);
        CHECK(run().number == 100);
    }
    CHECK(RUN("GEOSEARCH z FROMLONLAT 1 0.5 BYRADIUS 1.2 km").n == 5);
    CHECK(tree.pages_read < 20 && tree.runs < 6);
    CHECK(RUN("GEOSEARCHSTORE Z z FROMMEMBER 70/70 BYBOX 3 5 km").number == 3 * 5);
    CHECK(tree.pages_read < 30);
    CHECK(RUN("GEORADIUS z 1 0.5 999 km COUNT 3 ANY").n == 3 && tree.pages_read < 20);
    CHECK(RUN("GEORADIUS z 1 0.5 999 km STOREDIST z").number == 20000 && tree.runs < 8);
}

static void a_scan_misses_no_item_that_stays(void) {
    static unsigned seen[6000];
    char cursor[24] = "0";
    size_t parts = 0;
    memset(seen, 0, sizeof seen);
    begin(16);
    fill('z', 6000, 4);
    do {
        RUN("ZSCAN z %s", cursor);
        dkv_slice list = dkv_buf_slice(&tree.answers.encoded);
        CHECK(dkv_answers_next(&list).n == 2);
        dkv_slice next = dkv_answers_next(&list).bytes;
        CHECK(next.len <= 14);
        snprintf(cursor, sizeof cursor, "%.*s", (int)next.len, next.data);
        COMMAND("ZREM z nothing");
        for (uint32_t n = dkv_answers_next(&list).n; n; n -= 2) {
            int64_t number;
            dkv_slice name = dkv_answers_next(&list).bytes;
            CHECK(dkv_slice_is_number(dkv_answers_next(&list).bytes, &number));
            if (++seen[number] && number % 2) add_bytes(name);
        }
        run();
        parts++;
    } while (strcmp(cursor, "0") != 0);
    for (size_t i = 0; i < 6000; i++) CHECK(seen[i] == 1);
    CHECK(parts >= 6);
}

/* ---- limits ---- */

static void check_refused(const char *command, const char *words, size_t pages_max) {
    CHECK(says(RUN("%s", command), words) && tree.pages_read <= pages_max);
    for (size_t i = 0; i < TREE_KEYS; i++) CHECK(!tree.values[i].has_changed);
}

static void a_command_beyond_a_limit_changes_nothing(void) {
    begin(DKV_LEAF_BYTES);
    fill('l', 50000, 380);
    fill('h', 10000, 380);
    fill('z', 50000, 380);
    check_refused("LRANGE l 0 -1", "2,097,152 bytes: use LRANGE with shorter", 0);
    check_refused("LRANGE l 1 -1", "2,097,152 bytes: use LRANGE with shorter", 4000);
    check_refused("HGETALL h", "use HSCAN", 0);
    check_refused("LREM l 0 x", "LTRIM", 0);
    check_refused("LINSERT l BEFORE x y", "nothing was changed", 40000);
    check_refused("SORT l ALPHA STORE L", "too much", 0);
    check_refused("RENAME l L", "16 MiB", 0);
    check_refused("COPY z Z", "add them to the other key in parts", 0);
    check_refused("ZUNIONSTORE Z 1 z", "ZSCAN", 0);
    check_refused("ZREMRANGEBYRANK z 0 30000", "shorter ranges", 40000);
    check_refused("RPUSH l *1048569", "1,048,576 bytes", 20);
    CHECK(RUN("RPUSH l *1048568").number == 50001 && RUN("RPOP l").bytes.len == 1048568);
    CHECK(RUN("HKEYS h").n == 10000 && RUN("RENAME h H").kind == DKV_ANSWER_STATUS);
    CHECK(RUN("SADD s %0380d", 7).number && RUN("ZINTERCARD 2 z s").number == 1 &&
          tree.pages_read < 9);
    CHECK(RUN("LTRIM l -2 -1").kind == DKV_ANSWER_STATUS &&
          RUN("ZREMRANGEBYRANK z 0 -1").number == 50000);
}

static void nothing_is_cut_below_level_3(void) {
    begin(DKV_LEAF_BYTES);
    tree.level = 2;
    fill('z', 50000, 5);
    CHECK(value_of(&tree, "z")->type == DKV_TYPE_SORTED_SET);
    check_refused("ZADD z 1 *500000", "maximum allowed size of 1,048,576", 0);
    check_refused("ZADD z 1 *500000", "run `dkv upgrade finish`", 0);
    CHECK(RUN("ZADD Z 1 *1000000").number == 1);
    check_refused("ZUNIONSTORE Z 2 z Z", "run `dkv upgrade finish`", 0);
    tree.level = 3;
    CHECK(says(RUN("RPUSH l *1048569"), "needs feature level 4"));
    CHECK(RUN("ZSCORE z 00007").real == 7 && value_of(&tree, "z")->type == DKV_TYPE_SORTED_SET);
    CHECK(RUN("ZADD z 1 *500000").number == 1 && dkv_type_is_root(value_of(&tree, "z")->type));
    CHECK(inspect_key(4, 1)->items.len == 50001 * sizeof(dkv_item));
}

static void a_script_that_is_stopped_leaves_the_new_pages_before_it(void) {
    begin(64);
    fill('h', 100, 5);
    COMMAND("HSET h 7 first");
    COMMAND("EVAL redis.call('hset','h',7,'second')_redis.call('keys','*') 1 h");
    run(); /* it lacks a listing */
    CHECK(inspect_key(0, 0)->pages && dkv_slice_eq(RUN("HGET h 7").bytes, dkv_slice_of("first")));
}

static void malformed_and_unfinished_roots_give_errors(void) {
    begin(64);
    fill('h', 100, 5);
    dkv_value *value = value_of(&tree, "h");
    value->own.data[0] = DKV_ROOT_UNFINISHED;
    check_refused("HLEN h", "import", 0);
    check_refused("COPY h H", "import", 0);
    value->own.data[0] = 0;
    value->own.data[4]++;
    check_refused("HSET h a b", "not valid", 0);
    value->own.data[4]--;
    for (size_t i = 0; i < tree.store.cap; i++) {
        stored_page *page = tree.store.slots[i].value;
        if (page) page->bytes[0]++;
    }
    check_refused("HSET h a b", "not valid", 1);
    CHECK(RUN("DEL h").number == 1);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(commands_do_to_trees_what_they_do_to_flat_values),
    CHECK_SLOW_TEST(a_sequence_with_ends_keeps_its_order),
    CHECK_TEST(a_change_reads_and_stores_one_path),
    CHECK_TEST(most_pushes_and_pops_touch_no_page),
    CHECK_TEST(pages_join_when_items_leave),
    CHECK_SLOW_TEST(a_request_needs_few_runs),
    CHECK_TEST(random_commands_reach_every_item_of_a_tree),
    CHECK_SLOW_TEST(a_search_reads_only_the_pages_near_its_area),
    CHECK_SLOW_TEST(a_scan_misses_no_item_that_stays),
    CHECK_SLOW_TEST(a_command_beyond_a_limit_changes_nothing),
    CHECK_TEST(nothing_is_cut_below_level_3),
    CHECK_TEST(a_script_that_is_stopped_leaves_the_new_pages_before_it),
    CHECK_TEST(malformed_and_unfinished_roots_give_errors),
};
CHECK_MAIN(tests)
