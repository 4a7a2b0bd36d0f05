"""Keys of 16 KiB take every way that shorter ones take. All together exceed any one message."""

import pytest
import redis
from processes import PATIENCE_S, run_dkv, wait_until

import dkv

LONGEST = 16384
KEYS = [(b"q:%03d:" % i).ljust(LONGEST, b"?") for i in range(400)]
ITEMS = {key: key[:6] for key in KEYS}


@pytest.fixture
def cluster():
    with dkv.Cluster(3, 3) as cluster:
        with cluster.client(timeout=PATIENCE_S) as client:
            client.put_many(ITEMS)
        yield cluster


def test_redis_clients_use_them(cluster):
    queue, other = (name.ljust(LONGEST, b"?") for name in (b"queue", b"other"))
    with redis.Redis.from_url(f"redis://{cluster.plain_address('n1')}") as port:
        assert port.mget(KEYS) == list(ITEMS.values())
        assert sorted(port.scan_iter()) == sorted(port.keys("q:*")) == KEYS
        assert port.rpush(queue, *range(5000)) == 5000 and port.rename(queue, other)
        assert port.blpop([queue, other]) == (other, b"0")
        with port.pipeline() as multi:
            multi.watch(*KEYS[:200])
            multi.multi()
            assert multi.delete(*KEYS[:200]).execute() == [200]
        script = "return redis.call('DEL', unpack(redis.call('KEYS', 'q:20*')))"
        assert port.eval(script, 0) == 10 and port.dbsize() == 191


@pytest.mark.slow
def test_they_are_repaired_moved_and_found_after_a_restart(cluster):
    cluster.kill("n3")
    cluster.wipe("n3")
    cluster.start("n3")
    cluster.add("n4")
    cluster.remove("n1")
    wait_until(
        lambda: all(
            node.records - node.tombstones == len(KEYS) for node in cluster.status().values()
        ),
        "all copies",
    )
    cluster.rolling_restart()
    with cluster.client(timeout=PATIENCE_S, read="all") as client:
        assert client.get_many(KEYS) == list(ITEMS.values())
        assert sorted(client.keys("q:1")) == KEYS[100:200]


@pytest.mark.slow
@pytest.mark.parametrize("form", ["--snapshot", "--json"])
def test_they_are_exported_and_imported(cluster, tmp_path, form):
    file = str(tmp_path / "keys")
    assert run_dkv(cluster, "export", file, form) == (0, "400 keys exported\n")
    with dkv.Cluster(1) as other, other.client(timeout=PATIENCE_S) as client:
        status, output = run_dkv(other, "import", file)
        assert status == 0, output
        assert client.get_many(KEYS) == list(ITEMS.values())
