"""The empty key is always absent, and cannot be stored."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import wait_until
from redis_clients import connect

import dkv

LOOKUPS = """GET _;EXISTS _;EXISTS _ text _;TOUCH _ text;MGET text _;MGET _;DEL _;DEL text _
;UNLINK _ text set;GETDEL _;TYPE _;TTL _;EXPIRE _ 9;HGETALL _;HDEL _ f;LPOP _;LMPOP 2 _ list LEFT
;SUNION _ set;SINTERSTORE set set _;ZRANGE _ 0 -1;PFCOUNT _;XREAD STREAMS _ 0;COPY _ text
;BLPOP _ list 0;BLPOP _ 0.01;BLMOVE _ list LEFT LEFT 0.01;SET _ v XX;SORT _;MEMORY USAGE _"""
STORES = """SET _ v;SET _ v NX;INCR _;SETBIT _ 9 1;PFADD _ a;HSET _ f v;RPUSH _ a;XADD _ * f v
;HSETEX _ EX 9 FIELDS 1 f v;MSET text new _ v;RENAME text _;SMOVE set _ a;SUNIONSTORE _ set
;LMOVE list _ LEFT LEFT;BLMOVE list _ LEFT LEFT 0;DKV.LOAD _ 12345678 0 BEGIN 1"""
SCRIPT = "return redis.call(unpack(ARGV))"
WAYS = {
    "alone": lambda c, words: c.execute_command(*words),
    "multi": lambda c, words: c.pipeline().exists("text").execute_command(*words).execute(),
    "script": lambda c, words: c.eval(SCRIPT, 1, "text", *words),
    "declared": lambda c, words: c.eval(SCRIPT + " -- declared", 1, "", *words),
}


@pytest.fixture(scope="module")
def client():
    with dkv.Cluster(5, 3) as cluster, connect(cluster, protocol=2) as opened:
        opened.response_callbacks.clear()
        yield opened


def run(client, way, command, key):
    pipe = client.pipeline().delete("list", "set")
    pipe.set("text", "old").rpush("list", "a").sadd("set", "a").execute()
    return WAYS[way](client, [key if word == "_" else word for word in command.split()])


@pytest.mark.parametrize("way", WAYS)
def test_reads_and_deletions_answer_as_for_any_absent_key(client, way):
    for command in LOOKUPS.split(";"):
        assert run(client, way, command, "") == run(client, way, command, "absent"), command


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_a_command_that_would_store_it_changes_nothing(client, way):
    for command in STORES.split(";"):
        with pytest.raises(redis.ResponseError, match="must have 1 to 16,384 bytes"):
            run(client, way, command, "")
        assert client.get("text") == "old" and client.exists("list", "set", "") == 2, command


def test_it_can_be_watched(client):
    with client.pipeline() as pipe:
        pipe.watch("", "watched")
        pipe.multi()
        assert pipe.get("").incr("watched").execute() == [None, 1]


def test_blocking_commands_wait_for_their_other_keys(client):
    with ThreadPoolExecutor() as pool:
        pop = pool.submit(client.blpop, ["", "jobs"], 60)
        read = pool.submit(client.xread, {"": "$", "events": 0}, block=60_000)
        wait_until(lambda: "blocked_clients:2" in client.info("clients"), "both wait")
        assert client.rpush("jobs", "a") and client.xadd("events", {"f": "v"}, id=1)
        assert pop.result() == ["jobs", "a"]
        assert read.result() == [["events", [["1-0", ["f", "v"]]]]]
    with pytest.raises(redis.ResponseError, match="NOGROUP"):
        client.xreadgroup("g", "c", {"": ">"}, block=0)


def test_a_pipeline_goes_on_after_it(client):
    pipe = client.pipeline(transaction=False).get("").hlen("").incr("").get("").incr("piped")
    replies = pipe.execute(raise_on_error=False)
    assert isinstance(replies.pop(2), redis.ResponseError) and replies == [None, 0, None, 1]
