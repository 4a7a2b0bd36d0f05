"""A command for many keys that stops halfway says how much it has written."""

import re

import pytest
import redis
from processes import PATIENCE_S, wait_for_success

import dkv


def test_the_error_of_one_key_is_not_that_of_the_whole_command():
    keys = [f"key{i}" for i in range(40)]
    with dkv.Cluster(2, replication=1) as cluster:
        host, port = cluster.plain_address("n1").split(":")
        with redis.Redis(host, int(port), socket_timeout=PATIENCE_S, retry=None) as client:
            here = [key for key in keys if cluster.ring.owner(key) == "n1"]
            cluster.stop("n2")
            wait_for_success(lambda: client.set(here[0], "old"))
            with pytest.raises(redis.ResponseError) as caught:
                client.mset(dict.fromkeys(sorted(keys, key=cluster.ring.owner), "new"))
            assert re.match(
                rf"UNKNOWN the command has stopped halfway \({len(here)} of 40 keys were "
                r"changed\); for the part that has failed: \w",
                str(caught.value),
            )
            assert client.mget(here) == [b"new"] * len(here)
