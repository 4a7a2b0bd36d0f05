"""dkv and a real Redis 7.4 give the same answers to random commands, down to the error texts.

DKV_DIFFERENTIAL_SEED and DKV_DIFFERENTIAL_EPISODES choose other commands, and more of them.
"""

import contextlib
import os
import random
import re
import socket
import time

import pytest
import real_redis
from processes import wait_until
from random_commands import ANY_TYPE, BEGINNINGS, BLOCKING, FAMILIES, SCRIPT, SEVERAL, Episode

import support
from dkv import Cluster

SEED = int(os.environ.get("DKV_DIFFERENTIAL_SEED", "1"))
EPISODES = int(os.environ.get("DKV_DIFFERENTIAL_EPISODES", "12"))  # for each family and protocol
LENGTH = 30

MOMENTS = {"idle", "inactive", "seen-time", "active-time"}

UNORDERED = {"HKEYS", "HVALS", "HGETALL", "SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP"}
UNORDERED |= {"HRANDFIELD", "SRANDMEMBER", "ZRANDMEMBER"}
TOLERANCE = {"TTL": 120, "EXPIRETIME": 120, "PTTL": 120_000, "PEXPIRETIME": 120_000}


class Connection:
    """Returns replies as they are: pairs of the type's character and the content."""

    def __init__(self, port, protocol):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.file = self.socket.makefile("rb")
        self.run([["HELLO", str(protocol)]])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()
        self.socket.close()

    def read(self):
        line = self.file.readline().decode("latin1")
        kind, text = line[0], line[1:-2]
        if kind == "$" and text != "-1":
            return kind, self.file.read(int(text) + 2)[:-2].decode("latin1")
        if kind in "*~%>" and text != "-1":
            return kind, [self.read() for _ in range(int(text) * (2 if kind == "%" else 1))]
        return kind, text

    def run(self, commands):
        text = "".join(
            f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
            for words in commands
        )
        self.socket.sendall(text.encode("latin1"))
        return [self.read() for _ in commands]


def in_order(items, width):
    return sorted(items[i : i + width] for i in range(0, len(items), width))


def with_plain_scores(reply):
    """Redis does not always find the shortest or nearest digits for a score that needs many."""
    kind, content = reply
    if isinstance(content, list):
        return kind, [with_plain_scores(item) for item in content]
    if re.fullmatch(r"-?(?=\d+\.)[\d.]{15,}(e[-+]\d+)?", content):
        return kind, repr(float(content))
    return kind, "0" if content == "-0" else content


def normal(words, reply):
    """Hides what depends on Redis's encoding of a value: some orders, and the sign of a score 0.

    Also hides the cached count of a HyperLogLog, which only Redis's PFCOUNT writes.
    """
    if reply[0] == "$" and reply[1].startswith("HYLL"):
        return reply[1][:8], reply[1][16:]
    name = words[0].upper()
    kind, items = reply = with_plain_scores(reply) if "Z" in name[:2] else reply
    if not isinstance(items, list) or not items:
        return reply
    if name.endswith("SCAN"):
        only_names = name == "SSCAN" or "NOVALUES" in map(str.upper, words)
        return items[0], in_order(items[1][1], 1 if only_names else 2)
    has_pairs = (name == "HGETALL" or words[-1].upper().startswith("WITH")) and items[0][0] == "$"
    return (kind, in_order(items, 1 + has_pairs)) if name in UNORDERED else reply


def without_moments(name, reply):
    """Hides the size of Redis's radix tree, and rounds times to what the templates tell apart."""
    kind, items = reply
    if not isinstance(items, list):
        return reply
    items = [without_moments(name, item) for item in items]
    is_pending = len(items) in (3, 4) and items[0][0] == "$" and items[-2][0] == items[-1][0] == ":"
    for i, (_, text) in enumerate(items):
        before = str(items[i - 1][1]) if i else ""
        if before.startswith("radix-tree"):
            items[i] = ":", "any"
        elif text != "-1" and (before in MOMENTS or (is_pending and i == len(items) - 2)):
            is_idle = before in ("idle", "inactive") or name == "XPENDING"
            ms = int(text) if is_idle else time.time() * 1000 - int(text)
            items[i] = ":", "long ago" if ms > 1e11 else round(ms / 1e6)
    return kind, items


def agree(words, ours, theirs):
    if words[0] == "EVAL":
        words = words[3 + int(words[2]) :]
    if (name := words[0].upper()) in ("XINFO", "XPENDING"):
        return without_moments(name, ours) == without_moments(name, theirs)
    if name[1:] in TOLERANCE and ours[0] == theirs[0] == "*":  # for the fields of a hash
        return all(agree([name[1:]], *pair) for pair in zip(ours[1], theirs[1], strict=True))
    if ours[0] == theirs[0] == ":" and min(int(ours[1]), int(theirs[1])) > 0:
        return abs(int(ours[1]) - int(theirs[1])) <= TOLERANCE.get(words[0].upper(), 0)
    return normal(words, ours) == normal(words, theirs)


def first_difference(commands, ours, theirs):
    queued = []
    for i, (words, our, their) in enumerate(zip(commands, ours, theirs, strict=True)):
        answers = [(words, our, their)]
        if words == ["EXEC"] and isinstance(our[1], list) and isinstance(their[1], list):
            answers = zip(queued, our[1], their[1], strict=True)
        queued = [*queued, words] if their == ("+", "QUEUED") else []
        if not all(agree(*each) for each in answers):
            return "\n".join([*map(str, commands[: i + 1]), f"dkv:   {our}", f"Redis: {their}"])
    return None


@pytest.fixture(scope="module")
def former_port(tmp_path_factory):
    """Of Debian's Redis 7.0."""
    if not real_redis.SERVER:
        pytest.skip("needs redis-tools")
    with real_redis.running(tmp_path_factory.mktemp("former")) as port:
        with Connection(port, 2) as connection:
            if "redis_version:7.0." not in connection.run([["INFO"]])[0][1]:
                pytest.skip("needs Redis 7.0")
        yield port


@pytest.fixture(scope="module")
def redis_port(tmp_path_factory):
    if not real_redis.REDIS_7_4.is_available:
        pytest.skip("needs micromamba for Redis 7.4")
    with real_redis.running(tmp_path_factory.mktemp("redis"), server=real_redis.REDIS_7_4) as port:
        yield port


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("family", FAMILIES)
def test_the_answers_are_those_of_redis(family, protocol, cluster3, redis_port):
    print(f"repeat it: DKV_DIFFERENTIAL_SEED={SEED} DKV_DIFFERENTIAL_EPISODES={EPISODES} pytest")
    port = int(cluster3.plain_address("n1").rpartition(":")[2])
    with Connection(port, protocol) as dkv, Connection(redis_port, protocol) as redis:
        for number in range(EPISODES):
            key = f"{SEED}/{family}/{protocol}/{number}"
            commands = Episode(random.Random(key), key).commands(family, LENGTH)
            # In a pipeline, the commands share a round. Otherwise each one reads the stored value.
            batches = [commands] if number % 12 else [[words] for words in commands]
            ours = [reply for batch in batches for reply in dkv.run(batch)]
            difference = first_difference(commands, ours, redis.run(commands))
            assert not difference, difference


# Commands and arguments that Redis 7.0 lacks, or checks differently.
CHANGED = re.compile(
    r"BIT(COUNT|POS)|LREM|Z(REV)?RANK|NOVALUES|HP?(EXPIRE.*|TTL)|HPERSIST| 0", re.I
)


@pytest.mark.parametrize("family", [one for one in FAMILIES if one not in ("streams", "groups")])
def test_most_are_also_those_of_redis_7_0(family, cluster3, former_port):
    """So a machine without micromamba still compares something."""
    port = int(cluster3.plain_address("n1").rpartition(":")[2])
    with Connection(port, 2) as dkv, Connection(former_port, 2) as redis:
        for number in range(EPISODES):
            key = f"{SEED}/former {family}/{number}"
            commands = Episode(random.Random(key), key).commands(family, LENGTH)
            commands = [words for words in commands if not any(map(CHANGED.fullmatch, words))]
            difference = first_difference(commands, dkv.run(commands), redis.run(commands))
            assert not difference, difference


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("family", SEVERAL)
def test_so_are_those_for_several_keys(family, protocol, cluster3, redis_port):
    print(f"repeat it: DKV_DIFFERENTIAL_SEED={SEED} DKV_DIFFERENTIAL_EPISODES={EPISODES} pytest")
    port = int(cluster3.plain_address("n1").rpartition(":")[2])
    with Connection(port, protocol) as dkv, Connection(redis_port, protocol) as redis:
        for number in range(EPISODES // 2):
            key = f"{SEED}/several {family}/{protocol}/{number}"
            commands = Episode(random.Random(key), key).transactions(family, 2 * LENGTH)
            difference = first_difference(commands, dkv.run(commands), redis.run(commands))
            assert not difference, difference


def test_scores_have_the_digits_that_redis_gives_them(cluster3, redis_port):
    chance = random.Random(SEED)
    scores = ["5e-324", "1.7976931348623157e308", str(2**62), str(2**63), "0.30000000000000004"]
    for _ in range(200 * EPISODES):
        most = 10 ** chance.randint(1, 17)
        scores.append(f"{chance.randrange(-most, most)}e{chance.randint(-25, 10)}")
    adding = ["ZADD", "digits", *(word for score in scores for word in (score, score))]
    commands = [adding, ["ZMSCORE", "digits", *scores], ["DEL", "digits"]]
    ours, theirs = both(cluster3, redis_port, 2, lambda one, _: one.run(commands)[1][1])
    assert [float(text) for _, text in ours] == [float(score) for score in scores]
    for (_, our), (_, their) in zip(ours, theirs, strict=True):
        assert our == their or len(re.sub(r"^[-0.]*|\.|e.*", "", their)) > 15


PIPED = [
    "EVAL return{redis.call('incr',KEYS[1]),redis.call('rpush',KEYS[2],ARGV[1])} 2 {0}n {0}l {1}",
    "EVAL redis.call('incr',KEYS[1]);return(redis.call('incr',KEYS[2])) 2 {0}n {0}l {1}",
    "EVAL return(redis.call('lpop',ARGV[1])) 1 {0}n {0}m",
    "MULTI|INCR {0}n|LPUSH {0}n {1}|RPUSH {0}l {1}|EXEC",
    "MULTI|INCR {0}n|NOSUCH|RPUSH {0}l {1}|EXEC",
    "MULTI|INCR {0}n|GET {0}n|EXEC",
    "WATCH {0}n|INCR {0}n|MULTI|RPUSH {0}l {1}|INCR {0}n|EXEC",
    "LMOVE {0}l {0}m LEFT RIGHT",
    "LRANGE {0}m 0 -1",
    "GET {0}n",
    "SET {0}n {1}",
]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_so_are_those_for_pipelines_of_transactions(protocol, cluster3, redis_port):
    """Some scripts and MULTIs fail in their middle."""
    port = int(cluster3.plain_address("n2").rpartition(":")[2])
    with Connection(port, protocol) as dkv, Connection(redis_port, protocol) as redis:
        for number in range(EPISODES):
            key = f"{SEED}/piped/{protocol}/{number}/"
            chosen = random.Random(key).choices(PIPED, [9, 4, 4, 4, 1, 2, 1, 4, 1, 2, 1], k=200)
            commands = [
                line.replace("{0}", key).replace("{1}", str(i)).split()
                for i, member in enumerate(chosen)
                for line in member.split("|")
            ]
            difference = first_difference(commands, dkv.run(commands), redis.run(commands))
            assert not difference, difference


def with_items(name, words):
    return lambda key: [name, key, *(word for i in range(40) for word in words.format(i).split())]


# A first command that makes a deep tree.
MANY = {
    "hashes": with_items("HSET", "f{0} {0}"),
    "sets": with_items("SADD", "{}"),
    "sorted sets": with_items("ZADD", "{0}e-1 g{0}"),
    "names": with_items("ZADD", "0 g{}"),
    "lists": with_items("RPUSH", "{}"),
    "places": with_items("GEOADD", "13.{0}1 38.{0}7 g{0}"),
    "streams": lambda key: ["XADD", key, "0-1", "f", "v"],  # each entry has a leaf of its own
    "groups": lambda key: ["XGROUP", "CREATE", key, "gg", "0", "MKSTREAM"],
}


@pytest.fixture(scope="module")
def tiny_pages(tmp_path_factory):
    """Five nodes that cut a collection into pages when it has more than 32 bytes."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DKV_TEST_LEAF_BYTES", "8")
        cluster = Cluster(5, 3, directory=tmp_path_factory.mktemp("tiny"))
    with cluster:
        yield cluster


@pytest.mark.slow
@pytest.mark.parametrize("family", MANY)
def test_so_are_those_with_tiny_pages(family, tiny_pages, redis_port):
    print(f"repeat it: DKV_DIFFERENTIAL_SEED={SEED} DKV_DIFFERENTIAL_EPISODES={EPISODES} pytest")
    for number in range(EPISODES):
        key = f"{SEED}/tiny {family}/{number}"
        port = int(tiny_pages.plain_address(f"n{1 + number % 5}").rpartition(":")[2])
        episode = Episode(random.Random(key), key)
        several = number % 3 == 2 and family in SEVERAL
        commands = [
            MANY[family](name) for name in episode.keys[: (number % 4 > 0) * (1 + 2 * several)]
        ]
        commands += (episode.transactions if several else episode.commands)(family, 2 * LENGTH)
        batches = [commands] if number % 6 else [[words] for words in commands]
        with Connection(port, 3) as dkv, Connection(redis_port, 3) as redis:
            ours = [reply for batch in batches for reply in dkv.run(batch)]
            difference = first_difference(commands, ours, redis.run(commands))
        assert not difference, difference


@pytest.mark.slow
def test_so_are_those_for_damaged_hyperloglogs(cluster3, redis_port):
    port, chance = int(cluster3.plain_address("n1").rpartition(":")[2]), random.Random(SEED)
    with Connection(port, 2) as dkv, Connection(redis_port, 2) as redis:
        errors = set()
        for number in range(5 * EPISODES):
            elements = [f"{number}/{i}" for i in range(chance.choice([0, 5, 300, 300, 2500]))]
            making = [["DEL", "h"], ["PFADD", "h", *elements], *[["PFCOUNT", "h"]] * (number % 2)]
            text = redis.run([*making, ["GET", "h"]])[-1][1]
            at = chance.randrange(chance.choice([16, len(text), len(text)]))
            byte = chr(chance.randrange(256))
            text = text[:at] + chance.choice(["", byte + text[at + 1 :], byte + text[at:]])
            if "@" <= text[-1:] < "\x80":  # may be half a run: Redis would read on
                text += "\0"
            commands = [
                words
                for line in (f"PFADD h {number}", "PFCOUNT h", "PFCOUNT no h", "PFMERGE h")
                for words in (["SET", "h", text], line.split(), ["GET", "h"])
            ]
            theirs = redis.run(commands)
            difference = first_difference(commands, dkv.run(commands), theirs)
            assert not difference, difference
            errors |= {error.split()[0] for kind, error in theirs if kind == "-"}
    assert errors == {"WRONGTYPE", "INVALIDOBJ"}


LATER = {"delex", "delifeq", "hgetdel", "hgetex", "hsetex"}  # than Redis 7.4


def names_in_the_table():
    table = (support.ROOT / "csrc/commands/value/table.c").read_text()
    return re.findall(r'X\("(\w+)"', table)


def test_every_command_of_the_table_has_a_template():
    names = {name.upper() for name in names_in_the_table() if name not in LATER}
    words = set(re.findall(r"[A-Z_]+", str([FAMILIES, SEVERAL, ANY_TYPE])))
    with_own_tests = {"DUMP", "EVAL", "EVAL_RO", "MEMORY", "OBJECT", "RESTORE"}
    assert names - words == with_own_tests


# ---- keyspace notifications ----

CLASSES = "KEg$lshzt"  # without `expired`, whose moment differs
NO_EVENTS = {"XACK"}  # in Redis, too
RARE = (  # random commands seldom cause these events
    "XADD a 1 f v; XGROUP CREATE a g 0; XREADGROUP GROUP g c STREAMS a >;"
    "XCLAIM a g d 0 1; XAUTOCLAIM a g e 0 0; XGROUP DELCONSUMER a g c; XGROUP DESTROY a g; DEL a;"
    "RPUSH a 1 2 3 4 5 6; LINSERT a AFTER 1 x; LREM a 0 x; BLPOP a 0; BRPOP a 0; BRPOPLPUSH a b 0;"
    "BLMOVE a b LEFT RIGHT 0; BLMPOP 0 1 a LEFT COUNT 9; RENAMENX b a; DEL a;"
    "ZADD a 0 a 0 b 0 c 0 d 0 e; ZDIFFSTORE b 1 a; BZPOPMIN a 0; BZPOPMAX a 0; BZMPOP 0 1 a MIN;"
    "ZREMRANGEBYLEX a - +; GEOADD a 1 1 x; GEORADIUSBYMEMBER a x 1 km STORE b; DEL a b;"
    "SADD a 1; SDIFFSTORE b a; SMOVE a b 1; MSETNX a 1; PEXPIRE a 900000; PERSIST a; DEL a b"
)


def events_until_now(writer, listener):
    """Pairs of a channel and a message. The events of one node keep their order."""
    writer.run([["SET", "the end", ""]])
    events = []
    while events[-1:] != [("__keyevent@0__:set", "the end")]:
        events.append(tuple(text for _, text in listener.read()[1][2:]))
    return events[:-2]


def events_of_redis(commands, redis, listener):
    """Also returns the names of the commands that have caused some."""
    redis.run([each for words in commands for each in (["PUBLISH", "__key", words[0]], words)])
    events, causes, name = [], set(), None
    for channel, text in events_until_now(redis, listener):
        if channel == "__key":
            name = text.upper()
        else:
            events.append((channel, text))
            causes.add(name)
    return events, causes


def key_of_event(event):
    kind, database, rest = re.match(r"__key(\w+)@(\d+)__:(.*)", event[0], re.S).groups()
    return database, rest if kind == "space" else event[1]


def in_steps(commands, is_ordered):
    """On their own, DEL and MSET write their keys in any order, and each of them once."""
    is_queued = False
    for words in commands:
        is_queued = words == ["MULTI"] or (is_queued and words != ["EXEC"])
        name, keys = words[0].upper(), words[1::2]
        differs = is_ordered and name in ("DEL", "UNLINK", "MSET")
        differs |= name == "MSET" and len(set(keys)) < len(keys)
        atomic = [["MULTI"], words, ["TYPE", "any"], ["EXEC"]]
        yield atomic if differs and not is_queued else [words]


def episodes_that_write(number, is_tiny):
    if number == 0:
        yield [["SELECT", "9"], *split(RARE), ["SELECT", "0"]]
    for family, is_several in [*((f, False) for f in FAMILIES), *((f, True) for f in SEVERAL)]:
        key = f"{SEED}/events {family}/{is_several}/{is_tiny}/{number}"
        episode = Episode(random.Random(key), key)
        first = [MANY[family](key)] if family in MANY and number % 2 else []
        yield first + (episode.transactions if is_several else episode.commands)(family, LENGTH)


@pytest.mark.slow
@pytest.mark.parametrize("is_tiny", [False, pytest.param(True, marks=pytest.mark.long)])
def test_so_are_the_events_of_every_command_that_writes(is_tiny, redis_port, tmp_path, monkeypatch):
    """Goes on until each command of the table has caused an event, and each kind has come.

    With tiny pages and limits, collections are trees, and many requests are heavy."""
    from dkv._portable import tables  # the wheels for Linux lack it

    print(f"repeat it: DKV_DIFFERENTIAL_SEED={SEED} DKV_DIFFERENTIAL_EPISODES={EPISODES} pytest")
    rows = tables.read_source(support.ROOT)["commands"]
    writers = {
        name.upper() for name in names_in_the_table() if {"W", "RW"} & {*rows[name]["flags"]}
    }
    header = (support.ROOT / "csrc/common/model/notification.h").read_text()
    kinds = set(re.findall(r'X\(\w+, "(.+)"', header)) - {"expired", "evicted", "hexpired"}
    assert len(writers) > 80 and len(kinds) > 50
    left = (writers - NO_EVENTS - {name.upper() for name in LATER}) | kinds
    left -= {"RESTORE", "restore"}  # payloads differ, so test_dump.py compares these
    if is_tiny:
        monkeypatch.setenv("DKV_TEST_LEAF_BYTES", "24")
        monkeypatch.setenv("DKV_TEST_HALVE_LIMITS", "13")
    with Cluster(2, 1, directory=tmp_path) as cluster, contextlib.ExitStack() as stack:
        ports = [int(cluster.plain_address(node).rpartition(":")[2]) for node in cluster.nodes]
        dkv, hears_dkv, redis, hears_redis = (
            stack.enter_context(Connection(port, 2)) for port in [*ports, redis_port, redis_port]
        )
        stack.callback(redis.run, [["CONFIG", "SET", "notify-keyspace-events", ""]])
        for server, listener in (dkv, hears_dkv), (redis, hears_redis):
            assert server.run([["CONFIG", "SET", "notify-keyspace-events", CLASSES]]) == [
                ("+", "OK")
            ]
            listener.run([["PSUBSCRIBE", "__key*"]])
        for number in range(EPISODES + 500):
            if number >= EPISODES // 4 and not left:
                break
            for commands in episodes_that_write(number, is_tiny):
                theirs, causes = events_of_redis(commands, redis, hears_redis)
                covered = causes | {text for channel, text in theirs if "keyspace" in channel}
                if number >= EPISODES // 4 and not covered & left:
                    continue
                left -= covered
                is_piped = number % 3 > 0
                steps = in_steps(commands, not is_piped)
                for batch in [[words for step in steps for words in step]] if is_piped else steps:
                    dkv.run(batch)
                ours = events_until_now(dkv, hears_dkv)
                if is_piped:  # the commands for different keys run at the same time
                    ours, theirs = (sorted(each, key=key_of_event) for each in (ours, theirs))
                assert ours == theirs, "\n".join(map(str, commands))
    assert not left


# ---- conditions that Redis 7.4 lacks ----

COMMON = ["!RPUSH key f", "!SET key bit EX,seconds?", "GET|TTL|TYPE key"]
OF_REDIS = [
    # Against its own syntax, Redis 8.8 accepts an XX that comes after IFEQ.
    "!SET key bit GET|GET|NX|XX? IFEQ,bit|IFNE,bit|IFNE,NX|IFEQ GET|KEEPTTL|EX,seconds|IFEQ,bit*",
    "!DELEX key IFEQ,bit|IFEQ,bit|IFNE,bit|IFEQ|IFEQ,1,X?",
]
OF_VALKEY = ["!SET key bit IFEQ,bit GET|KEEPTTL|EX,seconds|NX*", "DELIFEQ key bit"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "templates"),
    [
        pytest.param(real_redis.REDIS_8, OF_REDIS, marks=real_redis.needs_8, id="redis"),
        pytest.param(real_redis.VALKEY, OF_VALKEY, marks=real_redis.needs_valkey, id="valkey"),
    ],
)
def test_conditions_have_the_answers_and_events_of_their_origin(server, templates, tmp_path):
    chance, commands = random.Random(SEED), []
    for template in chance.choices(COMMON + 2 * templates, k=100 * EPISODES):
        words = Episode(chance, "key").command(template)
        forms = [[words], [["MULTI"], words, ["GET", "other"], ["EXEC"]]]
        if len(words) > 3 and template[0] == "!":
            forms.append([["EVAL", SCRIPT, "0", *words]])
        commands += chance.choice(forms)
    answers, events = [], []
    with Cluster(1) as cluster, real_redis.running(tmp_path, server=server) as theirs:
        for port in int(cluster.plain_address("n1").rpartition(":")[2]), theirs:
            with Connection(port, 2) as writer, Connection(port, 2) as listener:
                writer.run([["CONFIG", "SET", "notify-keyspace-events", "KEg$"]])
                listener.run([["PSUBSCRIBE", "__key*"]])
                answers.append(writer.run(commands))
                events.append(events_until_now(writer, listener))
    difference = first_difference(commands, *answers)
    assert not difference, difference[-1000:]
    assert events[0] == events[1]


# ---- wrong numbers of arguments, and subcommands ----


def calls_of_each_length(redis):
    """Yields each command and subcommand with few arguments, and whether dkv lacks it."""
    for _, row in redis.run([["COMMAND", "INFO", *{*names_in_the_table()} - LATER]])[0][1]:
        name, subcommands = row[0][1], [each[1][0][1] for each in row[9][1]]
        for each in [name, *subcommands, *[f"{name}|nonsense"] * bool(subcommands)]:
            for n in range(9):
                yield [*each.split("|"), *["1"] * n], each in LACKING


LACKING = {"memory|doctor", "memory|malloc-stats", "memory|purge", "memory|stats"}
LACKING |= {"object|idletime", "object|refcount"}
COUNT_OR_NAME = re.compile(r"wrong number of arg|unknown (subcommand|redis command)", re.IGNORECASE)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["alone", "queued", "script"])
def test_wrong_counts_and_subcommands_get_the_errors_of_redis(form, cluster3, redis_port):
    port = int(cluster3.plain_address("n1").rpartition(":")[2])
    differences, n_refused = [], 0
    with Connection(port, 2) as dkv, Connection(redis_port, 2) as redis:
        for words, is_lacking in calls_of_each_length(redis):
            blocks = words[0].upper().startswith(BLOCKING)
            if blocks and form != "queued":
                continue  # it would wait
            commands = {
                "alone": [["DEL", "1"], words],
                "queued": [["MULTI"], words, ["DISCARD"]],
                "script": [["DEL", "1"], ["EVAL", SCRIPT, "1", "1", *words]],
            }[form]
            ours, theirs = (server.run(commands)[1] for server in (dkv, redis))
            if theirs[0] == "-" and COUNT_OR_NAME.search(theirs[1]):
                n_refused += 1
                is_right = ours == theirs or ours[1].startswith(f"{theirs[1]}: '")
            elif is_lacking or words[1:2] == ["freq"]:
                is_right = not COUNT_OR_NAME.search(str(ours))
                is_queued = ours == theirs == ("+", "QUEUED")  # it fails when it runs
                is_right &= "not supported" in str(ours) or is_queued or not is_lacking
            else:
                is_right = ours == theirs if "-" in (ours[0], theirs[0]) else ours[0] == theirs[0]
            differences += [f"{words}: {ours} instead of {theirs}"] * (not is_right)
        for server in dkv, redis:
            server.run([["DEL", "1"]])
    assert not differences, "\n".join(differences)
    assert n_refused > 700


@pytest.mark.parametrize("name", ["MEMORY", "OBJECT", "XGROUP", "XINFO"])
def test_help_lists_the_subcommands_that_work(name, cluster3):
    with Connection(int(cluster3.plain_address("n1").rpartition(":")[2]), 2) as dkv:
        (alone,) = dkv.run([[name, "help"]])
        assert dkv.run([["MULTI"], [name, "help"], ["EXEC"]])[-1] == ("*", [alone])
        assert dkv.run([["EVAL_RO", SCRIPT, "0", name, "help"]]) == [alone]
        assert alone[1][-1] == ("+", f"{name} HELP") and len(alone[1]) > 1
        for _, line in alone[1][:-1]:
            assert "wrong number of arguments" in dkv.run([line.split()[:2]])[0][1]


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_rank_comes_with_its_score_as_in_redis_7_2(protocol, cluster3):
    score, no_pair = ("$", ("*", "-1")) if protocol == 2 else (",", ("_", ""))
    expected = {
        "ZRANK ranks b WITHSCORE": ("*", [(":", "1"), (score, "2.5")]),
        "ZREVRANK ranks c withscore": ("*", [(":", "0"), (score, "inf")]),
        "ZRANK ranks x WITHSCORE": no_pair,
        "ZREVRANK no-ranks a WITHSCORE": no_pair,
        "ZRANK no-ranks a WITHSCORES": ("-", "ERR syntax error"),
        "ZRANK ranks a WITHSCORE x": ("-", "ERR wrong number of arguments for 'zrank' command"),
        "ZREVRANK ranks": ("-", "ERR wrong number of arguments for 'zrevrank' command"),
    }
    with Connection(int(cluster3.plain_address("n1").rpartition(":")[2]), protocol) as dkv:
        for more in "", "".join(f" 9 {i:0100}" for i in range(200)):  # flat, and a tree
            dkv.run([f"ZADD ranks 1 a 2.5 b inf c{more}".split()])
            assert dkv.run([line.split() for line in expected]) == list(expected.values())


# ---- tiny limits ----

AT_LIMIT = re.compile(
    r"\(a limit of dkv\)$|changed anything|changed nothing|changes nothing|has not run"
)
SEEDS = {**MANY, "strings": lambda key: ["SET", key, "s" * 120]}
RUNS_ALL = """
local answers, at = {}, 1
while ARGV[at] do
    answers[#answers + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
    at = at + ARGV[at] + 1
end
return answers"""
DIVIDES = ["SCRIPT", "EXISTS", "none"]  # makes a MULTI a batch


def is_at_limit(reply):
    return reply[0] == "-" and bool(AT_LIMIT.search(reply[1]))


def send_as(form, commands, keys, connection):
    """Sends the commands as one request, and returns an answer for each."""
    if form == "alone":
        return connection.run(commands)
    if form == "script":
        counted = [word for words in commands for word in (str(len(words)), *words)]
        (reply,) = connection.run([["EVAL", RUNS_ALL, str(len(keys)), *keys, *counted]])
    else:
        watch = [["WATCH", *keys]] * (form == "watched")
        reply = connection.run([*watch, ["MULTI"], *commands, ["EXEC"]])[-1]
    return [reply] * len(commands) if reply[0] == "-" else reply[1]


def those_that_redis_queues(commands, redis):
    replies = redis.run([["MULTI"], *commands, ["DISCARD"]])[1:-1]
    return [words for words, reply in zip(commands, replies, strict=True) if reply[0] == "+"]


def keys_of(words, redis):
    """Also says whether the command may write. One that Redis does not take has no keys."""
    if words[0] == "EVAL":
        words = words[3 + int(words[2]) :]
    kind, keys = redis.run([["COMMAND", "GETKEYSANDFLAGS", *words]])[0]
    if kind == "-":
        return set(), False
    flags = {flag for _, key in keys for _, flag in key[1][1]}
    return {key[0][1] for _, key in keys}, bool(flags & {"insert", "update", "delete"})


def keeps_failed_keys(pairs, redis):
    """After a limit, no command of a batch changes its keys. Nor does an earlier one that is atomic
    together with the command at the limit."""
    failed, changed = set(), set()
    for words, answer in pairs:
        keys, writes = keys_of(words, redis)
        if len(keys) != 1 or words[0] == "EVAL":
            changed = set()
        if is_at_limit(answer):
            if keys & changed:
                return False
            failed |= keys
        elif writes and answer[0] != "-":
            if keys & failed:
                return False
            changed |= keys if len(keys) == 1 and words[0] != "EVAL" else set()
    return True


def needs_later_level(words):
    """Than 3. Also true for a list of streams for which Redis 7.0 words its error differently."""
    name, *rest = map(str.upper, words)
    if name.startswith("XREAD"):
        return "+" in rest or (len(rest) - rest.index("STREAMS")) % 2 == 0
    return not {"WITHSCORE", "FIELDS", "NOVALUES"}.isdisjoint(rest)


@pytest.fixture
def originals(level, redis_port, request):
    """A connection for each family. Below feature level 5, streams are those of Redis 7.0."""
    with contextlib.ExitStack() as stack:
        redis = former = stack.enter_context(Connection(redis_port, 2))
        redis.run([["SELECT", str(level)]])  # both levels use the same keys
        if level < 5:
            former = stack.enter_context(Connection(request.getfixturevalue("former_port"), 2))
        yield dict.fromkeys(FAMILIES, redis) | {"streams": former, "groups": former}


def fill(episode, family, dkv, redis):
    commands = [SEEDS[family](key) for key in episode.keys[:2] if family in SEEDS]
    commands = commands[: episode.rng.choice([0, 1, 2, 2])]
    commands += map(episode.command, BEGINNINGS.get(family, []))
    commands += episode.group(family, "multi", hits_limits=False)
    difference = first_difference(commands, dkv.run(commands), redis.run(commands))
    assert not difference, difference


def send_one_request(episode, family, dkv, redis):
    """Redis runs only the commands that dkv has run. Returns a report, and whether all have run."""
    form = episode.rng.choice(["alone", "script", "multi", "watched", "batch", "batch"])
    keys = episode.rng.sample(episode.keys, episode.rng.randint(form == "watched", 2))
    commands = those_that_redis_queues(episode.group(family, form, hits_limits=True), redis)
    if form == "batch":
        commands.insert(episode.rng.randint(0, len(commands)), DIVIDES)
    pairs = list(zip(commands, send_as(form, commands, keys, dkv), strict=True))
    report = "\n".join([f"{form} {keys}", *(f"{words} -> {answer}" for words, answer in pairs)])
    some = [words for words, answer in pairs if not is_at_limit(answer)]
    ours = [answer for _, answer in pairs if not is_at_limit(answer)]
    reads = episode.reads() if some != commands and form != "batch" else []
    before = redis.run(reads)
    difference = first_difference(some, ours, send_as(form, some, keys, redis))
    difference = difference or first_difference(reads, redis.run(reads), before)
    assert not difference, f"{report}\n{difference}"
    assert form != "batch" or keeps_failed_keys(pairs, redis), report
    return report, some == commands


@pytest.mark.slow
@pytest.mark.parametrize("level", [pytest.param(3, marks=pytest.mark.long), 5])
def test_with_tiny_limits_a_request_is_as_in_redis_or_changes_nothing(
    level, lower_to_level_3, originals, tmp_path, monkeypatch
):
    """Each request has its own keys. The node fills and reads them with its usual limits.

    From feature level 4 on, no limit fails a request. It becomes heavy, and its strings long."""
    print(f"repeat it: DKV_DIFFERENTIAL_SEED={SEED} DKV_DIFFERENTIAL_EPISODES={EPISODES} pytest")
    names = {f"{SEED}/limits {one}/{i}": one for one in FAMILIES for i in range(4 * EPISODES)}
    avoids = needs_later_level if level == 3 else lambda words: False
    episodes = [(Episode(random.Random(key), key, avoids), family) for key, family in names.items()]
    monkeypatch.setenv("DKV_TEST_LEAF_BYTES", "24")
    with Cluster(1, 1, directory=tmp_path) as cluster:
        if level == 3:
            lower_to_level_3(cluster)
        port = int(cluster.plain_address("n1").rpartition(":")[2])
        with Connection(port, 2) as dkv:
            for episode, family in episodes:
                fill(episode, family, dkv, originals[family])

        # 256 bytes for an answer, 128 for a string, 2 KiB of pages, and 2,441 steps of a script.
        monkeypatch.setenv("DKV_TEST_HALVE_LIMITS", "13")
        cluster.restart("n1")
        with Connection(port, 2) as dkv:
            results = [send_one_request(one, name, dkv, originals[name]) for one, name in episodes]
        failures = [report for report, has_run in results if not has_run]
        if level == 3:
            assert 0.2 < len(failures) / len(results) < 0.8
        else:
            assert not failures
            assert cluster.status()["n1"]["large_requests"] > 0.2 * len(results)

        monkeypatch.delenv("DKV_TEST_HALVE_LIMITS")
        cluster.restart("n1")
        with Connection(port, 2) as dkv:
            for (episode, family), (report, _) in zip(episodes, results, strict=True):
                reads = episode.reads()
                difference = first_difference(reads, dkv.run(reads), originals[family].run(reads))
                assert not difference, f"{report}\n{difference}"


# ---- clients that wait ----


def both(cluster, redis_port, protocol, scenario):
    """Runs a scenario on both servers. In dkv, its two connections use different nodes."""
    ours = [int(cluster.plain_address(node).rpartition(":")[2]) for node in ("n1", "n2")]
    results = []
    for ports in (ours, [redis_port] * 2):
        with Connection(ports[0], protocol) as one, Connection(ports[1], protocol) as other:
            results.append(list(scenario(one, other)))
    return results


def split(text):
    return [line.split() for line in text.split(";")]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_so_are_the_errors_and_timeouts_of_blocking_pops(protocol, cluster3, redis_port):
    commands = split(
        "DEL l z s e; BLPOP e -1; BLPOP e x; BLPOP e; BLPOP e 1e300; BLMOVE e l UP LEFT 0;"
        "BLMOVE e l LEFT LEFT x; BLMPOP 0 0 e LEFT; BLMPOP 0 2 e LEFT; BLMPOP x 1 e LEFT;"
        "BZMPOP 0 1 e MIN COUNT 0; BZMPOP 0 1 e LEFT; BLPOP e l .01; BRPOPLPUSH e l .01;"
        "BLMOVE e e LEFT LEFT .01; BLMPOP .01 2 e l RIGHT; BZPOPMIN e .01; BZMPOP .01 1 e MAX;"
        "SET s 1; BLMOVE e s LEFT LEFT .01; RPUSH l a b c d e f g; ZADD z 1 a 2.5 b 3 c 4 d;"
        "BLPOP e s l 0; BLPOP e l s 0; BRPOP l l 0; BZPOPMIN l 0; BLMOVE l s LEFT LEFT 0;"
        "BLMOVE l l LEFT RIGHT 0; BRPOPLPUSH l e 0; BLMPOP 0 2 x l RIGHT COUNT 2; BZPOPMAX x z 0;"
        "BZMPOP 0 2 x z MIN COUNT 2; BZPOPMIN z 0; LRANGE l 0 -1; LRANGE e 0 -1; EXISTS z"
    )
    ours, theirs = both(cluster3, redis_port, protocol, lambda one, _: one.run(commands))
    difference = first_difference(commands, ours, theirs)
    assert not difference, difference


@pytest.mark.parametrize("protocol", [2, 3])
def test_so_are_those_of_blocking_reads(protocol, cluster3, redis_port):
    read = "XREADGROUP GROUP g c BLOCK"
    commands = split(
        "DEL a b s e; SET s 1; XADD a 1 f v; XADD a 2 f v; XADD b 3 f v; XGROUP CREATE a g 0;"
        "XREAD BLOCK -1 STREAMS e 0; XREAD BLOCK .5 STREAMS e 0; XREAD BLOCK 0 STREAMS e x;"
        "XREAD BLOCK 9223372036854775807 STREAMS b 0; XREAD BLOCK 0 STREAMS e >;"
        "XREAD BLOCK 0 STREAMS a s 0 0; XREAD BLOCK 0 STREAMS e a 0; XREAD BLOCK 0 COUNT 1 e 0;"
        "XREAD BLOCK 1 STREAMS e a $ $; XREAD BLOCK 0 STREAMS e a b 0 1 0;"
        "XREAD BLOCK 1 STREAMS a 2; XREAD BLOCK 0 STREAMS e a b + + $; XREAD BLOCK 1 STREAMS e +;"
        f"XREAD COUNT 1 BLOCK 0 STREAMS a a b 0 1 $; {read} 0 STREAMS e >; {read} 0 STREAMS s >;"
        f"{read} 0 STREAMS a b > >; {read} 0 STREAMS a $; {read} 0 STREAMS a 0;"
        "XGROUP CREATE b g 0;"
        f"{read} 0 COUNT 1 STREAMS a b > >; {read} 0 NOACK STREAMS b a > >;"
        f"{read} 1 STREAMS a b > >; {read} 0 STREAMS a b > 0;"
        "XREADGROUP GROUP g new BLOCK 1 STREAMS a b > >; XINFO CONSUMERS b g;"
        f"MULTI; XREAD BLOCK 0 STREAMS a $; {read} 0 STREAMS a b > >; EXEC;"
        "XREADGROUP COUNT 1 BLOCK 0 STREAMS a >; XINFO STREAM a FULL; TYPE a; OBJECT ENCODING a;"
        "COMMAND GETKEYS XREAD COUNT 1 STREAMS a b 0 0; XGROUP DESTROY a g; XGROUP DESTROY a g;"
        "COMMAND GETKEYS XREADGROUP GROUP streams streams NOACK STREAMS a >"
    )
    ours, theirs = both(cluster3, redis_port, protocol, lambda one, _: one.run(commands))
    difference = first_difference(commands, ours, theirs)
    assert not difference, difference


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_so_are_the_wake_ups_of_readers(protocol, cluster3, redis_port):
    def scenario(one, other):
        group = "XREADGROUP GROUP g c BLOCK 0 STREAMS a >"
        for wait, wake in [
            ("XREAD BLOCK 0 STREAMS a $", "XGROUP CREATE a h 0; XADD a 2 f v"),
            ("XREAD BLOCK 0 STREAMS a b $ $", "SET b 1; DEL b; XADD b 1 f v"),
            ("XREAD BLOCK 0 STREAMS a 5", "XADD a 5 f v; DEL a; XADD a 6 f v"),
            ("XREAD BLOCK 0 COUNT 1 STREAMS b 0", "XADD a 2 f v; RENAME a b"),
            ("XREAD BLOCK 0 STREAMS b +", "XADD a 2 f v; RENAME a b"),
            (group, "XGROUP CREATECONSUMER a g d; XADD a 2 f v"),
            (group, "XGROUP DESTROY a g"),
            (group, "DEL a"),
            (group, "SET a 1"),
            (group, "PEXPIRE a 50"),
        ]:
            other.run(split("DEL a b; XADD a 1 f v; XGROUP CREATE a g $"))
            one.socket.sendall(f"{wait}\r\n".encode())
            with Connection(one.socket.getpeername()[1], 2) as asks:
                wait_until(lambda: "blocked_clients:1" in asks.run([["INFO"]])[0][1], "it waits")
            for words in split(wake):
                other.run([words])
            yield wait, one.read(), one.run(split("XPENDING a g"))

    ours, theirs = both(cluster3, redis_port, protocol, scenario)
    assert ours == theirs


@pytest.mark.parametrize("protocol", [2, 3])
def test_so_are_their_wake_ups(protocol, cluster3, redis_port):
    def scenario(one, other):
        for wait, wake in [
            ("BLPOP a b 0", "RPUSH b 1 2"),
            ("BRPOP a 0", "SET a 1; DEL a; ZADD a 1 x; DEL a; RPUSH a 1 2"),
            ("BLPOP a 0", "MULTI; RPUSH a 1; DEL a; EXEC; RPUSH b 2; RENAME b a"),
            ("BLMOVE a b RIGHT LEFT 0", "RPUSH a 1 2"),
            ("BRPOPLPUSH a b 0", "SET b 1; RPUSH a 1"),
            ("BLMPOP 0 2 a b LEFT COUNT 2", "RPUSH b 1 2 3"),
            ("BZPOPMAX a b 0", "ZADD b 1 x 2.5 y"),
            ("BZMPOP 0 1 a MIN COUNT 5", "ZADD a 1 x 2 y"),
        ]:
            other.run(split("DEL a b"))
            one.socket.sendall(f"{wait}\r\n".encode())
            with Connection(one.socket.getpeername()[1], 2) as asks:
                wait_until(lambda: "blocked_clients:1" in asks.run([["INFO"]])[0][1], "it waits")
            for words in split(wake):
                other.run([words])
            yield wait, one.read(), one.run(split("LRANGE a 0 -1; TYPE b"))

    ours, theirs = both(cluster3, redis_port, protocol, scenario)
    assert ours == theirs


@pytest.mark.parametrize("protocol", [2, 3])
def test_so_are_those_for_subscribers(protocol, cluster3, redis_port):
    def scenario(one, other):
        chance = random.Random(SEED)
        for _ in range(25 * EPISODES):
            kind, name = chance.choice(["", "P", "S"]), chance.choice(["a", "ab", "a*", "?b"])
            listens = [f"{kind}SUBSCRIBE {name} {name}", f"{kind}UNSUBSCRIBE {name}"] * 4
            listens += [f"{kind}UNSUBSCRIBE", f"{kind}SUBSCRIBE", "PING", "PING x", "GET absent"]
            listens += [f"PUBSUB NUMSUB a {name}", "PUBSUB NUMPAT", "PUBSUB CHANNELS ab"]
            listens += ["PUBSUB SHARDNUMSUB a", "PUBSUB SHARDCHANNELS a", f"PUBLISH {name} own"]
            listens += ["NONSENSE", "PUBLISH a", f"RESET\r\nHELLO {protocol}"]
            line = chance.choice(listens)
            yield other.run([[chance.choice(["PUBLISH", "SPUBLISH"]), name, "text"]])
            one.socket.sendall(f"{line}\r\nPING end\r\n".encode())
            replies = []
            while "'end'" not in (reply := str(one.read())):
                replies.append("HELLO" if "'proto'" in reply else reply)
            # Redis goes through patterns and subscriptions in the order of a hash table.
            counts = re.findall(r"':', '(\d)'", str(replies))
            yield line, counts, sorted(re.sub(r"':', '\d'", "", reply) for reply in replies)

    ours, theirs = both(cluster3, redis_port, protocol, scenario)
    assert ours == theirs
