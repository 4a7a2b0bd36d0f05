"""`dkv import --follow` and `--delete` with a real Redis, as a user of a hosted one."""

import contextlib
import random
import signal
import subprocess
import sys
import threading
import time

import pytest
import real_redis
import redis
from click.testing import CliRunner
from processes import PATIENCE_S, wait_until

import dkv
from dkv import cli, errors
from dkv._transfer import (
    _batches,
    _command_counts,
    _continuity,
    _following,
    _from_redis,
    _large_keys,
    _mirror,
    _parts,
    _replication,
    _tracking,
)
from dkv._transfer._destination import Destination
from dkv._transfer._mirror import Mirror
from dkv._transfer._rows import Reading, now_ms

pytestmark = real_redis.needed

HOSTED = "ACL SETUSER hosted reset on >word ~* +@all -@admin -psync -sync -config"
DATABASES = (0, 1, 2)


class Server:
    """Clients for some databases of a Redis, or of a node."""

    def __init__(self, stack, address):
        self.url = f"redis://hosted:word@{address}"
        self.clients = [
            stack.enter_context(
                redis.from_url(f"redis://{address}/{number}", protocol=2, socket_timeout=PATIENCE_S)
            )
            for number in DATABASES
        ]

    def __call__(self, *commands, database=0):
        """Returns the last answer."""
        client = self.clients[database]
        return [client.execute_command(*command.split()) for command in commands][-1]

    def keys(self):
        return [sorted(client.keys()) for client in self.clients]

    def content(self):
        return [{key: state(one, key) for key in one.scan_iter(count=1000)} for one in self.clients]


def state(client, key):
    """The value, and whether the key expires within an hour, later, or never."""
    kind = client.type(key).decode()
    if kind == "stream":
        value = client.execute_command("XINFO STREAM", key, "FULL", "COUNT", 0, full=True)
        for group in value["groups"]:
            group["pending"] = [[*one[:2], one[3]] for one in group["pending"]]
            group["consumers"] = [(one["name"], one["pel-count"]) for one in group["consumers"]]
        value = {name: one for name, one in value.items() if not name.startswith("radix")}
    else:
        value = {
            "string": client.get,
            "hash": client.hgetall,
            "set": client.smembers,
            "list": lambda key: client.lrange(key, 0, -1),
            "zset": lambda key: client.zrange(key, 0, -1, withscores=True),
        }[kind](key)
    return value, min(client.ttl(key) // 3600, 1)


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    with real_redis.running(tmp_path_factory.mktemp("redis")) as port:
        yield port


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    with dkv.Cluster(3, directory=directory, listen={"plain_mode": "standalone"}) as cluster:
        yield cluster


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def source(port, stack):
    source = Server(stack, f"127.0.0.1:{port}")
    source("FLUSHALL", HOSTED)
    return source


@pytest.fixture
def target(cluster, stack):
    target = Server(stack, cluster.plain_address("n1"))
    target("FLUSHALL")
    return target


@pytest.fixture
def load(cluster):
    def load(url, *options):
        words = ["import", url, "--connect", cluster.address("n1"), *options]
        done = CliRunner().invoke(cli.main, words, catch_exceptions=False)
        return done.exit_code, done.output

    return load


class Program:
    """`dkv import --follow` in a process of its own."""

    def __init__(self, stack, log, cluster, url, *options):
        self.log = log
        words = ["import", url, "--follow", "--connect", cluster.address("n1"), *options]
        with log.open("w") as output:
            self.process = subprocess.Popen([sys.executable, "-m", "dkv", *words], stderr=output)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def wait_for(self, text, times=1):
        wait_until(lambda: self.log.read_text().count(text) >= times, self.log.read_text)

    def gives_up(self):
        """The program ignores a signal that follows the first one closely."""
        self.process.terminate()
        time.sleep(0.5)
        return self.process.poll() is not None

    def end(self, number=signal.SIGTERM):
        if number:
            self.process.send_signal(number)
        status = self.process.wait(PATIENCE_S)
        assert "Traceback" not in self.log.read_text() and "word@" not in self.log.read_text()
        return status, self.log.read_text()


@pytest.fixture
def start(cluster, target, stack, tmp_path):
    def start(url, *options, cluster=cluster):
        program = Program(stack, tmp_path / "stderr", cluster, url, *options)
        program.wait_for("caught up")
        return program

    return start


class User:
    """Follows in this process. Calls one step each time that the import has caught up, and asks
    for the end after the last one, unless that returns True."""

    def __init__(self, *steps):
        self.steps, self.wants_end, self.told = list(steps), False, []
        self.deadline = time.monotonic() + PATIENCE_S

    def show(self, phase, share, count):
        assert time.monotonic() < self.deadline

    def tell(self, text):
        self.told.append(text)

    def missing_commands(self, calls):
        self.missing = calls

    def caught_up(self, costs):
        goes_on = self.steps.pop(0)() is True if self.steps else False
        self.wants_end = not self.steps and not goes_on


@pytest.fixture
def follow(cluster, source, target, stack, monkeypatch):
    monkeypatch.setattr(_following, "QUIET_S", 0.1)

    def follow(user, path="", match=None, source=source):
        clients = cli.common.clients(stack, cluster.address("n1"), PATIENCE_S)
        with _from_redis.opened(source.url + path, PATIENCE_S, Reading()) as opened:
            to = Destination(clients, "all", user.tell)
            _following.follow(Mirror(opened, to, None, b"", match), user, is_empty=True)
        return opened

    return follow


def step(server, *commands, database=0, goes_on=False):
    def run():
        server(*commands, database=database)
        return goes_on

    return run


def during_the_last_step(monkeypatch, action):
    """Calls `action` after the last copy."""
    finish, sleep = _following._Follower._finish, time.sleep

    def finish_with_action(follower):
        with monkeypatch.context() as patch:
            patch.setattr(time, "sleep", lambda _: (patch.setattr(time, "sleep", sleep), action()))
            finish(follower)

    monkeypatch.setattr(_following._Follower, "_finish", finish_with_action)


# ---- hash fields that expire ----


@pytest.mark.slow
@real_redis.needs_7_4
def test_the_expiry_times_of_fields_are_followed(follow, target, stack, tmp_path, monkeypatch):
    """A field that expires during the last step is no late write, but a new expiry time is."""
    port = stack.enter_context(real_redis.running(tmp_path, server=real_redis.REDIS_7_4))
    source = Server(stack, f"127.0.0.1:{port}")
    source(HOSTED, "HSET h a 1 b 2 c 3", "HEXPIRE h 9000 FIELDS 1 a")
    changes = "HPERSIST h FIELDS 1 a", "HEXPIRE h 9000 FIELDS 1 b", "HPEXPIRE h 800 FIELDS 1 c"

    def await_expiry():
        wait_until(lambda: not source("HEXISTS h c"), "the field expires")

    with monkeypatch.context() as patch:
        during_the_last_step(patch, await_expiry)
        follow(User(step(source, *changes)), source=source)
    assert target("HTTL h FIELDS 3 a b c") == [-1, pytest.approx(9000, abs=300), -2]
    during_the_last_step(monkeypatch, step(source, "HEXPIRE h 5000 FIELDS 1 b"))
    with pytest.raises(errors.Error, match='"h"'):
        follow(User(), source=source)


# ---- --delete ----


def test_delete_removes_what_the_source_lacks_in_all_databases(source, target, load):
    source("SET stays 1")
    target("SET stays 0", "SET ended 1", "RPUSH jobs a", "XADD log * a 1")
    target("SET last 1", database=1)
    assert load(source.url) == (0, "1 key imported\n")
    before = target.keys()
    status, output = load(source.url, "--delete", "--dry-run")
    assert status == 0 and "4 keys would be deleted; nothing was written" in output
    assert '"ended" would be deleted' in output and target.keys() == before
    assert load(source.url, "--delete") == (0, "1 key imported; 4 keys deleted\n")
    assert target.content() == source.content()


def test_delete_stays_within_database_prefix_and_pattern(source, target, load):
    source("SET a:1 1", database=1)
    for database in DATABASES:
        target("MSET a:2 1 p:a:2 1 p:b:2 1 p: 1", database=database)
    options = ("--delete", "--prefix", "p:", "--match", "[a]:*", "--database", "2")
    assert load(source.url + "/1", *options) == (0, "1 key imported; 1 key deleted\n")
    others = [b"a:2", b"p:", b"p:a:2", b"p:b:2"]
    assert target.keys() == [others, others, [b"a:2", b"p:", b"p:a:1", b"p:b:2"]]
    assert load(source.url + "/1", "--delete")[0] == 0
    assert target.keys()[:2] == [others, [b"a:1"]]


def test_delete_keeps_the_keys_that_are_left_out(source, target, load):
    source(f"SET app:far 1 PX {1 << 50}", "SET secret 1", "ACL SETUSER hosted resetkeys ~app:*")
    target("MSET app:far 0 app:ended 0 secret 0 unseen 0")
    status, output = load(source.url, "--delete")
    assert status == 5 and "1 key deleted" in output
    assert target.keys()[0] == [b"app:far", b"secret", b"unseen"]


def test_delete_needs_a_complete_scan_of_a_source_with_keys(source, target, load):
    target("SET ours 1")
    status, output = load(source.url, "--delete")
    assert status == 5 and "would only empty dkv" in output
    source("SET a 1", "ACL SETUSER hosted -scan")
    assert load(source.url, "--delete")[0] == 5 and target.keys()[0] == [b"ours"]


@pytest.mark.parametrize(
    ("rights", "commands", "said"),
    [
        ("", ["FLUSHALL", "SET new 1"], "was flushed"),
        ("", ["SWAPDB 0 1"], "has swapped databases"),
        (" -info", ["FLUSHDB"], "has lost all its keys"),
    ],
    ids=str,
)
def test_delete_stops_after_a_flush(rights, commands, said, source, target, load, monkeypatch):
    source("MSET a 1 b 1", HOSTED + rights)
    surplus = Mirror.surplus
    monkeypatch.setattr(Mirror, "surplus", lambda self: (source(*commands), surplus(self))[1])
    status, output = load(source.url, "--delete")
    assert status == 5 and said in output and target.keys()[0] == [b"a", b"b"]


def test_delete_stops_after_a_flush_that_info_does_not_count(source, target, load, monkeypatch):
    source("MSET a 1 b 1")
    surplus = Mirror.surplus
    monkeypatch.setattr("dkv._transfer._continuity.read_calls", lambda server: {})
    monkeypatch.setattr(Mirror, "surplus", lambda self: (source("FLUSHALL"), surplus(self))[1])
    status, output = load(source.url, "--delete")
    assert status == 5 and "has lost all its keys" in output and target.keys()[0] == [b"a", b"b"]


def test_a_node_of_a_redis_cluster_is_refused(target, load, stack, tmp_path):
    options = ("--cluster-enabled", "yes", "--cluster-port")
    with real_redis.free_ports(1) as (bus,):
        port = stack.enter_context(real_redis.running(tmp_path, *options, str(bus)))
    shard = Server(stack, f"127.0.0.1:{port}")
    target("SET ours 1")
    for rights, option in (("", "--delete"), ("", "--follow"), (" -info", "--delete")):
        shard(HOSTED + rights)
        status, output = load(shard.url, option)
        assert status == 5 and "one node of a Redis Cluster" in output
    assert target.keys()[0] == [b"ours"]


# ---- --follow ----


def test_follow_refuses_before_it_copies(source, target, load):
    source("SET a 1")
    for options in (["--dry-run"], ["--missing"], ["--ttl", "5"]):
        status, output = load(source.url, "--follow", *options)
        assert status == 2 and f"excludes {options[0]}" in output
    assert load("-", "--follow")[0] == load("-", "--delete")[0] == 2
    for right, said in (("client|tracking", "needs the client tracking"), ("info", "refuses INFO")):
        source(f"{HOSTED} -{right}")
        status, output = load(source.url, "--follow")
        assert status == 5 and said in output
    source(HOSTED)
    target("SET ours 1", database=2)
    status, output = load(source.url, "--follow")
    assert status == 5 and 'empty target, but dkv has keys such as "ours" in database 2' in output
    assert target.keys() == [[], [], [b"ours"]]


def test_changes_of_all_kinds_arrive(source, target, start):
    source("MSET ended 1 renamed 2 moved 3 longer 4 expires 5 retyped 6", "SET lasts 7 EX 100")
    source("RPUSH jobs a", "HSET hash a 1", "XADD log 1-1 a 1", "XGROUP CREATE log g 0")
    target("SET surplus 1", database=1)
    program = start(source.url, "--delete")
    assert target.content() == source.content()
    source("DEL ended retyped", "RENAME renamed new", "MOVE moved 2", "EXPIRE longer 9000")
    source("PEXPIRE expires 30", "PERSIST lasts", "LPOP jobs", "SADD retyped a", "SET hash text")
    source("ZADD new 1 a", database=1)
    source("XREADGROUP GROUP g c STREAMS log >")
    wait_until(lambda: not source("EXISTS expires"), "the key expires")
    wait_until(lambda: target.keys() == source.keys(), "the keys arrive")
    wait_until(lambda: target.content() == source.content(), "the values arrive")
    source("DEL moved", "SET last 1", database=2)
    status, output = program.end(signal.SIGINT)
    assert status == 0 and "dkv equals Redis" in output
    assert target.content() == source.content()


@pytest.mark.slow
def test_a_cache_is_not_called_equal(source, start):
    source("SET key 1")
    with dkv.Cluster(1) as own, own.client(timeout=PATIENCE_S) as client:
        client.set_cache(1, "1MiB")
        status, output = start(source.url, cluster=own).end()
        assert status == 0 and "the keys that dkv has evicted from database 1;" in output
        status, output = start(f"{source.url}/0", "--delete", cluster=own).end()
        assert status == 0 and "dkv equals Redis" in output and "except" not in output


@pytest.mark.slow
@pytest.mark.parametrize("pending", [3, 1100])
def test_groups_of_streams_are_right_at_the_end(pending, source, target, follow):
    """Redis does not report these commands."""
    last = f"{pending}-1"
    changes = {
        "read": "XREADGROUP GROUP g c STREAMS read >",
        "acked": f"XACK acked g {last}",
        "claimed": f"XCLAIM claimed g d 0 {last}",
        "again": f"XREADGROUP GROUP g c STREAMS again {pending - 1}-1",
        "moved": "XGROUP SETID moved g 0",
        "id": "XSETID id 9999-0",
    }
    for key in changes if pending < 10 else ("claimed", "again"):
        source(*(f"XADD {key} {i + 1}-1 a 1" for i in range(pending + 1)))
        source(f"XGROUP CREATE {key} g 0", f"XGROUP CREATECONSUMER {key} g d")
        source(f"XREADGROUP GROUP g c COUNT {pending} STREAMS {key} >")
    commands = [changes[key.decode()] for key in source.keys()[0]]
    source("XADD plain * a 1")
    follow(User(step(source, *commands, "XGROUP CREATE plain g 0")))
    assert target.content() == source.content()


@pytest.mark.parametrize(
    ("path", "commands"),
    [
        ("", ["RPUSH jobs a", "LPOP jobs"]),
        ("/0", ["INCR a"]),
        ("/0", ["DEL a"]),
        ("/0", ["EXPIRE a 100"]),
        ("/0", ["XGROUP CREATE log g 0"]),
    ],
    ids=str,
)
def test_the_end_fails_if_the_source_is_written(path, commands, source, follow, monkeypatch):
    source("SET a 1", "XADD log * a 1")
    during_the_last_step(monkeypatch, step(source, *commands))
    with pytest.raises(errors.PreconditionError, match="is still being written"):
        follow(User(), path)


def test_expiry_is_no_write(source, target, follow, monkeypatch):
    source("SET a 1", "SET b 1")
    during_the_last_step(monkeypatch, lambda: wait_until(lambda: not source("EXISTS b"), "expiry"))
    follow(User(step(source, "PEXPIRE b 500")))
    wait_until(lambda: target.keys() == source.keys(), "the key expires in dkv")


def test_keys_that_are_not_imported_may_be_written(source, target, follow, monkeypatch):
    source("MSET a:1 1 b 1", "HSET a:2 a 1")

    def write():
        source("MSET a:1 2 a:2 2 a:3 2", database=1)
        source("INCR b")

    during_the_last_step(monkeypatch, write)
    follow(User(write), "/0", "a:*")
    assert target.keys() == [[b"a:1", b"a:2"], [], []] and target("GET a:1") == b"1"


def test_keys_are_left_out_only_while_dkv_cannot_take_them(source, target, follow):
    far = 1 << 50
    source(f"SET cured 1 PX {far}", f"SET deleted 1 PX {far}", "SET spoilt 1")
    opened = follow(User(step(source, "PERSIST cured", "DEL deleted", f"SET spoilt 2 PX {far}")))
    assert list(opened.left_out.lines()) == ['1 with an expiry after the year 10889: "spoilt"']
    assert target.content()[0] == {b"cured": (b"1", -1), b"spoilt": (b"1", -1)}


def test_it_fetches_few_values_at_once_to_look_for_keys(source, target, follow, monkeypatch):
    sizes, get_many = [], dkv.Client.get_many

    def counting(client, keys, **options):
        sizes.append(len(keys))
        return get_many(client, keys, **options)

    monkeypatch.setattr(dkv.Client, "get_many", counting)
    monkeypatch.setattr(_mirror, "LOOKS", 2)
    source("MSET a 1 b 1 c 1 d 1 e 1 f 1")
    follow(User(step(source, "DEL a b c d e")))
    assert max(sizes) == 2 and target.keys()[0] == [b"f"]


@pytest.mark.slow
@pytest.mark.parametrize(("add", "scan"), [("HSET", "HSCAN"), ("SADD", "SSCAN")])
def test_large_keys_travel_in_the_order_of_the_tree(add, scan, source, target, load, monkeypatch):
    """In another order, the nodes write most pages many times."""
    monkeypatch.setattr(_parts, "SORT_BYTES", 20_000)
    source.clients[0].execute_command(add, "large", *(b"%0300d" % i for i in range(4000)))
    assert load(source.url)[0] == 0 and target.content() == source.content()
    with _from_redis.opened(source.url, PATIENCE_S, Reading()) as opened:
        (record,) = opened.records()
    client = target.clients[0]
    stored = client.hscan_iter if scan == "HSCAN" else client.sscan_iter
    listed = iter(stored("large", count=1))
    assert record.parts.count > 1
    for part in record.parts:
        items = _parts.items_in(record.type, part)
        assert set(items) == {next(listed) for _ in items}


CUT = "CLIENT KILL USER hosted"


@pytest.mark.slow
def test_a_lost_connection_compares_everything_again(source, target, follow):
    source("MSET a 1 b 1")
    user = User(step(source, CUT, "DEL a", "INCR b", "SET c 1", goes_on=True))
    follow(user)
    assert "compared again" in user.told[0] and target.content() == source.content()


def test_too_many_changed_keys_compare_everything_again(source, target, follow, monkeypatch):
    monkeypatch.setattr(_tracking, "BYTES_MAX", 500)
    source("MSET a 1 b 1")
    user = User(step(source, "DEL a 0", "MSET 1 1 2 2 3 3 4 4 5 5 6 6"))
    follow(user)
    assert "too many" in user.told[0] and target.content() == source.content()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "said"),
    [
        (["FLUSHDB"], "was flushed"),
        (["CONFIG RESETSTAT", "FLUSHALL", "CONFIG RESETSTAT"], "was flushed"),
        (["SWAPDB 0 1"], "has swapped databases"),
        ([CUT, "FLUSHALL ASYNC"], "was flushed"),
        ([CUT, "FLUSHALL", "CONFIG RESETSTAT"], "may have been flushed"),
    ],
    ids=str,
)
def test_a_flush_stops_it_and_dkv_keeps_its_keys(commands, said, source, target, follow):
    source("MSET a 1 b 1")
    before = source.content()
    with pytest.raises(errors.PreconditionError, match=said):
        follow(User(step(source, "INCR a", *commands, "SET b 0", goes_on=True)))
    assert target.content() == before


@pytest.mark.slow
def test_a_restart_stops_it_and_dkv_keeps_its_keys(target, start, stack, tmp_path):
    with real_redis.running(tmp_path) as port:
        Server(stack, f"127.0.0.1:{port}")("SET a 1")
        program = start(f"redis://127.0.0.1:{port}")
    with real_redis.running(tmp_path, "--port", str(port)):
        status, output = program.end(None)
    assert status == 3 and "has restarted" in output and target.keys()[0] == [b"a"]


def test_a_large_key_that_keeps_changing_waits_for_the_end(source, target, follow, monkeypatch):
    monkeypatch.setattr(_large_keys, "LONG_S", 0)
    monkeypatch.setattr(_large_keys, "REST", 1e6)
    source.clients[0].rpush("large", *range(3000))
    user = User(lambda: True)

    def show(phase, share, count):
        if phase == "following":
            assert target("LLEN large") == 3000
            user.wants_end = int(target("GET small") or 0) >= 3
            source("RPUSH large a", "INCR small")

    user.show = show
    follow(user)
    assert target.content() == source.content()


@contextlib.contextmanager
def writing(source, seed):
    """Random writes to few keys in all databases. Commands for another type fail."""
    forms = (
        "SET K N", "SET K N PX 20", "SET K N EX 9000", "DEL K", "DEL K", "RENAME K L", "MOVE K 1",
        "HSET K N N", "RPUSH K N", "LPOP K", "SADD K N", "ZADD K N N", "PERSIST K", "EXPIRE K 900",
        "XADD K * a N", "XGROUP CREATE K g 0", "XREADGROUP GROUP g N COUNT 1 STREAMS K >",
    )  # fmt: skip
    chance, done = random.Random(seed), threading.Event()

    def write():
        while not done.wait(0.001):
            words = {name: str(chance.randrange(60)) for name in "KLN"}
            command = " ".join(words.get(word, word) for word in chance.choice(forms).split())
            with contextlib.suppress(redis.ResponseError):
                source(command, database=chance.choice(DATABASES))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@pytest.mark.long
def test_random_writes_with_a_lost_connection_and_a_dead_node(
    cluster, source, target, start, stack
):
    source.clients[0].mset({f"key {i}": i for i in range(1500)})
    with writing(source, 1):
        program = start(source.url, "--write", "all")
        source(CUT)
        program.wait_for("caught up", 2)
        cluster.kill("n3")
        try:
            program.wait_for("waiting for the cluster")
        finally:
            cluster.start("n3")
    assert program.end()[0] == 0 and target.content() == source.content()
    with writing(source, 2):
        status, output = start(source.url, "--delete").end()
    assert status == 5 and "still being written" in output


@pytest.mark.long
def test_it_finishes_while_a_node_is_down(cluster, source, target, start):
    source.clients[0].mset({f"key {i}": i for i in range(100)})
    program = start(source.url)
    program.wait_for("caught up")
    cluster.kill("n3")
    try:
        with writing(source, 3):
            program.wait_for("writing to a majority")
            source(CUT)
            program.wait_for("caught up", 2)
        assert program.end()[0] == 0 and target.content() == source.content()
    finally:
        cluster.start("n3")
        cluster.wait_ready()


@pytest.mark.long
def test_an_early_signal_completes_the_copy_and_a_second_gives_up(
    cluster, source, target, stack, tmp_path
):
    source.clients[0].mset({f"key {i}": i for i in range(20_000)})
    for gives_up in (False, True):
        target("FLUSHALL")
        program = Program(stack, tmp_path / "stderr", cluster, source.url)
        wait_until(lambda: target("DBSIZE"), "the copy begins")
        program.process.send_signal(signal.SIGTERM)
        program.wait_for("the copy is not complete")
        if gives_up:
            source("CLIENT PAUSE 3000")
            wait_until(program.gives_up, "it gives up")
        status, output = program.end(None)
        assert (status, "given up" in output) == ((130, True) if gives_up else (0, False))
        assert gives_up or target.keys() == source.keys()


@pytest.mark.long
def test_a_majority_is_enough_with_write_quorum(cluster, source, target, start):
    source("MSET a 1 b 1", "RPUSH jobs a")
    program = start(source.url, "--write", "quorum")
    cluster.kill("n3")
    try:
        source("DEL a", "INCR b", "RPUSH jobs b", "XADD log * a 1")
        assert program.end()[0] == 0 and target.content() == source.content()
    finally:
        cluster.start("n3")
        cluster.wait_ready()


@pytest.mark.long
def test_a_full_cluster_stops_it(source, start, tmp_path):
    with dkv.Cluster(1, directory=tmp_path / "nodes", limits={"index_memory": 1 << 20}) as small:
        program = start(source.url, cluster=small)
        source.clients[0].mset({f"key {i}": "" for i in range(60_000)})
        status, output = program.end(None)
    assert status == 5 and "index" in output, output


def test_a_dead_node_fails_the_end(cluster, source, follow, monkeypatch):
    monkeypatch.setattr(_batches, "PAUSE_S", 0)
    try:
        with pytest.raises((errors.UnavailableError, errors.TimeoutError)):
            follow(User(lambda: (cluster.kill("n3"), source("SET a 1"))))
    finally:
        cluster.start("n3")
        cluster.wait_ready()


# ---- what the switch would lose ----


def test_the_import_knows_the_commands_of_the_nodes(target):
    client = target.clients[0]
    client.set_response_callback("COMMAND", lambda answer, **_: answer)
    assert {name.decode() for name in target("COMMAND LIST")} == _command_counts.SUPPORTED


@pytest.mark.slow
def test_missing_commands_and_other_databases_are_named_early_and_once(source, start):
    source("CONFIG RESETSTAT", "SET a 1", "LOLWUT", "LOLWUT", "CLIENT UNPAUSE", "COPY a a DB 1")
    program = start(source.url + "/0")
    early = program.log.read_text()
    assert "lacks: CLIENT UNPAUSE (1 call), CONFIG RESETSTAT (1 call), LOLWUT (2 calls);" in early
    assert "have keys, too: 1" in early
    source("LOLWUT", "LASTSAVE")
    program.wait_for("lacks: LASTSAVE (1 call);")
    status, output = program.end()
    assert status == 0 and output.count("LOLWUT") == output.count("have keys, too") == 1


def test_an_unknown_command_may_have_changed_a_stream(source, target, follow, monkeypatch):
    """XACK plays a command of a later Redis that tracking is silent about, such as XACKDEL."""

    def read_calls(server):
        calls = _command_counts.read_calls(server)
        return {name.replace("xack", "future.ack"): count for name, count in calls.items()}

    monkeypatch.setattr(_continuity, "read_calls", read_calls)
    source("XADD log 1-1 a 1", "XGROUP CREATE log g 0", "XREADGROUP GROUP g c STREAMS log >")
    user = User(step(source, "XACK log g 1-1"))
    follow(user)
    assert target.content() == source.content() and "future.ack" in user.missing


def test_functions_that_cannot_be_listed_fail_it(source, target, load, stack):
    source("SET a 1", f"{HOSTED} -function")
    source.clients[0].function_load("#!lua name=a\nredis.register_function('f', function() end)")
    stack.callback(source, "FUNCTION FLUSH")
    status, output = load(source.url, "--follow")
    assert status == 5 and "has functions, which dkv would lack" in output and not target("DBSIZE")


@pytest.mark.parametrize("ttl", [1800, 7200])
def test_a_clock_that_is_behind_fails_it(ttl, source, follow, monkeypatch):
    for module in (_following, _from_redis, _mirror):
        monkeypatch.setattr(module, "now_ms", lambda: now_ms() - 3_600_000)
    source(f"SET session 1 EX {ttl}")
    with pytest.raises(errors.PreconditionError, match="too early in dkv"):
        follow(User())


def test_it_writes_to_a_majority_at_least(source, target, load, monkeypatch):
    levels = []
    monkeypatch.setattr(
        _following, "follow", lambda mirror, *_, **__: levels.append(mirror.to.level)
    )
    assert load(source.url, "--follow", "--write", "one")[0] == 0 and levels == ["quorum"]


# ---- replicas ----

HIDE_PRIMARY = "ACL SETUSER hosted off"
LOSE_PRIMARY = ("CONFIG SET masterauth wrong masteruser nobody", "CLIENT KILL TYPE master")


@pytest.fixture
def replica_of(stack, tmp_path_factory):
    def replica_of(primary, address=None):
        primary("CONFIG SET repl-diskless-sync no")
        options = ("--replicaof", *(address or primary.url.partition("@")[2]).split(":"))
        port = stack.enter_context(real_redis.running(tmp_path_factory.mktemp("replica"), *options))
        replica = Server(stack, f"127.0.0.1:{port}")
        wait_until(lambda: replica("INFO")["master_link_status"] == "up", "it has synchronised")
        replica(HOSTED)
        return replica

    return replica_of


@pytest.mark.parametrize(
    ("commands", "said"),
    [(LOSE_PRIMARY, "has lost its primary"), (["CLIENT PAUSE 600000 WRITE"], "trails its primary")],
    ids=["cut off", "stalled"],
)
def test_a_replica_that_lacks_writes_fails_the_end(
    commands, said, source, replica_of, follow, monkeypatch
):
    monkeypatch.setattr(_following, "REPLICA_S", 0)
    replica = replica_of(source)
    with pytest.raises(errors.PreconditionError, match=said):
        follow(User(lambda: (replica(*commands), source("RPUSH jobs a"))), source=replica)


@pytest.mark.slow
def test_the_end_waits_for_a_replica_that_trails(source, target, replica_of, follow):
    replica = replica_of(source)
    user = User(lambda: (replica("CLIENT PAUSE 1000 WRITE"), source("RPUSH jobs a", "LOLWUT")))
    follow(user, source=replica)
    assert target.content() == source.content()
    assert "lolwut" in user.missing and "psync" not in user.missing


@pytest.mark.slow
def test_a_chain_of_replicas_catches_up_with_its_head(
    source, target, replica_of, follow, monkeypatch
):
    monkeypatch.setattr(_following, "PRIMARY_S", 0)
    middle = replica_of(source)
    last = replica_of(middle)
    middle("CLIENT PAUSE 600000 WRITE")
    source("RPUSH jobs a")
    lengths = []
    user = User(lambda: lengths.append(target("LLEN jobs")))
    user.tell = lambda text: (user.told.append(text), middle("CLIENT UNPAUSE"))
    follow(user, source=last)
    assert "trails its primary" in user.told[0] and lengths == [1]


@pytest.mark.slow
def test_a_primary_that_is_still_written_fails_the_end(source, replica_of, follow, monkeypatch):
    replica = replica_of(source)
    during_the_last_step(monkeypatch, step(source, "RPUSH jobs a", "LPOP jobs"))
    with pytest.raises(errors.PreconditionError, match="is still being written"):
        follow(User(), source=replica)


@pytest.mark.slow
@pytest.mark.parametrize("from_start", [True, False])
def test_a_primary_that_cannot_be_asked_is_known_by_its_heartbeat(
    from_start, source, target, replica_of, follow, stack
):
    replica = replica_of(source)
    stack.callback(source, "CONFIG SET repl-ping-replica-period 10")
    source("CONFIG SET repl-ping-replica-period 1", *[HIDE_PRIMARY] * from_start)
    user = User(lambda: (replica("CLIENT PAUSE 500 WRITE"), source(HIDE_PRIMARY, "RPUSH jobs a")))
    follow(user, source=replica)
    assert target("LLEN jobs") == 1 and from_start == ("next heartbeat" in str(user.told))


@pytest.mark.slow
@pytest.mark.parametrize("commands", [LOSE_PRIMARY, ["CLIENT PAUSE 600000 WRITE"]])
def test_without_a_heartbeat_the_end_fails(commands, source, replica_of, follow, monkeypatch):
    monkeypatch.setattr(_following, "REPLICA_S", 0)
    monkeypatch.setattr(_replication, "HEARTBEAT_S", 0.2)
    replica = replica_of(source)
    source(HIDE_PRIMARY)
    with pytest.raises(errors.PreconditionError, match="may lack confirmed writes"):
        follow(User(lambda: (replica(*commands), source("RPUSH jobs a"))), source=replica)


@pytest.mark.slow
def test_a_primary_that_nobody_reaches_fails_the_start(source, target, replica_of, load):
    replica = replica_of(source)
    source(HIDE_PRIMARY)
    replica(*LOSE_PRIMARY)
    status, output = load(replica.url, "--follow", "--delete")
    assert status == 5 and "could not verify that it has all writes" in output


def test_a_loopback_primary_is_on_the_machine_of_its_replica():
    assert _replication._upstream_host("db2", "127.0.0.1") == "db2"
    assert _replication._upstream_host("db2", "db1") == "db1"
    assert _replication._upstream_host("localhost", "127.0.0.2") == "127.0.0.2"
