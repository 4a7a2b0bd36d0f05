"""SORT with patterns for other keys. test_redis_differential.py compares its answers with Redis."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from redis_clients import connect

import dkv


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Each node lacks some of the keys."""
    with dkv.Cluster(5, 3, directory=tmp_path_factory.mktemp("five")) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with connect(cluster) as client:
        yield client


def test_alpha_puts_missing_weights_first_and_keeps_the_order_of_equal_ones(client):
    client.rpush("names", "e", "d", "c", "b", "a", "", "k" * 20_000)
    client.mset({"a": "x", "b": "10", "c": "", "d": "x"})
    assert client.sort("names", by="*", alpha=True) == ["e", "", "k" * 20_000, "c", "b", "d", "a"]
    assert client.sort("names", 0, 4, by="*", alpha=True, desc=True) == ["d", "a", "b", "c"]


def test_own_clients_sort_too(cluster):
    with cluster.client() as own:
        own.command("SADD", "own", 1, 2)
        own.command("MSET", "own:1", 9, "own:2", 8)
        assert own.command("SORT_RO", "own", "BY", "own:*", "GET", "own:*") == [b"8", b"9"]
        assert own.command("SORT", "own", "BY", "own:*", "STORE", "own") == 2
        assert own.command("LRANGE", "own", 0, -1) == [b"2", b"1"]


def test_a_pipeline_keeps_its_order_around_a_sort(client):
    client.rpush("piped", 1)
    pipeline = client.pipeline(transaction=False)
    for i in range(30):
        pipeline.set("piped:1", i).sort("piped", get="piped:*")
    assert pipeline.execute()[1::2] == [[str(i)] for i in range(30)]


def test_it_sees_all_keys_at_one_moment(cluster, client):
    client.rpush("tills", *range(6))
    client.mset({f"till:{i}": 0 for i in range(6)})

    def move():
        with connect(cluster, "n2") as other:
            for i in range(60):
                other.pipeline().decrby(f"till:{i % 6}", i).incrby(f"till:{i % 5}", i).execute()

    with ThreadPoolExecutor(1) as pool:
        moved = pool.submit(move)
        while not moved.done():
            found = [int(each) for each in client.sort("tills", by="till:*", get="till:*")]
            assert sum(found) == 0 and found == sorted(found)
        moved.result()


def test_it_reads_fields_of_many_large_hashes_and_long_strings(client):
    client.rpush("users", *range(100))
    pipeline = client.pipeline(transaction=False)
    for i in range(100):
        pipeline.hset(f"user:{i}", mapping={"age": -i} | dict.fromkeys(range(60), f"{i:0100}"))
    pipeline.set("photo:98", "p" * 1_500_000).execute()
    expected = [f"{i:0100}" for i in reversed(range(100))]
    assert client.sort("users", by="user:*->age", get="user:*->7") == expected
    assert client.sort("users", 0, 2, by="user:*->age", get="photo:*", store="photos") == 2
    assert client.lrange("photos", 0, -1) == ["", "p" * 1_500_000]


@pytest.mark.parametrize("n", [1500, pytest.param(20_000, marks=pytest.mark.long)])
def test_with_many_keys_it_is_a_large_request(n, cluster, client):
    key = f"many{n}"
    client.sadd(key, *range(n))
    client.mset({f"{key}:{i}": -i for i in range(n)})
    before = cluster.status()["n1"]["large_requests"]
    assert client.sort(key, by=f"{key}:*", get=["#", f"{key}:*"], store=key) == 2 * n
    assert cluster.status()["n1"]["large_requests"] > before
    assert client.lrange(key, 0, -1) == [str(j) for i in reversed(range(n)) for j in (i, -i)]
