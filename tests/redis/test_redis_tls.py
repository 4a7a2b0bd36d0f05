"""Clients of Redis use TLS with the certificates of a cluster."""

import shutil
import subprocess

import pytest
import redis
import redis.cluster

import dkv

TIMEOUT_S = 60


def port_of(cluster):
    return int(cluster.plain_address("n1").rpartition(":")[2])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with dkv.Cluster(3, directory=tmp_path_factory.mktemp("tls"), tls=True) as cluster:
        yield cluster


@pytest.fixture
def options(cluster):
    return {
        "ssl": True,
        "ssl_ca_certs": str(cluster.tls / "authority.pem"),
        "ssl_certfile": str(cluster.tls / "client.pem"),
        "ssl_keyfile": str(cluster.tls / "client.key"),
        "ssl_check_hostname": True,
    }


@pytest.mark.slow
def test_redis_py(cluster, options):
    with redis.Redis("127.0.0.1", port_of(cluster), **options, decode_responses=True) as client:
        value = "v" * (1 << 20)
        assert client.set("large", value) and client.get("large") == value
        pipe = client.pipeline(transaction=False)
        for i in range(1000):
            pipe.set(f"key {i % 10}", i).get(f"key {i % 10}")
        assert pipe.execute() == [x for i in range(1000) for x in (True, str(i))]
        assert client.mget(["large"] * 20) == [value] * 20


def test_a_cluster_client(cluster, options):
    with redis.cluster.RedisCluster("127.0.0.1", port_of(cluster), **options) as client:
        for i in range(50):
            assert client.set(f"spread {i}", i)
            assert client.get(f"spread {i}") == str(i).encode()


@pytest.mark.slow
def test_a_client_without_a_certificate_is_refused(cluster, options):
    del options["ssl_certfile"], options["ssl_keyfile"]
    with (
        redis.Redis("127.0.0.1", port_of(cluster), **options) as client,
        pytest.raises(redis.AuthenticationError, match="show a certificate"),
    ):
        client.get("key")


@pytest.mark.slow
@pytest.mark.skipif(
    not shutil.which("redis-cli"), reason="needs redis-tools: csrc/apt.sh install test"
)
def test_redis_cli_and_benchmark(cluster):
    files = {"--cacert": "authority.pem", "--cert": "client.pem", "--key": "client.key"}
    common = ["-p", str(port_of(cluster)), "--tls"]
    common += [word for option, name in files.items() for word in (option, cluster.tls / name)]

    def run(*command):
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
        assert done.returncode == 0, done.stderr
        return done.stdout

    assert run("redis-cli", *common, "set", "greeting", "hello") == "OK\n"
    assert run("redis-cli", *common, "get", "greeting") == "hello\n"
    load = ["-n", "2000", "-c", "8", "-P", "4", "-t", "set,get", "-q"]
    assert "GET" in run("redis-benchmark", *common, *load)
