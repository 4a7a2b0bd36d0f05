"""KEYS and SCAN in scripts, with more nodes than copies."""

import pytest
from processes import PATIENCE_S
from redis_clients import connect

import dkv

# The cursor passes through Lua's numbers and their text.
CLEAR_BY_SCAN = """
local cursor, deleted = 0, 0
repeat
    local page = redis.call('SCAN', cursor, 'MATCH', unpack(ARGV))
    if #page[2] > 0 then deleted = deleted + redis.call('DEL', unpack(page[2])) end
    cursor = tostring(tonumber(page[1]))
until cursor == '0'
return deleted
"""
CLEAR_FROM_THE_START = """
local deleted = 0
while true do
    local keys = redis.call('SCAN', 0, 'MATCH', unpack(ARGV))[2]
    if #keys == 0 then return deleted end
    deleted = deleted + redis.call('DEL', unpack(keys))
end
"""
CLEAR_BY_KEYS = """
local keys = redis.call('KEYS', ARGV[1])
for _, key in ipairs(keys) do redis.call('DEL', key) end
return #keys
"""
STEP = "return redis.call('SCAN', unpack(ARGV))"


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(4, 3) as started:
        yield started


@pytest.fixture
def client(cluster):
    with connect(cluster, db=2) as connected:
        yield connected
        connected.flushdb()


@pytest.mark.parametrize("script", [CLEAR_BY_SCAN, CLEAR_FROM_THE_START], ids=["cursor", "restart"])
def test_a_script_deletes_a_group_page_by_page(client, script):
    client.mset({f"{group}:{i}": 1 for group in ("posts", "users") for i in range(30)})
    assert client.eval(script, 0, "posts:*", "COUNT", 7) == 30
    assert set(client.keys()) == {f"users:{i}" for i in range(30)}


@pytest.mark.slow
@pytest.mark.parametrize("script", [CLEAR_BY_SCAN, CLEAR_BY_KEYS], ids=["scan", "keys"])
def test_a_script_deletes_megabytes_of_keys(client, script):
    client.mset({f"long:{i:01000}": 1 for i in range(2500)} | {"other": 1})
    assert client.eval_ro("return #redis.call('KEYS', 'long:*[0-5]')", 0) == 1500
    assert client.eval(script, 0, "long:*") == 2500
    assert client.keys() == ["other"]


@pytest.mark.slow
def test_a_cursor_outlasts_its_script(client):
    keys = {f"key:{i}" for i in range(2500)}
    client.mset(dict.fromkeys(keys, 1))
    cursor, pages = 0, []
    while cursor != "0":
        cursor, page = client.eval_ro(STEP, 0, cursor)
        pages.append(page)
        client.delete(page[-1])
    assert list(map(len, pages)) == [1000, 1000, 500] and set().union(*pages) == keys


def test_scan_sees_types_and_the_changes_of_its_script(client):
    for key in "abc":
        client.sadd(key, 1)
    client.sadd("large", *(f"{i:01000}" for i in range(100)))
    client.set("text", 1)
    changes = """redis.call('DEL', 'a', 'text') redis.call('SET', 'b', 1)
                 for _, key in ipairs{'c', 'new', 'text'} do redis.call('SADD', key, 2) end """
    cursor, keys = client.eval(changes + STEP, 0, 0, "TYPE", "set")
    assert (cursor, sorted(keys)) == ("0", ["c", "large", "new", "text"])


@pytest.mark.slow
@pytest.mark.parametrize("call", ["('KEYS', p)", "('SCAN', 0, 'MATCH', p)[2]"])
def test_a_script_has_any_number_of_patterns(client, call):
    client.mset({f"user:{i}:page": 1 for i in range(300)})
    script = f"""local found = {{}}
        for i = 1, 299 do local p = 'user:' .. i .. ':*' found[i] = redis.call{call} end
        return found"""
    assert client.eval(script, 0) == [[f"user:{i}:page"] for i in range(1, 300)]
    assert client.eval(f"local p = 'user:' .. math.random() return redis.call{call}", 0) == []


def test_a_script_creates_keys_until_it_lists_enough(client):
    script = """local n = 0
        while #redis.call('KEYS', 'seat:*') < 3 do n = n + 1 redis.call('SET', 'seat:' .. n, 1) end
        return n"""
    assert client.eval(script, 1, "declared") == 3


def test_the_scripts_of_a_multi_see_its_earlier_commands(client):
    client.mset({"a:old": 1, "a:gone": 1, "b:old": 1})
    multi = client.pipeline().incr("count").set("a:new", 1).delete("a:gone").mget("x", "y")
    multi.eval(CLEAR_BY_KEYS, 0, "a:*").eval(CLEAR_BY_SCAN, 0, "?:*").set("a:later", 1)
    assert multi.execute() == [1, True, 1, [None, None], 2, 1, True]
    assert sorted(client.keys()) == ["a:later", "count"]


@pytest.mark.parametrize("name", ["EVAL", "EVAL_RO"])
@pytest.mark.parametrize("keys", [[], ["key"]], ids=["no key", "one key"])
@pytest.mark.parametrize("other", ["", "GET key", "DBSIZE", "WATCH key"])
def test_each_kind_of_multi_can_list(client, name, keys, other):
    client.set("key", 1)
    with client.pipeline() as multi:
        if other:
            multi.execute_command(*other.split())
        if multi.watching:
            multi.multi()
        assert multi.execute_command(name, STEP, len(keys), *keys, 0).execute()[-1][1] == ["key"]


def test_a_multi_lists_the_database_that_it_has_selected(client):
    client.set("moved", 1)
    client.move("moved", 3)
    multi = client.pipeline().select(3).eval(CLEAR_BY_KEYS, 0, "*").select(2)
    assert multi.execute() == [True, 1, True]


@pytest.mark.parametrize("start", ["%1 \0\té", "é" * 400], ids=["odd", "long"])
def test_a_multi_takes_any_pattern(client, start):
    client.mset({f"{start}{end}": 1 for end in "abc"})
    multi = client.pipeline().eval(CLEAR_BY_KEYS, 0, f"{start}[a]")
    assert multi.eval(CLEAR_BY_SCAN, 0, f"{start}b*", "TYPE", "string").execute() == [1, 1]


@pytest.mark.parametrize("by_script", [False, True])
def test_a_multi_that_lists_publishes_once(client, by_script):
    with client.pubsub() as subscriber, client.pipeline() as multi:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=PATIENCE_S)
        if by_script:
            multi.eval("redis.call('PUBLISH', 'news', 'first')", 0)
        else:
            multi.publish("news", "first")
        multi.eval_ro(STEP, 0, 0).execute()
        client.publish("news", "last")
        for text in ("first", "last"):
            assert subscriber.get_message(timeout=PATIENCE_S)["data"] == text


@pytest.mark.parametrize("write", ["one", "quorum"])
@pytest.mark.parametrize("keys", [[], ["key"]], ids=["no key", "one key"])
def test_scripts_of_dkvs_client_can_list(cluster, client, write, keys):
    client.mset(dict.fromkeys("abcd", 1))
    clear = ("EVAL", CLEAR_BY_SCAN, len(keys), *keys)
    with cluster.client(database=2, write=write) as own:
        assert own.command("EVAL_RO", STEP, len(keys), *keys, 0, "MATCH", "a") == [b"0", [b"a"]]
        assert own.command(*clear, "a*") == 1
        with own.pipeline() as pipeline:
            pipeline.increment("n")
            pipeline.command(*clear, "b*")
        own.transaction(lambda tx: tx.command("EVAL", CLEAR_BY_SCAN, 1, "key", "c*"))
    assert sorted(client.keys()) == ["d", "n"] and client.get("n") == "1"
