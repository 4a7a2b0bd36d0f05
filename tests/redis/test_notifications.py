"""Keyspace notifications on real nodes. test_redis_differential.py has those of each command."""

import contextlib
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import PATIENCE_S, wait_until

import dkv
import support


def connect(cluster, node):
    url = f"redis://{cluster.plain_address(node)}"
    return redis.Redis.from_url(url, decode_responses=True, socket_timeout=PATIENCE_S, protocol=2)


class Subscriber:
    """A connection to n2 that does not connect again."""

    def __init__(self, cluster, pattern="__keyspace@0__:*"):
        self.cluster, self.client = cluster, connect(cluster, "n2")
        self.connection = self.client.connection_pool.get_connection()
        self.connection.send_command("PSUBSCRIBE", pattern)
        self.connection.read_response()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def read(self):
        _, _, channel, event = self.connection.read_response()
        return f"{event} {channel.removeprefix('__keyspace@0__:')}"

    def events(self, nodes=None):
        """All events so far. Each node announces a last one behind its others."""
        events = []
        for node in nodes or self.cluster.nodes:
            with connect(self.cluster, node) as r:
                r.set("end", "")
            events += iter(self.read, "set end")
        return events


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """With four nodes, some requests are forwarded or relayed."""
    with dkv.Cluster(4, 3, directory=tmp_path_factory.mktemp("notified")) as cluster:
        with connect(cluster, "n3") as r:
            r.config_set("notify-keyspace-events", "KA")
        yield cluster


@pytest.fixture
def r(cluster):
    with connect(cluster, "n1") as r:
        yield r


@pytest.fixture
def hears(cluster):
    with Subscriber(cluster) as subscriber:
        yield subscriber


@pytest.mark.parametrize("pattern", ["*", "*:wild", "*keyspace*", "?_k[a-e]y*", r"\__key*"])
def test_each_matching_pattern_gets_events(cluster, r, pattern):
    with Subscriber(cluster, pattern) as subscriber:
        r.set("wild", 1)
        assert subscriber.read() == "set wild"


@pytest.mark.slow
def test_a_gap_closes_the_subscribers_of_any_pattern_that_can_match(cluster, r):
    with Subscriber(cluster, "*:never") as subscriber:
        r.eval("for i = 1, 200 do redis.call('incr', KEYS[1]) end", 1, "h" * 16000)
        with pytest.raises(redis.ConnectionError):
            subscriber.read()


@pytest.mark.slow
def test_events_that_do_not_fit_beside_the_answer_are_a_gap(r, hears):
    script = "for i = 1, 200 do redis.call('incr', KEYS[1]) end return 1"
    assert r.eval(script, 1, "g" * 16000) == 1
    with pytest.raises(redis.ConnectionError):
        hears.read()


def test_the_writes_of_python_are_announced(cluster, hears):
    def transfer(tx):
        tx.put("p", 5)
        return 7

    with dkv.connect(cluster) as client:
        for write, expected in [
            (lambda: client.put("p", 1, ttl=1000), "set expire"),
            (lambda: client.put("p", 2, if_absent=True), ""),
            (lambda: client.increment("p"), "incrby"),
            (lambda: client.expire("p", None), "persist"),
            (lambda: client.expire("p", None), ""),
            (lambda: client.expire("p", 1000), "expire"),
            (lambda: client.delete("p"), "del"),
            (lambda: client.put("p", 2, if_absent=True), "set"),
        ]:
            with contextlib.suppress(dkv.ConditionError):
                write()
            assert hears.events() == [f"{event} p" for event in expected.split()]
        assert [client.transaction(transfer, id="once") for _ in range(2)] == [7, 7]
        assert hears.events() == ["set p"]
        client.put_many({f"m{i}": i for i in range(3000)})
        assert Counter(hears.events()) == {f"set m{i}": 1 for i in range(3000)}


@pytest.mark.slow
def test_a_flush_and_requests_that_change_nothing_are_silent(r, hears):
    r.set("f", 1)
    with pytest.raises(redis.ResponseError, match="year 10889"):
        r.eval("redis.call('incr', KEYS[1]) redis.call('expire', KEYS[1], 900000000000)", 1, "f")
    with r.pipeline() as watching, pytest.raises(redis.WatchError):
        watching.watch("f")
        r.append("f", "0")
        watching.multi()
        watching.incr("f").incr("g").execute()
    r.flushall()
    assert hears.events() == ["set f", "append f"]


@pytest.mark.slow
def test_groups_and_batches_announce_each_command_once(cluster, hears):
    """Scripts through all nodes compete for their keys, so many runs are thrown away."""
    script = (
        "redis.call('incr', KEYS[1]) redis.call('publish', 'c', '') redis.call('rpush', 'l', 1)"
    )

    def write(node):
        with connect(cluster, node) as r:
            piped = r.pipeline(transaction=False)
            for _ in range(50):
                piped.eval(script, 1, "n")
            assert piped.execute() == [None] * 50
            r.pipeline().incr("n").script_exists("divides").rpush("l", 1).execute()

    with ThreadPoolExecutor() as pool:
        list(pool.map(write, cluster.nodes))
    assert Counter(hears.events()) == {"incrby n": 204, "rpush l": 204}


@pytest.mark.slow
def test_a_function_announces_its_commands_and_its_library_nothing(r, hears):
    body = "function(keys) return redis.call('sadd', keys[1], 1) end"
    r.function_load(f"#!lua name=sets\nredis.register_function('add', {body})")
    assert [r.fcall("add", 1, "s") for _ in range(2)] == [1, 0]
    assert hears.events() == ["sadd s"]


@pytest.mark.slow
def test_blocking_pops_of_a_busy_queue_are_announced_once(cluster, r, hears):
    def consume(node):
        with connect(cluster, node) as consumer:
            return [consumer.blpop("q") for _ in range(100)]

    with ThreadPoolExecutor() as pool:
        popped = pool.map(consume, ["n3", "n4"])
        n_filled = sum(r.rpush("q", i) == 1 for i in range(200))
        assert sum(map(len, popped)) == 200
    assert Counter(hears.events()) == {"rpush q": 200, "lpop q": 200, "del q": n_filled}


@pytest.mark.slow
def test_large_requests_and_long_keys_are_announced(r, hears):
    key = "k" * 16384
    r.set(key, "v" * 3_000_000)
    assert len(r.getdel(key)) == 3_000_000
    r.eval("for i = 1, 20000 do redis.call('incr', KEYS[1]) end", 1, "many")
    assert hears.events() == [f"set {key}", f"del {key}", *["incrby many"] * 20000]


@pytest.mark.slow
@pytest.mark.parametrize("form", ["command", "transaction", "python", "after a lock"])
def test_the_write_that_replaces_an_expired_value_announces_that_once(form, cluster, r, hears):
    keys = [f"{form} {i}" for i in range(8)]
    with dkv.connect(cluster) as client:
        for key in keys:
            r.set(key, 5, px=1)
            while r.exists(key):
                pass
            # The coordinator's estimate of the time can lag n1's. The expirer waits for 100 ms.
            time.sleep(0.03)
            if form == "after a lock":
                r.pipeline().incrby(key, "x").incr("other").execute(raise_on_error=False)
            if form == "transaction":
                assert r.pipeline().incr(key).incr("other").execute()[0] == 1
            else:
                assert (client.increment if form == "python" else r.incr)(key) == 1
    events = Counter(event for event in hears.events() if event != "incrby other")
    assert events == {
        f"{e} {key}": 1 for key in keys for e in ("set", "expire", "expired", "incrby")
    }


@pytest.mark.slow
def test_a_transaction_replaces_expired_values_that_fill_their_locks(r, hears):
    keys, value = ["tree", "big1", "big2", "big3"], "v" * 2**20
    r.rpush("tree", *range(5000))
    r.mset(dict.fromkeys(keys[1:], value))
    hears.events()
    for key in keys:
        r.pexpire(key, 1)
    while r.exists(*keys):
        pass
    r.eval("for _, k in ipairs(KEYS) do redis.call('append', k, ARGV[1]) end", 4, *keys, value)
    assert r.mget(keys) == [value] * 4
    expected = [f"{event} {key}" for key in keys for event in ("expire", "expired", "append")]
    assert Counter(hears.events()) == Counter(expected)


@pytest.mark.slow
def test_a_death_and_a_gap_close_only_those_who_miss_events(tmp_path):
    with dkv.Cluster(4, 3, directory=tmp_path) as cluster, connect(cluster, "n1") as r:
        r.config_set("notify-keyspace-events", "K$")
        with Subscriber(cluster) as hears, Subscriber(cluster, "news*") as bystander:
            done = []

            def write():
                while not is_over:
                    done.append(r.incr(f"k{len(done)}"))

            def let_write():
                n = len(done)
                wait_until(lambda: len(done) > n + 50 or writer.done(), "writes go on")

            is_over = False
            with ThreadPoolExecutor() as pool:
                writer = pool.submit(write)
                try:
                    let_write()
                    cluster.restart("n3")
                    let_write()
                    cluster.kill("n4")
                    let_write()
                finally:
                    is_over = True
                writer.result()
            r.sadd("its class is off", 1)
            assert hears.events(["n1"]) == [f"incrby k{i}" for i in range(len(done))]

            assert r.publish("__keyspace@0__:own", "text") == 1
            assert hears.read() == "text own"

            too_many = "for i = 1, 600 do redis.call('incr', KEYS[1]) end return 1"
            assert r.eval(too_many, 1, "k" * 16000) == 1
            with pytest.raises(redis.ConnectionError):
                hears.read()
            assert r.publish("news", "more") == 1
            assert bystander.read() == "more news"


@pytest.mark.slow
@pytest.mark.parametrize("earlier", ["", "KA"])
def test_a_crash_spares_wildcard_patterns_while_events_are_off(tmp_path, earlier):
    with dkv.Cluster(3, directory=tmp_path) as cluster, connect(cluster, "n2") as r:
        if earlier:
            with Subscriber(cluster) as hears:
                r.config_set("notify-keyspace-events", earlier)
                hears.events(["n2"])
                r.config_set("notify-keyspace-events", "")
        with Subscriber(cluster) as hears, Subscriber(cluster, "*") as bystander:
            cluster.kill("n3")
            cluster.start("n3")
            with pytest.raises(redis.ConnectionError):
                hears.read()
            assert r.publish("news", "more") == 1
            assert bystander.read() == "more news"


@pytest.mark.parametrize("page", ["events.md", "reference/notifications.md"])
def test_the_commands_of_the_manual_bring_events(page):
    (block,) = re.findall(r"(?s)```text\n(.*?)```", (support.ROOT / "docs" / page).read_text())
    with dkv.Cluster(1) as cluster, connect(cluster, "n1") as r:
        connection = r.connection_pool.get_connection()
        for line in re.sub(r"redis-cli -p \d+ |'", "", block).splitlines():
            connection.send_command(*line.split())
            connection.read_response()
        r.set("user:1", "", px=1)
        assert "user:1" in " ".join(connection.read_response())


def test_the_manual_lists_all_events():
    header = (support.ROOT / "csrc/common/model/notification.h").read_text()
    page = (support.ROOT / "docs/reference/notifications.md").read_text()
    rows = re.findall(r"^\| `[a-z$]` \|(.*)", page, re.M)
    by_class = {}
    for event, its_class in re.findall(r'X\(\w+, "(.+)", (\w+)\)', header):
        by_class.setdefault(its_class, []).append(event)
    assert [re.findall("`(.+?)`", row) for row in rows] == list(by_class.values())
