"""Upgrades from earlier releases, with real processes of both builds."""

import concurrent.futures
import contextlib
import fcntl
import functools
import hashlib
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import types
from pathlib import Path

import isolation
import pytest
import redis
import stored_machines
import stored_requests
import stored_settings
from click.testing import CliRunner
from processes import PATIENCE_S, free_ports, wait_for_success, wait_until
from racing import race
from rolling import JSON_LOG, NODES, configure

import dkv
import support
from dkv import cli, node_program, upgrade

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("upgrade")]

# The commit and the feature level of each release whose nodes can talk to later ones.
RELEASES = {
    "0.1.0": ("c8ab2c3", 1),
    "0.2.0": ("97e031d", 2),
    "0.3.0": ("906b2a3", 3),
    "0.4.0": ("303f35c", 4),
    "0.5.0": ("e9d06e5", 5),
    "0.6.0": ("06c6edd", 6),
}
LEVEL = 7


def as_parameters(versions):
    """Upgrades from all releases but the latest are tested only before a release."""
    *earlier, _ = RELEASES
    return [
        pytest.param(one, marks=[pytest.mark.release] if one in earlier else []) for one in versions
    ]


def from_releases(*versions):
    return pytest.mark.parametrize("version", as_parameters(versions))


from_0_1_0 = from_releases("0.1.0")
from_0_2_0 = from_releases("0.2.0")
since_0_2_0 = from_releases(*list(RELEASES)[1:])
since_0_3_0 = from_releases(*list(RELEASES)[2:])
since_0_4_0 = from_releases(*list(RELEASES)[3:])
since_0_5_0 = from_releases(*list(RELEASES)[4:])
since_0_6_0 = from_releases(*list(RELEASES)[5:])


@functools.cache
def tree_of(version):
    """A built copy of a release. Several processes may ask for it at once."""
    (support.ROOT / "build").mkdir(exist_ok=True)
    with (support.ROOT / "build/releases.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return build_release(version)


def build_release(version):
    commit = RELEASES[version][0]
    tree = support.ROOT / "build" / "releases" / commit
    if not (tree / "setup.py").exists():
        git = ["git", "-C", support.ROOT]
        if subprocess.check_output([*git, "rev-parse", "--is-shallow-repository"]) == b"true\n":
            pytest.skip(f"this clone lacks release {version}: git fetch --unshallow")
        tree.mkdir(parents=True, exist_ok=True)
        files = subprocess.check_output([*git, "archive", commit])
        subprocess.run(["tar", "-x", "-C", tree], input=files, check=True)
    command = [sys.executable, "setup.py", "-q", "build_ext", "--inplace"]
    quickly = os.environ | {"OPT": "-O1"}
    built = subprocess.run(command, cwd=tree, env=quickly, capture_output=True, text=True)
    assert built.returncode == 0, built.stderr
    return tree


@pytest.fixture(params=as_parameters(RELEASES))
def version(request):
    return request.param


@pytest.fixture
def old_tree(version):
    return tree_of(version)


@pytest.fixture
def old_level(version):
    return RELEASES[version][1]


@pytest.mark.parametrize("options", [[], ["--secured"]], ids=["open", "secured"])
def test_a_cluster_is_upgraded_and_rolled_back_under_load(old_tree, options):
    command = [sys.executable, Path(__file__).with_name("rolling.py"), old_tree, support.ROOT]
    done = subprocess.run([*command, *options], capture_output=True, text=True)
    assert done.returncode == 0 and done.stdout.endswith("failures: 0\n"), done.stdout + done.stderr


class Machines:
    """Three nodes, each of which runs the old or the new program."""

    def __init__(self, home, old_program, stack):
        self.home, self.stack, self.nodes = home, stack, {}
        self.programs = {"old": old_program, "new": node_program.path()}
        self.addresses = configure(home, {}, stack)
        self.start("old", *NODES)
        self.client = stack.enter_context(
            dkv.connect(list(self.addresses.values()), timeout=PATIENCE_S)
        )
        self.write()

    def start(self, build, *nodes):
        for node in nodes:
            if node in self.nodes:
                self.nodes[node].stop()
            process = isolation.Node(
                self.programs[build], self.home / f"{node}.yaml", self.addresses[node], *JSON_LOG
            )
            self.nodes[node] = self.stack.enter_context(process)
            process.wait()

    def write(self):
        """Returns when all nodes have links to each other, and are in sync."""
        keys = [f"key {i}" for i in range(50)]
        wait_for_success(lambda: self.client.put_many(dict.fromkeys(keys, "value")))
        wait_for_success(lambda: [self.client.get(key, read="all") for key in keys])
        isolation.wait_until_met(self.client)

    def dkv(self, *arguments, status=0):
        done = CliRunner().invoke(
            cli.main, [*arguments, "--connect", ",".join(self.addresses.values())]
        )
        assert done.exit_code == status, done.output
        return " ".join(done.output.split())

    def redis(self, node):
        plain = re.search(r"Redis protocol: ([^)]+)", self.events(node, "listening")[-1])[1]
        client = redis.Redis.from_url(
            f"redis://{plain}", decode_responses=True, socket_timeout=PATIENCE_S
        )
        return self.stack.enter_context(client)

    def await_level(self, level):
        def levels():
            return {one and one.get("feature_level", 1) for one in self.client.status().values()}

        wait_until(lambda: levels() == {level}, f"feature level {level}")

    def contents(self, node):
        files = (path for path in (self.home / node).rglob("*") if path.is_file())
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}

    def refuses_old(self, node):
        """Whether the old program refuses the directory. It must not change a byte then."""
        self.nodes[node].stop()
        before = self.contents(node)
        try:
            self.start("old", node)
        except isolation.BrokenError:
            assert self.nodes[node].process.wait(PATIENCE_S) == 3
            assert self.contents(node) == before
            return True
        return False

    def events(self, node, name):
        lines = (self.home / f"{node}.log").read_text().split("\n")[:-1]
        found = (json.loads(line) for line in lines if line.startswith("{"))
        return [one["message"] for one in found if one["event"] == name]


@pytest.fixture
def machines(old_tree, old_level, tmp_path):
    with contextlib.ExitStack() as stack:
        machines = Machines(tmp_path, old_tree / "dkv/bin/dkv-node", stack)
        machines.await_level(old_level)
        yield machines


@since_0_4_0
def test_the_doctor_follows_an_upgrade(machines):
    def wait_for(text):
        def printed():
            return repr(machines.client.doctor(skip=["copies", "disk"]))

        wait_until(lambda: text in printed(), printed)

    wait_for("No problems found")
    machines.start("new", NODES[0])
    wait_for("the versions differ")
    machines.start("new", *NODES[1:])
    wait_for("`dkv upgrade finish`")
    machines.write()
    machines.dkv("upgrade", "finish")
    wait_for("No problems found")


@since_0_4_0
@pytest.mark.parametrize("users", [None, {"web": {"read": [""]}}], ids=["no users", "users"])
def test_the_doctor_sees_the_certificates_and_users_of_old_nodes(
    old_tree, old_level, monkeypatch, users
):
    monkeypatch.setenv("DKV_NODE", str(old_tree / "dkv/bin/dkv-node"))
    with (
        dkv.Cluster(1, tls=True, users=users) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        dkv.tls.issue(Path(client._files[2]).parent, {"n1": []}, [], valid_days=3)
        expected = ["certificates", *["backups"] * (old_level >= 5), *["access"] * (not users)]
        wait_until(
            lambda: [one.check for one in client.doctor(skip=["copies", "disk"])] == expected,
            lambda: repr(client.doctor()),
        )


@since_0_4_0
def test_scripts_and_functions_run_once_at_each_stage_of_an_upgrade(machines):
    """Their source is long enough to be forwarded by hash, which a restarted node lacks."""
    body = f"for _, key in ipairs(KEYS) do redis.call('INCR', key) end --{'-' * 200}\n"
    library = f"#!lua name=counts\nredis.register_function('add', function(KEYS) {body} end)"
    keys = [f"count {i}" for i in range(10)]

    def check():
        machines.write()
        for client in map(machines.redis, NODES):
            assert client.function_load(library, replace=True) == "counts"
            for key in keys:
                client.eval(body, 1, key)
                client.fcall("add", 2, key, "total")
            assert sorted(client.eval("return redis.call('KEYS', 'count *')", 0)) == keys
        assert [client.getdel(key) for key in keys] == ["6"] * len(keys)
        for client in map(machines.redis, NODES):
            name = client.script_load(body + " " * 25_000)
            for key, calls in zip(keys, [100] + [5] * 9, strict=True):  # these may share the source
                multi = client.pipeline()
                for _ in range(calls):
                    multi.evalsha(name, 2, key, f"other {key}")
                assert multi.getdel(key).execute() == [None] * calls + [str(calls)]

    machines.start("new", "n1", "n2")
    check()
    machines.start("new", "n3")
    machines.write()
    machines.dkv("upgrade", "finish")
    machines.await_level(LEVEL)
    check()
    machines.start("new", "n3")
    check()


@since_0_2_0
def test_an_old_node_understands_all_replies_while_a_replica_is_away(machines):
    """It would close its link at an unknown field, and so make these outcomes unknown."""
    machines.start("new", "n1")
    machines.write()
    machines.nodes["n3"].stop()
    old = machines.redis("n2")
    touches_another_key = "return redis.call('INCR', ARGV[1])"  # its first reply is an error
    for number in range(20):
        assert old.incr(f"counter {number}") == 1
        assert old.eval(touches_another_key, 1, f"counter {number}", "total") == number + 1


@since_0_5_0
def test_a_new_node_traces_its_puts_through_old_replicas(machines):
    client = machines.client

    def coordinator():
        before = client.status()
        client.put("probe", "value")
        return max(NODES, key=lambda node: client.status()[node].puts - before[node].puts)

    new = coordinator()  # of every put at `all`; the machine's boot id chooses it
    old = next(node for node in NODES if node != new)
    machines.start("new", new)
    machines.write()
    wait_until(lambda: coordinator() == new, "the client has returned to the restarted node")
    rival = types.SimpleNamespace(increment=machines.redis(old).incr, get=client.get)
    for key in (key for key in map(str, range(30_000)) if client.ring.owner(key) == new):
        (result,) = race(rival, [key], lambda key: client.put(key, 100), 100)
        assert len(result.replicas) == 3
        if client.status()[new]["doubts_applied"] >= 2:
            return
    pytest.fail("no put had to be traced")


@from_0_2_0
def test_a_write_that_an_old_node_does_not_know_is_refused(machines):
    with pytest.raises(dkv.PreconditionError, match="too old for this command"):
        machines.client.stream("events").append({"kind": "new"})


@from_0_2_0
def test_a_full_collection_names_the_upgrade_and_loses_no_job(machines):
    """After WATCH, Celery moves a job back into its queue."""
    machines.start("new", *NODES)
    machines.write()
    client = machines.redis("n1")
    assert client.rpush("full", bytes(2**20 - 100)) and client.hset("unacked", "job", "")
    with pytest.raises(redis.ResponseError, match=r"1,048,576 bytes.*dkv upgrade finish"):
        client.rpush("full", bytes(200))
    with client.pipeline() as pipe:
        pipe.watch("unacked")
        pipe.multi()
        with pytest.raises(redis.ResponseError, match=r"1,048,576 bytes.*dkv upgrade finish"):
            pipe.hdel("unacked", "job").rpush("full", bytes(200)).execute()
    assert client.hlen("unacked") == client.llen("full") == 1


@from_0_1_0
def test_without_watches_locks_poll(machines):
    client = machines.client
    for refusal in ("too old for .*watches", "needs feature level 2"):
        with pytest.raises(dkv.PreconditionError, match=refusal) as caught:
            next(client.watch("key"))
        assert caught.value.reason == "FEATURE_LEVEL"
        assert client.lock(refusal, ttl=0.3).acquire()
        assert client.lock(refusal, ttl=1, timeout=PATIENCE_S).acquire()
        machines.start("new", *NODES)
        machines.write()


def test_status_leads_through_an_upgrade(machines, version, old_level):
    assert f"version {version}, feature level {old_level}" in machines.dkv("status")
    if old_level == 1:
        assert "earlier version of dkv: n1, n2, n3" in machines.dkv("upgrade", "finish", status=5)
    machines.start("new", "n1", "n2")
    machines.write()
    said = machines.dkv("status")
    assert (
        f"version {dkv.__version__}: n1, n2; version {version}: n3; feature level {old_level}"
        in said
    )
    assert "Upgrade n3, and then run `dkv upgrade finish`." in said
    assert "earlier version of dkv: n3" in machines.dkv("upgrade", "finish", status=5)
    with pytest.raises(dkv.PreconditionError, match="n3 runs an earlier version"):
        machines.client._native.upgrade("n1", False, 20_000)  # the node checks it too
    assert "nothing to cancel" in machines.dkv("upgrade", "cancel")
    machines.start("new", "n3")
    machines.write()
    assert "`dkv upgrade finish` turns the new formats on." in machines.dkv("status")
    for _ in range(2):
        assert machines.dkv("upgrade", "finish").endswith(f"cluster has feature level {LEVEL}")
    assert machines.dkv("status").endswith(f"version {dkv.__version__}, feature level {LEVEL}")
    assert "never falls" in machines.dkv("upgrade", "cancel", status=5)


@from_0_1_0
def test_collections_need_the_finished_upgrade_and_backups_go_back_without_them(machines, old_tree):
    def run(tree, name, file, *options):
        command = [sys.executable, "-m", "dkv", name, machines.home / file, *options]
        command += ["--connect", machines.addresses["n1"]]
        return subprocess.run(command, cwd=tree, capture_output=True, text=True)

    def export():
        for file, *form in (("compact",), ("readable", "--json")):
            assert run(support.ROOT, "export", file, "--no-extent", *form).returncode == 0
            yield file

    user = machines.client.hash("user")
    for build in ("old", "new"):
        machines.start(build, *NODES)
        machines.write()
        with pytest.raises(dkv.PreconditionError, match="dkv upgrade finish") as caught:
            user["name"] = "Ada"
        assert caught.value.outcome == "not applied"
        for words in (("put", "key", "value"), ("get", "key"), ("ls",)):
            assert "dkv upgrade finish" in machines.dkv(*words, "--database", "1", status=5)
        assert len(dict(machines.client.scan())) == 50 and machines.dkv("get", "key 1") == "value"
        warning, count = run(support.ROOT, "export", build).stderr.splitlines()
        assert "is no snapshot" in warning and "dkv upgrade finish" in warning
        assert count == "50 keys exported"
        assert run(support.ROOT, "export", build, "--snapshot").returncode == 5
    upgrade.finish(machines.client)
    for file in export():
        assert run(old_tree, "import", file).stderr == "50 keys imported\n"
    user["name"] = "Ada"
    for file in export():
        assert run(old_tree, "import", file).returncode == 2


@from_releases("0.4.0")
def test_long_strings_and_consumers_suit_old_nodes_and_clients(machines, old_tree):
    def run(tree, *words):
        command = [sys.executable, "-m", "dkv", *words, "--connect", machines.addresses["n1"]]
        done = subprocess.run(command, cwd=tree, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr

    value = "".join(f"{i:01000}" for i in range(2500))
    machines.start("new", "n1")
    machines.write()
    machines.redis("n1").set("long", value)
    for node in NODES:
        machines.redis(node).append("long", node)
    machines.start("new", "n2", "n3")
    machines.write()
    upgrade.finish(machines.client)
    machines.await_level(LEVEL)
    client = machines.redis("n1")
    assert client.getrange("long", -6, -1) == "n1n2n3" and client.append("long", "!")
    client.xgroup_create("stream", "group", mkstream=True)
    client.xreadgroup("group", "idle", {"stream": ">"})
    assert client.xinfo_consumers("stream", "group")[0]["inactive"] == -1
    run(old_tree, "export", machines.home / "by old")
    run(support.ROOT, "export", machines.home / "by new", "--no-extent")
    for file in "by old", "by new":
        client.delete("long", "stream")
        run(old_tree, "import", machines.home / file, "--restore")
        assert client.get("long").partition(value)[2] == "n1n2n3!"
        assert [one["name"] for one in client.xinfo_consumers("stream", "group")] == ["idle"]


@from_0_2_0
@pytest.mark.parametrize("form", [[], ["--json"]], ids=["compact", "readable"])
def test_a_backup_with_receipts_is_refused_before_any_key(form, machines, old_tree, tmp_path):
    def run(tree, address, *words, **options):
        command = [sys.executable, "-m", "dkv", *words, "--connect", address]
        done = subprocess.run(command, cwd=tree, capture_output=True, **options)
        return done.returncode, done.stderr.decode()

    file, old = tmp_path / "backup", machines.addresses["n1"]
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.hash("new:hash")["name"] = "Ada"
        client.put_many({f"new:{i}": bytes(200) for i in range(6000)})  # several blocks and batches
        client.transaction(lambda tx: tx.put("new:paid", 1), id="first")
        options = ["--receipts", "--no-extent", *form]
        assert run(support.ROOT, cluster.address("n1"), "export", file, *options)[0] == 0
    for source in (file, "-"):
        status, said = run(old_tree, old, "import", source, input=file.read_bytes())
        assert status == 2 and "has format 5, but dkv 0.2.0 reads only" in said
    status, said = run(support.ROOT, old, "import", file)
    assert status == 5 and "with receipts, but these nodes run an earlier version" in said
    assert not list(machines.client.keys("new:"))
    status, said = run(support.ROOT, old, "import", "-", input=file.read_bytes())
    assert status == 5 and "run an earlier version" in said and "imported before: 6,002" in said


@from_0_1_0
def test_redis_clients_keep_their_commands_until_the_upgrade_is_finished(machines):
    machines.start("new", "n1")
    machines.write()
    with machines.redis("n1") as client:
        for transaction in (False, True):
            for key in map(str, range(6)):  # old nodes coordinate some of them
                pipe = client.pipeline(transaction=transaction)
                pipe.set(key, 1, nx=True).incr(key).append(key, 0).expire(key, 3600).persist(key)
                pipe.ttl(key).strlen(key).type(key).exists(key, key).getset(key, 2)
                pipe.set("other", 1).exists(key, "other").delete(key, "other").delete(key)
                assert pipe.execute() == [1, 2, 2, 1, 1, -1, 2, "string", 2, "20", 1, 2, 2, 0]
        assert client.dbsize() == len(client.keys()) == 50
        for command in ("HSET h f v", "SETRANGE k 0 v", "WATCH k"):
            with pytest.raises(redis.ResponseError, match="dkv upgrade finish"):
                client.execute_command(*command.split())


def use_what_0_2_0_has(machines, title):
    """Through each node, with keys that each node coordinates."""
    clients = [machines.redis(node) for node in NODES]
    for i, (client, other) in enumerate(itertools.permutations(clients, 2)):
        a, b, queue = (f"{title} {i} {name}" for name in ("a", "b", "queue"))
        with client.pipeline() as pipe:
            pipe.watch(a, b)
            pipe.multi()
            assert pipe.hset(a, "f", 1).zadd(b, {"m": 2}).execute() == [1, 1]
            pipe.watch(a)
            assert other.hincrby(a, "f") == 2
            pipe.multi()
            with pytest.raises(redis.WatchError):
                pipe.delete(a, b).execute()
        script = "return redis.call('HGET', KEYS[1], 'f') + redis.call('ZSCORE', KEYS[2], 'm')"
        assert other.eval(script, 2, a, b) == 4
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            popped = pool.submit(client.blpop, queue, PATIENCE_S)
            wait_until(lambda c=client: c.info("clients")["blocked_clients"], "the pop waits")
            other.rpush(queue, "job")
            assert popped.result() == (queue, "job")
        with client.pubsub() as subscriber:
            subscriber.subscribe(queue)
            assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
            other.publish(queue, "news")
            assert subscriber.get_message(timeout=PATIENCE_S)["data"] == "news"
        with machines.client.watch(queue, timeout=PATIENCE_S) as watch:
            assert next(watch).value is None
            client.set(queue, "changed")
            assert next(watch).value == b"changed"
    assert len(clients[0].keys(f"{title} *")) == 18


def use_what_0_3_0_adds(machines, title):
    """Through each node. Each call also changes the large keys that the former calls have left."""
    fields = {f"{title} {i}": "x" * 1000 for i in range(400)}
    for node, other in zip(NODES, (*NODES[1:], NODES[0]), strict=True):
        client, reader = machines.redis(node), machines.redis(other)
        large, jobs, counter = f"large {node}", f"jobs {title} {node}", f"counter {title} {node}"
        before = reader.hgetall(large)
        client.xgroup_create(jobs, "workers", mkstream=True)
        pipe = client.pipeline().hset(large, mapping=fields).pfadd(counter, "a", "b")
        for i in range(150):  # more keys than a transaction of 0.2.0 has
            pipe.incr(f"many {i}")
        *_, id = pipe.xadd(jobs, {"job": title}).execute()
        assert reader.hgetall(large) == before | fields and reader.pfcount(counter) == 2
        assert reader.xreadgroup("workers", "ada", {jobs: ">"}) == [[jobs, [(id, {"job": title})]]]
        assert client.xack(jobs, "workers", id) == 1
    count = machines.client.get("many 0", read="quorum")
    with machines.client.snapshot() as moment:
        assert machines.client.increment("many 0") and moment.get("many 0") == count


def use_what_0_4_0_adds(machines):
    """Large requests, events, functions and tracking, through each node."""
    for node, other in zip(NODES, (*NODES[1:], NODES[0]), strict=True):
        client, reader = machines.redis(node), machines.redis(other)
        client.mset(dict.fromkeys(stored_requests.COUNTERS, 0))
        with reader.pubsub() as subscriber:
            subscriber.subscribe("__keyspace@0__:waiting")
            assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
            client.rpush("waiting", *stored_requests.JOBS)
            assert subscriber.get_message(timeout=PATIENCE_S)["data"] == "rpush"
        stored_requests.send_request(client, 2**20 + 1)
        stored_requests.compare(reader, 2**20 + 1)
        plain = next(one.plain for one in machines.client.ring.members if one.id == other)
        with isolation.connect(plain) as link, link.makefile("rb") as lines:
            link.sendall(b"HELLO 3\r\nCLIENT TRACKING ON\r\nLLEN done\r\nPING\r\n")
            assert b"+PONG\r\n" in lines
            assert client.fcall("drop", 1, "done") == 1
            assert b"invalidate\r\n" in lines


def use_what_0_6_0_adds(machines):
    """DUMP and RESTORE, WAIT, and the count of a script's subscribers, through each node."""
    fields = {f"field {i}": "x" * 1000 for i in range(400)}
    for node, other in zip(NODES, (*NODES[1:], NODES[0]), strict=True):
        client, reader = machines.redis(node), machines.redis(other)
        client.hset(f"original {node}", mapping=fields)
        assert client.wait(2, PATIENCE_S * 1000) == 2
        assert reader.restore(f"copy {node}", 0, client.dump(f"original {node}"))
        assert client.hgetall(f"copy {node}") == fields
        assert client.delete(f"original {node}", f"copy {node}") == 2
        with reader.pubsub() as subscriber:
            subscriber.subscribe(node)
            assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
            assert client.eval("return redis.call('PUBLISH', ARGV[1], 'news')", 0, node) == 1


@since_0_6_0
def test_all_that_0_6_0_added_works_until_the_upgrade_is_finished(machines, old_level, monkeypatch):
    monkeypatch.setenv("DKV_TEST_LATE_MS", "4000")  # PUBLISH counts a stalled node's subscribers
    machines.start("new", "n1")
    machines.write()
    machines.client.plan(regroup=True).apply(timeout=PATIENCE_S)
    for builds in (("new", "old", "old"), ("old", "new", "new")):
        for build, node in zip(builds, NODES, strict=True):
            machines.start(build, node)
        machines.write()
        use_what_0_6_0_adds(machines)
        assert machines.client.status().teams == (NODES,)
    assert upgrade.feature_level(machines.client) == old_level


@since_0_4_0
def test_all_that_0_4_0_added_works_until_the_upgrade_is_finished(machines, old_level):
    expected = stored_settings.write(machines.client)
    for builds in (("new", "old", "old"), ("old", "new", "new")):
        for build, node in zip(builds, NODES, strict=True):
            machines.start(build, node)
        machines.write()
        stored_settings.compare_long_values(machines.client, expected)
        stored_settings.compare_functions(machines.client, expected)
        stored_settings.compare_settings(machines.client, expected)
        use_what_0_4_0_adds(machines)
    assert upgrade.feature_level(machines.client) == old_level


@since_0_4_0
def test_nodes_that_a_release_has_started_on_machines_are_upgraded(old_tree, version, tmp_path):
    def versions():
        return {(one.version, one.feature_level) for one in cluster.status().values()}

    start = "import dkv, json, sys; nodes, directory = json.loads(sys.argv[1]), sys.argv[2]\n"
    start += "members = [dkv.Member(**one) for one in nodes]\n"
    start += "dkv.Cluster(members, machines=['db1', 'db2', 'db3'], directory=directory).close()"
    with free_ports(6) as ports, stored_machines.machines_in(tmp_path) as directory:
        free = (f"{isolation.HOST}:{port}" for port in ports)
        nodes = json.dumps([{"id": id, "address": next(free), "plain": next(free)} for id in NODES])
        subprocess.run([sys.executable, "-c", start, nodes, directory], cwd=old_tree, check=True)
        with (
            dkv.Cluster(directory=directory) as cluster,
            cluster.client(timeout=PATIENCE_S) as client,
        ):
            client.put("key", "value")
            assert versions() == {(version, RELEASES[version][1])}
            cluster.upgrade(finish=True)
            assert versions() == {(dkv.__version__, LEVEL)}
            assert client.get("key", read="all") == b"value"


@since_0_3_0
def test_all_that_0_3_0_added_works_until_the_upgrade_is_finished(machines, old_level):
    for build, nodes in (("new", ["n1"]), ("new", ["n2", "n3"]), ("old", ["n1", "n2"])):
        machines.start(build, *nodes)
        machines.write()
        use_what_0_3_0_adds(machines, f"{build} {nodes[-1]}")
    assert upgrade.feature_level(machines.client) == old_level


@since_0_2_0
def test_all_that_0_2_0_served_works_until_the_upgrade_is_finished(machines, old_level):
    for build, nodes in (("new", ["n1"]), ("new", ["n2", "n3"]), ("old", ["n1", "n2"])):
        machines.start(build, *nodes)
        machines.write()
        use_what_0_2_0_has(machines, f"{build} {nodes[-1]}")
    assert upgrade.feature_level(machines.client) == old_level


@from_0_1_0
def test_an_upgrade_to_0_2_0_need_not_be_finished_first(machines):
    machines.programs["between"] = tree_of("0.2.0") / "dkv/bin/dkv-node"
    machines.start("between", "n2", "n3")
    machines.start("new", "n3")
    machines.write()
    assert "earlier version of dkv: n1, n2" in machines.dkv("upgrade", "finish", status=5)
    assert not machines.refuses_old("n3")
    machines.start("new", *NODES)
    machines.write()
    assert upgrade.finish(machines.client) == LEVEL
    assert len(dict(machines.client.scan())) == 50


@since_0_2_0
@pytest.mark.parametrize("last", ["old", "new"])
def test_a_new_cluster_of_two_releases_begins_at_the_lower_level(machines, old_level, last):
    for node in NODES:
        machines.nodes[node].stop()
        shutil.rmtree(machines.home / node)
    machines.start("old", "n1")
    machines.start("new", "n1", "n2")  # n1 has met nobody yet
    machines.start(last, "n3")
    machines.await_level(old_level)
    assert not any(machines.refuses_old(node) for node in NODES)


def test_after_finish_an_earlier_release_is_refused(machines):
    machines.start("new", *NODES)
    machines.write()
    assert upgrade.finish(machines.client) == LEVEL
    assert machines.refuses_old("n3")
    shutil.rmtree(machines.home / "n3")
    machines.start("old", "n3")
    wait_until(
        lambda: f"feature level {LEVEL}" in str(machines.events("n1", "peer_mismatch")),
        "n1 says why it refuses n3",
    )
    assert machines.client.status()["n3"].records == 0
    machines.start("new", "n3")
    machines.write()
    assert machines.client.status()["n3"].feature_level == LEVEL


def test_a_node_with_an_empty_disk_does_not_raise_the_level(machines, old_level):
    machines.start("new", *NODES)
    machines.nodes["n3"].stop()
    shutil.rmtree(machines.home / "n3")
    machines.start("new", "n3")
    machines.write()
    assert upgrade.feature_level(machines.client) == old_level
    assert not machines.refuses_old("n3")


def test_cancel_lets_nodes_go_back_after_a_failed_finish(machines):
    machines.start("new", *NODES)
    machines.write()
    os.kill(machines.nodes["n3"].process.pid, signal.SIGSTOP)
    with pytest.raises(dkv.UnavailableError, match=r"n3 .*`dkv upgrade cancel`"):
        machines.client._native.upgrade("n1", False, 20_000)  # at once: n3 still counts as up
    os.kill(machines.nodes["n3"].process.pid, signal.SIGCONT)
    assert machines.refuses_old("n2")
    machines.start("new", "n2")
    machines.write()
    assert "Run `dkv upgrade cancel` before one of these goes back: n1, n2" in machines.dkv(
        "status"
    )
    assert machines.dkv("upgrade", "cancel").startswith("cancelled: any node")
    assert not any(machines.refuses_old(node) for node in NODES)
    machines.write()


@from_0_2_0
def test_a_low_feature_level_is_a_visible_cause_of_refusals(machines):
    machines.start("new", *NODES)
    machines.write()
    client = machines.client

    def refused():
        return sum(one.refused_feature_level for one in client.status(timeout=PATIENCE_S).values())

    for call in (lambda: client.stream("events").append({"kind": "new"}), client.snapshot):
        before = refused()
        with pytest.raises(dkv.PreconditionError, match="dkv upgrade finish"):
            call()
        assert refused() > before
    assert re.search(r"refused \(feature_level\): .*dkv upgrade finish", machines.dkv("status"))
    logged = [line for node in NODES for line in machines.events(node, "requests_refused")]
    assert any("(feature_level): " in line for line in logged)


@from_0_2_0
def test_sizes_need_new_nodes_but_no_finished_upgrade(machines):
    for words in (["du"], ["ls", "--sizes"]):
        assert re.search(r"n\d is too old for sizes: upgrade it", machines.dkv(*words, status=5))
    machines.start("new", *NODES)
    machines.write()
    assert machines.dkv("du").startswith("50 keys, 540 bytes")
    assert machines.dkv("ls", "--sizes", "key 49") == "string 11 never key 49"


@from_releases("0.1.0", "0.2.0")
def test_top_shows_the_load_of_former_nodes_and_the_keys_of_new_ones(machines):
    machines.start("new", "n1")
    machines.write()
    before = machines.client.top(0)
    for node in NODES:  # dkv's client might avoid a node
        client = machines.redis(node)
        assert all(client.get("key 1") for _ in range(200))
    top = machines.client.top(0, since=before)
    assert all(node.requests_per_s > 0 for node in top.nodes)
    assert {key.nodes for key in top.hot_keys} == {("n1",)}
    assert "No keys, commands or clients from n2 n3" in machines.dkv("top", "--interval", "0.1")
    assert machines.redis("n1").object("freq", top.hot_keys[0].key) > 0  # it asks no other node


@since_0_6_0
def test_compact_names_the_nodes_of_an_earlier_release(machines):
    machines.start("new", "n1", "n2")
    assert "n3: it runs a version before 0.7.0" in machines.dkv("compact", status=5)
    machines.start("new", "n3")
    assert "compacted" in machines.dkv("compact")
