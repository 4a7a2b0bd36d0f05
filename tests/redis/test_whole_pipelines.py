"""A busy node delays the commands of a pipeline, and refuses none of them."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import dkv

MIB = 1 << 20
CLIENTS = 24


def connect(cluster):
    url = f"redis://{cluster.plain_address('n1')}"
    return redis.Redis.from_url(url, socket_timeout=150, retry=Retry(NoBackoff(), 0))


def run_at_once(work):
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(work, range(CLIENTS)))


def test_pipelines_wait_at_the_limit_of_requests():
    def work(number):
        keys = [f"{number}:{i}" for i in range(20)]
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            pipeline.incr(key)
        pipeline.delete(*keys).rpush(keys[-1], "job").blpop(keys, 0).publish("done", "")
        pipeline.keys(f"{number}:*")
        assert pipeline.execute() == [1] * 20 + [20, 1, (keys[-1].encode(), b"job"), 0, []]

    with dkv.Cluster(1, 1, limits={"requests": 16}) as cluster, connect(cluster) as client:
        run_at_once(work)


@pytest.mark.slow
def test_pipelines_wait_at_the_limit_of_request_memory():
    def work(number):
        pipeline = client.pipeline(transaction=False)
        pipeline.set(number, bytes(MIB)).strlen(number).incr(f"after:{number}")
        assert pipeline.execute() == [True, MIB, 1]

    with dkv.Cluster(3, limits={"request_memory": 8 * MIB}) as cluster, connect(cluster) as client:
        run_at_once(work)
