"""SET with IFEQ or IFNE, DELEX and DELIFEQ, which come from Redis 8.4 and Valkey."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis_clients import connect


def test_only_the_owner_renews_and_releases_a_lock(cluster3):
    with connect(cluster3) as client:
        run = client.execute_command
        assert run("SET", "owned", "ada", "IFNE", "ada")
        assert not run("SET", "owned", "bo", "IFEQ", "bo")
        assert run("SET", "owned", "ada", "IFEQ", "ada", "EX", 500) and client.ttl("owned") > 0
        assert run("DELIFEQ", "owned", "bo") == run("DELEX", "owned", "IFNE", "ada") == 0
        with pytest.raises(redis.ResponseError, match="use IFEQ or IFNE"):
            run("DELEX", "owned", "IFDNE", "0" * 16)
        assert run("DELEX", "owned", "IFEQ", "ada") == 1 and not client.exists("owned")


@pytest.mark.slow
def test_of_the_clients_that_expect_one_value_only_one_writes(cluster3):
    def count(node):
        with redis.Redis.from_url(f"redis://{cluster3.plain_address(node)}") as own:
            return [n for n in range(100) if own.execute_command("SET", "cas", n + 1, "IFEQ", n)]

    with connect(cluster3) as client, ThreadPoolExecutor(3) as pool:
        client.set("cas", 0)
        assert sorted(n for won in pool.map(count, cluster3.nodes) for n in won) == [*range(100)]


@pytest.mark.slow
def test_they_wait_for_the_end_of_an_upgrade(level_3):
    lines = ["SET k 2 IFEQ 1", "DELEX k", "DELIFEQ k 1"]
    with connect(level_3) as client:
        client.set("k", 1)
        for line in *lines, "XREAD STREAMS s +", "XREAD BLOCK 1 STREAMS s +":
            with pytest.raises(redis.ResponseError, match="feature level 5"):
                client.execute_command(*line.split())
        assert int(client.get("k")) == 1
