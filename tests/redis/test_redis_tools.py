"""What operators of Redis use: INFO, SLOWLOG, CLIENT, redis-cli --hotkeys and the exporter."""

import contextlib
import hashlib
import re
import shutil
import socket
import subprocess
import urllib.request

import pytest
import redis
import redis_clients
from processes import PATIENCE_S, free_ports, wait_for_success, wait_until

import dkv

THRESHOLD = "slowlog-log-slower-than"


def connect(cluster, node="n1", **options):
    options |= {"single_connection_client": True, "decode_responses": False}
    return redis_clients.connect(cluster, node, **options)


@pytest.fixture(scope="module")
def alone():
    """One node, so that no client sends a request twice."""
    with dkv.Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def r(alone):
    """A client of a node that logs every request as slow."""
    with connect(alone) as client:
        client.flushall()
        client.config_set(THRESHOLD, 0)
        client.slowlog_reset()
        yield client


def slow(client):
    """The arguments of the entries, the oldest first."""
    return [entry["command"] for entry in reversed(client.slowlog_get(-1))]


# ---- INFO ----


@contextlib.contextmanager
def growth(client):
    """How the counts of INFO have grown. Those of a command are (calls, failed, rejected)."""

    def counts():
        info = client.info("all")
        fields = ("calls", "failed_calls", "rejected_calls")
        found = {name: [info[f"keyspace_{name}"]] for name in ("hits", "misses")}
        commands = (name for name in info if name.startswith("cmdstat_") and name != "cmdstat_info")
        return found | {name[8:]: [info[name][field] for field in fields] for name in commands}

    before, grown = counts(), {}
    yield grown
    for name, numbers in counts().items():
        more = tuple(a - b for a, b in zip(numbers, before.get(name, (0, 0, 0)), strict=False))
        if any(more):
            grown[name] = more if len(more) > 1 else more[0]


def test_each_command_of_a_redis_client_counts_once(r):
    with growth(r) as grown:
        r.set("a", 1)
        assert (r.get("a"), r.get("b"), r.mget("a", "b", "c")) == (b"1", None, [b"1", None, None])
        r.pipeline(transaction=False).hset("h", "f", 1).hset("h", "g", 2).execute()
        r.pipeline().incr("a").incr("n").execute()
        assert (r.hget("h", "f"), r.hget("none", "f"), r.exists("h")) == (b"1", None, 1)
        for wrong in (("lpush", "a", 1), ("get",), ("nonsense",)):
            with pytest.raises(redis.ResponseError):
                r.execute_command(*wrong)
    once = dict.fromkeys(("set", "mget", "multi", "exec", "exists"), (1, 0, 0))
    twice = dict.fromkeys(("hset", "incrby", "hget"), (2, 0, 0))
    for greeting in ("client", "hello"):  # of the connection for the pipelines
        grown.pop(greeting, None)
    assert grown == {"hits": 4, "misses": 4, "get": (2, 0, 1), "lpush": (1, 1, 0), **once, **twice}
    assert r.info("commandstats")["cmdstat_hset"]["usec"] > 0
    assert not any(name.startswith("cmdstat") for name in r.info())


def test_requests_of_dkvs_client_count_as_commands(alone, r):
    with alone.client() as client, growth(r) as grown:
        client.put("a", 1)
        client.get("a")
        client.get("b", default=None)
        client.increment("a")
        client.command("sadd", "s", 1)
        client.delete("a")
    assert (grown.pop("hits"), grown.pop("misses"), grown.pop("get")) == (1, 1, (2, 0, 0))
    assert set(grown) == {"set", "incrby", "sadd", "del"}  # it sends a delayed write again


def keyspace(client):
    return {name: (db["keys"], db["expires"]) for name, db in client.info("keyspace").items()}


def test_info_counts_the_keys_that_expire_also_after_a_restart():
    with dkv.Cluster(1) as cluster:
        with connect(cluster) as r, connect(cluster, db=3) as other:
            r.mset(dict.fromkeys("abcdefg", 1))
            assert keyspace(r) == {"db0": (7, 0)}
            for key in "abcabc":
                r.set(key, 1, ex=3000)
            other.hset("h", "f", 1)
            other.expire("h", 3000)
            wait_until(lambda: keyspace(r) == {"db0": (7, 3), "db3": (1, 1)}, "the first sample")
            assert 0 < r.info("keyspace")["db0"]["avg_ttl"] <= 3_000_000
            r.persist("a")
        cluster.restart("n1")
        with connect(cluster) as r:
            wait_until(lambda: keyspace(r) == {"db0": (7, 2), "db3": (1, 1)}, "the next sample")


def test_a_node_with_a_part_of_the_keys_estimates_how_many_expire():
    with dkv.Cluster(2, replication=1) as cluster, cluster.client() as client:
        client.put_many({f"lasting {i}": "" for i in range(3000)})
        client.put_many({f"ending {i}": "" for i in range(1000)}, ttl=3000)
        with connect(cluster) as r:
            wait_until(lambda: 700 < keyspace(r)["db0"][1] < 1300, "an estimate")


# ---- SLOWLOG ----


def test_the_slow_log_has_keys_and_scripts_but_no_values(alone, r):
    sources = ["return redis.call('get', KEYS[1]) -- secret", "return 'secret'"]
    with_key, without = (hashlib.sha1(source.encode()).hexdigest() for source in sources)
    r.client_setname("worker")
    r.set("k", "secret")
    r.get("k")
    r.eval(sources[0], 1, "k", "secret")
    r.eval(sources[1], 0)
    r.mget("k", "l")
    r.keys("secret*")
    r.get("x" * 200)
    newest = r.slowlog_get(1)[0]
    assert newest["client_name"] == b"worker"
    assert newest["client_address"].decode() == r.client_info()["addr"]
    with pytest.raises(redis.AuthenticationError, match="without any password"):
        r.auth("secret")
    r.pipeline().hset("h", "f", "secret").sadd("s", "secret").execute()
    with alone.client() as client:
        client.command("hget", "h", "secret")
    assert [line.decode() for line in slow(r)] == [
        "SET k",
        "GET k",
        f"EVAL {with_key} k",
        f"EVAL {without}",
        "MGET k",
        "KEYS",
        f"GET {'x' * 128}... (72 more bytes)",
        "EXEC h ... (2 commands)",
        "HGET h",
    ]
    assert (r.slowlog_len(), len(r.slowlog_get(2)), r.slowlog_get(0)) == (9, 2, [])
    assert r.slowlog_reset() and r.slowlog_len() == 0


def test_a_script_is_slow_although_the_node_answers_it_at_once(r):
    """No machine counts to 300,000 in Lua within 200 microseconds."""
    r.config_set(THRESHOLD, 200)
    r.set("k", 1)
    source = "for i = 1, 300000 do end"
    r.eval(source, 0)
    r.eval_ro(source, 1, "k")
    assert {b"EVAL", b"EVAL_RO"} <= {line.split()[0] for line in slow(r)}


def test_the_slow_log_can_be_turned_off(r):
    r.config_set(THRESHOLD, -1)
    r.set("k", 1)
    assert r.slowlog_len() == 0
    assert r.config_get("slowlog-*") == {THRESHOLD: "-1", "slowlog-max-len": "128"}


def test_latency_has_no_events(r):
    assert r.latency_latest() == []


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("slowlog get -2", "count should be"),
        ("slowlog get 1 2", "wrong number"),
        ("slowlog other", "has GET, LEN and RESET"),
        (f"config set {THRESHOLD} soon", "microseconds"),
        ("latency doctor", "has only LATEST"),
        ("latency latest 1", "wrong number"),
        ("object freq a b", "wrong number"),
        ("client kill", "wrong number"),
        ("client kill 127.0.0.1:1", "No such client"),
        ("client kill id 0", "greater than 0"),
        ("client kill id 1 skipme", "syntax"),
        ("client kill type other", "Unknown client type"),
        ("client kill laddr 127.0.0.1:1", "has ID, ADDR"),
    ],
)
def test_wrong_arguments_are_named(r, words, error):
    with pytest.raises(redis.ResponseError, match=error):
        r.execute_command(*words.split())


# ---- CLIENT ----


def own_clients(r):
    return [one for one in r.client_list() if one["lib-name"] == "dkv"]


def test_dkvs_client_is_listed_and_outlasts_a_kill(alone, r):
    wait_until(lambda: not own_clients(r), "the clients of other tests have gone")
    with alone.client() as client:
        client.put("large", bytes(500_000))  # opens a second stream
        client.get("large")
        (listed,) = own_clients(r)
        assert (listed["cmd"], listed["user"]) == ("get", "default")
        assert r.client_kill_filter(_id=listed["id"]) == 1
        assert listed["id"] not in [one["id"] for one in r.client_list()]
        wait_for_success(lambda: client.put("k", 1))
        assert len(own_clients(r)) == 1
    wait_until(lambda: not own_clients(r), "the client has gone")


def test_client_kill_closes_the_chosen_connections(alone, r):
    host, port = alone.plain_address("n1").rsplit(":", 1)
    commands = (b"BLPOP jobs 0", b"SUBSCRIBE news", b"PING")
    with contextlib.ExitStack() as stack:
        popper, listener, idler = sockets = [
            stack.enter_context(socket.create_connection((host, port), PATIENCE_S))
            for _ in commands
        ]
        for one, command in zip(sockets, commands, strict=True):
            one.sendall(command + b"\r\n")
        latest = {"blpop", "subscribe", "ping"}
        wait_until(lambda: latest <= {one["cmd"] for one in r.client_list()}, "three clients")
        assert r.client_kill_filter(_type="pubsub") == 1
        assert r.client_kill("{}:{}".format(*popper.getsockname()))
        assert r.client_kill_filter(_id=r.client_id()) == r.client_kill_filter(user="nobody") == 0
        assert popper.makefile("rb").read() == b"" and b"news" in listener.makefile("rb").read()
        assert r.rpush("jobs", "job") == r.llen("jobs") == 1
        idler.sendall(
            b"CLIENT KILL ADDR %b:%d SKIPME no\r\n" % (host.encode(), idler.getsockname()[1])
        )
        assert idler.makefile("rb").read() == b"+PONG\r\n:1\r\n"


# ---- programs ----


@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-tools")
def test_redis_cli_finds_a_key_that_is_hot_at_another_node():
    with dkv.Cluster(2) as cluster, connect(cluster, "n2") as other:
        wait_for_success(lambda: other.publish("news", "the nodes have met"))
        other.mset({f"key:{i}": i for i in range(20)})
        for _ in range(100):
            other.get("key:7")
        command = ["redis-cli", "-u", f"redis://{cluster.plain_address('n1')}", "--hotkeys"]

        def found():
            output = subprocess.check_output(command, text=True)
            return re.findall(r"hot key found with counter: (\d+)\tkeyname: \"?([\w:]+)", output)

        count, key = wait_until(found, "n1 has learned that it may ask n2")[0]
        assert key == "key:7" and int(count) > 10
        assert other.object("encoding", "key:7") == b"int"


@pytest.mark.long
@pytest.mark.skipif(
    not shutil.which("prometheus-redis-exporter"), reason="needs csrc/apt.sh install long"
)
def test_the_exporter_for_prometheus_shows_the_numbers(tmp_path):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(dkv.Cluster(1))
        client, r = stack.enter_context(cluster.client()), stack.enter_context(connect(cluster))
        (port,) = stack.enter_context(free_ports(1))
        r.config_set(THRESHOLD, 0)
        r.set("lasting", 1)
        r.set("session", 1, ex=3000)
        assert (client.get("session"), r.get("lasting"), r.get("missing")) == (b"1", b"1", None)
        command = [
            "prometheus-redis-exporter",
            f"--redis.addr=redis://{cluster.plain_address('n1')}",
            f"--web.listen-address=127.0.0.1:{port}",
            "--export-client-list",
            "--export-client-port",
        ]
        log = stack.enter_context((tmp_path / "log").open("wb"))
        exporter = stack.enter_context(subprocess.Popen(command, stderr=log))
        stack.callback(exporter.terminate)
        expected = {
            "redis_up 1",
            "redis_keyspace_hits_total 2",
            "redis_keyspace_misses_total 1",
            'redis_commands_total{cmd="get"} 3',
            'redis_commands_total{cmd="set"} 2',
            'redis_db_keys{db="db0"} 2',
            'redis_db_keys_expiring{db="db0"} 1',
            "redis_slowlog_length 5",
            "redis_slowlog_last_id 4",
        }
        lines = set()

        def has_all():
            assert exporter.poll() is None, (tmp_path / "log").read_text()
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            url = f"http://127.0.0.1:{port}/metrics"
            with contextlib.suppress(OSError), direct.open(url, timeout=PATIENCE_S) as answer:
                lines.update(answer.read().decode().splitlines())
            return expected <= lines

        wait_until(has_all, lambda: f"the lines {expected - lines}")
        assert "level=error" not in (tmp_path / "log").read_text()
        (own,) = own_clients(r)
        details = [line for line in lines if line.startswith("redis_connected_clients_details")]
        assert any(f'port="{own["addr"].rpartition(":")[2]}"' in line for line in details), details
