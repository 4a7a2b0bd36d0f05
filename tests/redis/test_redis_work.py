"""Commands on large values: what they may cost, and many of them at once."""

import asyncio

import pytest
import redis
import redis.asyncio

BUSY_SCRIPT = "for i = 1, 15000000 do end"


def address(cluster, node):
    host, _, port = cluster.plain_address(node).rpartition(":")
    return {"host": host, "port": int(port), "socket_timeout": 60}


@pytest.fixture
def client(cluster3):
    with redis.Redis(**address(cluster3, "n1")) as client:
        client.delete("work")
        yield client
        client.delete("work")


def run(client, commands, *, atomic=True, watches=False):
    pipeline = client.pipeline(atomic)
    if watches:
        pipeline.watch("work")
        pipeline.multi()
    for command in commands:
        pipeline.execute_command(*command)
    return pipeline.execute()


@pytest.mark.slow
def test_many_readers_of_a_large_hash_see_each_earlier_write(cluster3, client):
    """A copy for each reader would be several times the node's memory for values."""
    client.hset("work", mapping=dict.fromkeys(range(100), "x" * 9000))

    async def read():
        async with redis.asyncio.Redis(**address(cluster3, "n2"), max_connections=400) as many:

            async def count(i):
                least = await many.hincrby("work", "n") if i % 50 == 0 else 0
                assert int(await many.hget("work", "n") or 0) >= least
                assert await many.hstrlen("work", i % 100) == 9000

            for _ in range(2):  # the second time, all connections are open
                await asyncio.gather(*map(count, range(300)))

    asyncio.run(read())


def test_a_transaction_holds_many_cheap_commands(client):
    assert run(client, [("HSET", "work", i, "x" * 40) for i in range(7000)]) == [1] * 7000
    assert run(client, [("HGET", "work", i) for i in range(2000)]) == [b"x" * 40] * 2000
    script = "return redis.call('hstrlen', KEYS[1], 1)"
    assert run(client, [("EVAL", script, 1, "work")] * 1000) == [40] * 1000
    client.set("work", b"\xff" * 1_000_000)
    assert run(client, [("GETBIT", "work", i) for i in range(700)]) == [1] * 700


each_dear_command = pytest.mark.parametrize(
    ("dear", "n"),
    [(("SORT", "work", "LIMIT", 0, 1), 15), (("EVAL", BUSY_SCRIPT, 1, "work"), 4)],
    ids=["sort", "script"],
)


@pytest.mark.slow
@each_dear_command
def test_dear_commands_run_once_with_and_without_multi(client, dear, n):
    client.rpush("work", *range(60000))
    commands = [("LPOP", "work"), *[dear] * n]
    for first, options in enumerate([{"watches": True}, {"atomic": False}]):
        answer = [b"%d" % (first + 1)] if dear[0] == "SORT" else None
        assert run(client, commands, **options) == [b"%d" % first, *[answer] * n]
    assert client.llen("work") == 59998


@pytest.mark.long
@each_dear_command
def test_at_level_3_dear_commands_cannot_be_atomic(level_3, dear, n):
    with redis.Redis(**address(level_3, "n1")) as client:
        client.delete("work")
        client.rpush("work", *range(60000))
        commands = [("LPOP", "work"), *[dear] * n]
        with pytest.raises(redis.ResponseError, match="a pipeline without MULTI"):
            run(client, commands, watches=True)
        assert client.llen("work") == 60000
        assert len(run(client, commands, atomic=False)) == n + 1
        assert client.llen("work") == 59999
        assert len(run(client, commands)) == n + 1  # as a batch
        assert client.llen("work") == 59998
