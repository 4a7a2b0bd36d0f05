"""KEYS and SCAN in scripts, with more nodes than copies."""

import pytest
import redis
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


def test_a_multi_is_told_why_it_cannot_scan(client):
    with pytest.raises(redis.ResponseError, match=r"not in a MULTI.*SCAN"):
        client.pipeline().set("key", 1).eval(STEP, 0, 0).execute()
    assert not client.exists("key")
