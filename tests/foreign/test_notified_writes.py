"""The writes of gRPC clients cause keyspace notifications, and their answers contain none."""

import redis
from processes import PATIENCE_S


def test_each_kind_of_write_is_announced(cluster3, stubs, kv):
    pb = stubs.dkv
    push = pb.Command(arguments=[b"RPUSH", b"l", b"x"])
    with redis.Redis.from_url(f"redis://{cluster3.plain_address('n2')}") as r, r.pubsub() as hears:
        r.config_set("notify-keyspace-events", "KA")
        hears.psubscribe("__keyspace@0__:*")
        assert hears.get_message(timeout=PATIENCE_S)["type"] == "psubscribe"
        kv.Put(pb.PutRequest(key=b"k", value=b"1", ttl_ms=3_600_000))
        reply = kv.Command(pb.CommandRequest(key=b"l", commands=[push]))
        assert list(reply.answers) == [pb.Answer(integer=1)]
        reply = kv.Transaction(pb.TransactionRequest(commands=[push]))
        assert list(reply.answers) == [pb.Answer(integer=2)]
        kv.Delete(pb.DeleteRequest(key=b"k"))
        events = [hears.get_message(timeout=PATIENCE_S)["data"] for _ in range(5)]
    assert events == [b"set", b"expire", b"rpush", b"rpush", b"del"]
