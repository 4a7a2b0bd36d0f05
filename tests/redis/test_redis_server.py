"""Commands about the connection and the server, next to a real Redis."""

import os
import re
import socket
import threading
import time
from pathlib import Path

import pytest
import real_redis
import redis
import redis.cluster
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv


def port_of(cluster, node="n1"):
    return int(cluster.plain_address(node).rpartition(":")[2])


@pytest.fixture(scope="module")
def real_port(tmp_path_factory):
    if not real_redis.REDIS_7_4.is_available:
        pytest.skip("needs micromamba for Redis 7.4")
    with real_redis.running(tmp_path_factory.mktemp("redis"), server=real_redis.REDIS_7_4) as port:
        yield port


@pytest.fixture
def ports(cluster3, real_port):
    """That of dkv, and that of Redis. Neither has keys."""
    both = port_of(cluster3), real_port
    for port in both:
        assert exchange(port, "FLUSHALL") == "+OK\r\n+OK\r\n"
    return both


def exchange(port, text):
    """All that a server answers to one pipeline."""
    with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as raw:
        raw.sendall(text.replace(" ; ", "\r\n").encode() + b"\r\nQUIT\r\n")
        return b"".join(iter(lambda: raw.recv(65536), b"")).decode("latin-1")


def link(port, **options):
    """A connection that leaves the answers as they are."""
    options = {"protocol": 2, "decode_responses": True, "driver_info": None} | options
    return redis.Connection("127.0.0.1", port, socket_timeout=PATIENCE_S, **options)


def ask(connection, *words):
    connection.send_command(*words)
    return connection.read_response()


# ---- the same bytes as Redis ----

# Redis 7.4 drops the reply to a wrong password unless it is the first of its pipeline.
DIALOGUES = r"""
AUTH pw ; AUTH default pw ; AUTH default "" ; RESET ; ACL WHOAMI
AUTH ada pw ; ACL WHOAMI
AUTH DEFAULT pw ; ACL WHOAMI
HELLO 3 AUTH ada pw SETNAME a ; CLIENT GETNAME ; MULTI ; AUTH pw ; AUTH default pw ; EXEC
ACL ; ACL WHOAMI x ; ACL HELP x ; CLIENT HELP x ; CLIENT ID x ; CLIENT KILL ; MONITOR x
CLIENT LIST ID x ; CLIENT LIST TYPE x ; CLIENT REPLY ; CLIENT REPLY x ; CLIENT UNBLOCK
CLIENT UNBLOCK x ; CLIENT UNBLOCK 1 x ; CLIENT UNBLOCK 0 ; CLIENT UNBLOCK -1 ERROR
CONFIG ; CONFIG SET ; CONFIG SET a ; CONFIG SET a b c ; CONFIG HELP x ; LATENCY LATEST x
CLUSTER ; CLUSTER INFO x ; CLUSTER SLOTS x ; SLOWLOG LEN x ; SCRIPT KILL x ; PUBSUB x
COMMAND x ; COMMAND COUNT x ; COMMAND LIST x ; COMMAND LIST FILTERBY x y ; COMMAND DOCS x
COMMAND LIST FILTERBY MODULE m ; COMMAND LIST FILTERBY ACLCAT x ; COMMAND INFO get|x client|x |
COMMAND LIST FILTERBY PATTERN XGROUP|CREAT? ; COMMAND LIST FILTERBY PATTERN ""
COMMAND GETKEYS xgroup ; COMMAND GETKEYSANDFLAGS ping ; COMMAND GETKEYS eval
COMMAND GETKEYS ; COMMAND GETKEYS get ; COMMAND GETKEYS ping a ; COMMAND GETKEYS spublish a b
COMMAND GETKEYS eval s 0 ; COMMAND GETKEYS eval s 3 a ; COMMAND GETKEYS evalsha s 2 a b c
COMMAND GETKEYS zunion 3 a ; COMMAND GETKEYS zunionstore a 2 b c ; COMMAND GETKEYS xread a b c
COMMAND GETKEYS xgroup help ; COMMAND GETKEYS xgroup x a ; COMMAND GETKEYS xgroup create k g $
COMMAND GETKEYS object freq k ; COMMAND GETKEYS xinfo groups a b ; COMMAND GETKEYS watch a b
COMMAND GETKEYS move k 1 ; COMMAND GETKEYS sort a STORE b ; COMMAND GETKEYS blpop a b 0
COMMAND GETKEYSANDFLAGS mget a b ; COMMAND GETKEYSANDFLAGS mset a 1 b 2
MULTI ; SET k 1 ; CLIENT SETNAME ; EXEC ; MULTI ; PUBSUB x ; EXEC ; MULTI ; XINFO x k ; EXEC
MULTI ; SET k 1 ; EXEC x ; GET k ; MULTI ; MONITOR ; EXEC
CLIENT REPLY OFF ; SET a 1 ; INCR a ; NONSENSE ; MGET a b ; CLIENT REPLY ON ; GET a
SET a 1 ; INCR b ; CLIENT REPLY SKIP ; INCR a ; INCR a ; CLIENT REPLY SKIP ; GET a ; GET b
CLIENT REPLY SKIP ; CLIENT REPLY SKIP ; ECHO a ; ECHO b ; CLIENT REPLY SKIP ; CLIENT REPLY ON
CLIENT REPLY OFF ; CLIENT REPLY SKIP ; ECHO a ; ECHO b ; RESET ; ECHO c
CLIENT REPLY SKIP ; MULTI ; INCR a ; INCR b ; EXEC ; CLIENT REPLY SKIP ; GET ; GET a
SET a 1 ; CLIENT REPLY SKIP ; RENAME a b ; RENAME b c ; RENAME c d ; CLIENT REPLY SKIP ; KEYS *
CLIENT REPLY OFF ; MULTI ; INCR a ; INCR b ; EXEC ; RENAME a c ; COPY b d ; RESET ; MGET c d
RPUSH l a b ; CLIENT REPLY SKIP ; BLPOP l 0 ; BLPOP l 0 ; CLIENT REPLY SKIP ; WATCH a b ; PING
CLIENT REPLY OFF ; INCR a ; SUBSCRIBE a b ; PSUBSCRIBE c* ; PING ; UNSUBSCRIBE a ; RESET ; GET a
CLIENT REPLY SKIP ; SSUBSCRIBE a ; PING ; SUNSUBSCRIBE ; CLIENT REPLY SKIP ; UNSUBSCRIBE ; PING
CLIENT REPLY OFF ; SETRANGE s 3000000 x ; GET s ; CLIENT REPLY ON ; STRLEN s
""".strip("\n").splitlines()


@pytest.mark.parametrize("dialogue", DIALOGUES)
def test_the_answers_are_those_of_redis(ports, dialogue):
    ours, theirs = (exchange(port, dialogue).splitlines() for port in ports)
    assert ours == theirs


def test_hello_takes_any_password_of_the_default_user(cluster3):
    with connect(cluster3, protocol=3, username="default", password="old") as client:
        assert client.ping()


@pytest.mark.parametrize(
    "name",
    [
        "acl",
        "client",
        "cluster",
        "command",
        "config",
        "latency",
        "module",
        "pubsub",
        "script",
        "sentinel",
        "slowlog",
    ],
)
def test_help_lists_the_subcommands(cluster3, name):
    connection = link(port_of(cluster3))
    [entry] = ask(connection, "COMMAND", "INFO", name)
    listed = ["|".join(line.lower().split()[:2]) for line in ask(connection, name, "HELP")]
    assert listed == [child[0] for child in entry[9]] and len(listed) > 1
    with pytest.raises(redis.ResponseError, match=f"unknown subcommand 'x'.*{name.upper()}"):
        ask(connection, name, "x")


# ---- COMMAND ----

ONLY_IN_DKV = re.compile(r"dkv\.|sentinel|xinfo\|unread|delex|delifeq|hgetdel|h[gs]etex")
OTHER_FLAG = {"sort_ro": "movablekeys", "wait": "blocking", "waitaof": "blocking"}
FLAGS = {"write", "readonly", "admin", "pubsub", "blocking", "no_auth", "movablekeys"}


def entries(port):
    """All commands and subcommands by their names."""
    tops = ask(link(port), "COMMAND")
    return {entry[0]: entry for top in tops for entry in (top, *top[9])}


def searches(entry):
    """Where a client finds the keys. It asks the server for those of an `unknown` place."""
    return [spec[spec.index("begin_search") :] for spec in entry[8]]


def test_commands_are_described_as_in_redis(ports):
    ours, theirs = map(entries, ports)
    assert all(ONLY_IN_DKV.match(name) for name in ours.keys() - theirs.keys())
    assert sorted(ask(link(ports[0]), "COMMAND", "LIST")) == sorted(ours)
    different = []
    for name in sorted(ours.keys() & theirs.keys()):
        seen = [
            (
                entry[1],
                FLAGS.intersection(entry[2]) - {OTHER_FLAG.get(name)},
                entry[3:6],
            )
            for entry in (ours[name], theirs[name])
        ]
        if seen[0] != seen[1] or not set(ours[name][6]) <= set(theirs[name][6]):
            different.append((name, ours[name][:7], theirs[name][:7]))
    assert not different, str(different)
    for name in [
        "get",
        "mset",
        "blpop",
        "eval",
        "zunionstore",
        "lmpop",
        "xread",
        "xreadgroup",
        "xgroup|create",
    ]:
        assert searches(ours[name]) == searches(theirs[name])


@pytest.mark.slow
@pytest.mark.parametrize(
    "category", ["read", "write", "string", "list", "sortedset", "geo", "stream", "pubsub"]
)
def test_commands_are_listed_by_category(ports, category):
    ours, theirs = (ask(link(p), "COMMAND", "LIST", "FILTERBY", "ACLCAT", category) for p in ports)
    common = entries(ports[0]).keys() & entries(ports[1]).keys()
    common = {name for name in common if not name.startswith("sort") and "|help" not in name}
    assert set(ours) & common == set(theirs) & common != set()


def test_the_docs_have_the_groups_of_redis(ports):
    def groups(docs):
        for name, fields in docs.items():
            assert fields["summary"]
            yield name, fields["group"]
            yield from groups(fields.get("subcommands", {}))

    ours, theirs = (dict(groups(ask(link(p, protocol=3), "COMMAND", "DOCS"))) for p in ports)
    assert ours.keys() == entries(ports[0]).keys()
    assert {name: theirs.get(name, group) for name, group in ours.items()} == ours


def test_a_cluster_client_finds_the_keys_of_subcommands(cluster3):
    with redis.cluster.RedisCluster("127.0.0.1", port_of(cluster3)) as client:
        assert client.xgroup_create("events", "readers", mkstream=True)
        assert client.xinfo_stream("events")["groups"] == 1 and client.memory_usage("events")
        assert client.delete("events") == 1


# ---- INFO ----


def test_info_has_the_names_and_forms_of_redis(ports):
    def forms(port):
        lines = re.findall(r"^(\w+):(.*)\r$", exchange(port, "SET k v ; INFO"), re.MULTILINE)
        return {name: re.sub(r"[KMG]$", "K", re.sub(r"\d+", "0", text)) for name, text in lines}

    ours, theirs = map(forms, ports)
    theirs["db0"] = theirs["db0"].removesuffix(",subexpiry=0")  # dkv does not count these hashes
    names = {name for name in ours if not name.startswith("dkv_")} - {"redis_mode", "run_id"}
    assert {name: ours[name] for name in names} == {name: theirs[name] for name in names}


def test_info_has_true_values():
    with dkv.Cluster(1) as cluster, connect(cluster) as client, client.pubsub() as listener:
        before = client.info()
        listener.subscribe("a", "b")
        assert [listener.get_message(timeout=PATIENCE_S)["data"] for _ in "ab"] == [1, 2]
        client.script_load("return 1")
        client.set("k", "v" * 100_000)
        assert len(client.get("k")) == 100_000
        wait_until(lambda: client.info()["instantaneous_ops_per_sec"] > 0, "a rate")
        info = client.info()
        status = Path(f"/proc/{info['process_id']}/status").read_text()
        peak = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024
        assert (info["process_id"], info["tcp_port"]) == (cluster.pid("n1"), port_of(cluster))
        assert 1 << 20 < info["used_memory"] <= info["used_memory_peak"] <= 1.1 * peak
        assert info["used_memory_peak_human"] == f"{info['used_memory_peak'] / 2**20:.2f}M"
        assert info["total_system_memory"] > peak and info["os"].endswith(os.uname().machine)
        assert info["used_cpu_user"] + info["used_cpu_sys"] > 0 and info["maxclients"] > 1
        assert (info["pubsub_channels"], info["number_of_cached_scripts"]) == (2, 1)
        assert (info["uptime_in_days"], info["aof_enabled"]) == (0, 1)
        for name in "total_net_input_bytes", "total_net_output_bytes":
            assert info[name] - before[name] > 100_000
        assert info["run_id"] == before["run_id"] and len(info["run_id"]) == 40
        cluster.stop("n1")
        cluster.start("n1")
        assert connect(cluster).info()["run_id"] != info["run_id"]


def test_an_operator_can_claim_a_version(cluster3):
    with dkv.Cluster(1, listen={"plain_version": "7.2"}) as claiming:
        for cluster, version in (cluster3, "7.4.0"), (claiming, "7.2.0"):
            with connect(cluster, protocol=3) as client:
                assert client.info()["redis_version"] == version
                assert client.execute_command("HELLO", 3)["version"] == version


# ---- WAITAOF ----


def test_waitaof_counts_the_synced_copies():
    with dkv.Cluster(3) as cluster, connect(cluster, single_connection_client=True) as client:
        assert client.set("k", 1) and client.rename("k", "n")
        assert client.waitaof(1, 1, 0) == [1, 1]
        wait_until(lambda: client.set("a", 1) and client.waitaof(1, 2, 0) == [1, 2], "three syncs")
        cluster.kill("n3")
        assert client.set("k", 2)
        for _ in range(2):  # asking again makes no copy
            assert (client.wait(2, 0), client.waitaof(1, 2, 0)) == (1, [1, 1])
            assert client.get("k") == "2" and client.hlen("other") == 0
        cluster.start("n3")
        wait_until(lambda: client.set("k", 3) and client.wait(2, 0) == 2, "n3 gets the writes")
        for words, error in ("2 0 0", "0 and 1"), ("0 -1 0", "positive"), ("0 0 -1", "negative"):
            with pytest.raises(redis.ResponseError, match=error):
                client.execute_command("WAITAOF", *words.split())


@pytest.mark.parametrize("durability", ["interval", "memory"])
def test_waitaof_claims_no_sync_that_it_does_not_know_of(durability):
    with dkv.Cluster(1, durability=durability) as cluster, connect(cluster) as client:
        assert client.set("k", 1) and client.waitaof(0, 0, 0) == [0, 0]
        if durability == "interval":
            assert client.waitaof(1, 0, 0) == [0, 0]
            return
        with pytest.raises(redis.ResponseError, match="appendonly is disabled"):
            client.waitaof(1, 0, 0)
        assert client.config_get("appendonly") == {"appendonly": "no"}


# ---- CLIENT UNBLOCK and REPLY ----


@pytest.mark.parametrize("reason", ["", "TIMEOUT", "ERROR"])
@pytest.mark.parametrize(
    "command", ["BLPOP l 0", "BLMOVE l m LEFT LEFT 0", "XREAD BLOCK 0 STREAMS s $"]
)
def test_a_client_is_unblocked_as_in_redis(ports, command, reason):
    def outcome(port):
        operator = link(port)
        with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as raw:
            answers = raw.makefile("rb")
            raw.sendall(b"CLIENT ID\r\n")
            unblock = ("CLIENT", "UNBLOCK", int(answers.readline()[1:]), *reason.split())
            idle = ask(operator, *unblock)
            raw.sendall(f"{command}\r\nQUIT\r\n".encode())
            wait_until(lambda: "blocked_clients:1" in ask(operator, "INFO", "clients"), "it waits")
            return idle, ask(operator, *unblock), answers.read(), ask(operator, *unblock)

    assert outcome(ports[0]) == outcome(ports[1])


@pytest.mark.slow
def test_unblocking_a_busy_worker_loses_no_item_and_tells_the_truth(cluster3):
    worker, operator = link(port_of(cluster3)), link(port_of(cluster3))
    unblock = ("CLIENT", "UNBLOCK", ask(worker, "CLIENT", "ID"))
    got = []

    def work():
        while "last" not in got:
            got.append((ask(worker, "BLPOP", "busy", 0) or [None])[-1])

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    producer, items, unblocked = link(port_of(cluster3, "n2")), [str(i) for i in range(200)], 0
    for item in items:
        producer.send_command("RPUSH", "busy", item)
        unblocked += ask(operator, *unblock)
        producer.read_response()
        unblocked += ask(operator, *unblock)
    ask(producer, "RPUSH", "busy", "last")
    thread.join(PATIENCE_S)
    assert [item for item in got if item] == [*items, "last"]
    assert got.count(None) == unblocked > 0


def test_messages_arrive_while_replies_are_off(cluster3):
    with socket.create_connection(("127.0.0.1", port_of(cluster3)), PATIENCE_S) as raw:
        raw.sendall(b"HELLO 3\r\nSUBSCRIBE c\r\nCLIENT REPLY OFF\r\nPUBLISH c mine\r\n")
        raw.sendall(b"ECHO lost\r\nCLIENT REPLY ON\r\nQUIT\r\n")
        assert raw.makefile("rb").read().endswith(b"$1\r\nc\r\n$4\r\nmine\r\n+OK\r\n+OK\r\n")


def test_reply_is_refused_in_a_transaction(cluster3):
    answers = exchange(port_of(cluster3), "MULTI ; CLIENT REPLY OFF ; EXEC")
    assert "not allowed inside a transaction\r\n-EXECABORT" in answers


# ---- MONITOR ----


def monitor(port):
    connection = link(port)
    connection.number = ask(connection, "CLIENT", "ID")
    assert ask(connection, "MONITOR") == "OK"
    return connection


def watched(port, text):
    """The lines for a pipeline, without their time and address."""
    watcher, lines = monitor(port), []
    exchange(port, text)
    while not (line := watcher.read_response()).endswith('"QUIT"'):
        lines.append(re.fullmatch(r"\d{10}\.\d{6} \[(\d+) 127\.0\.0\.1:\d+\] (.*)", line).groups())
    watcher.disconnect()
    return lines


@pytest.mark.parametrize(
    "text",
    [
        r'SET k "a \"b\" \\ \n\r\t\a\b \x00\x7f\xff" ; get k ; ECHO "" ; GET ; NONSENSE x',
        "INCR a ; INCR a ; SET a 1 ; GET a ; SET a 2 ; SELECT 3 ; MGET a b ; PUBLISH c x ; DBSIZE",
        "MULTI ; INCR a ; SELECT 1 ; INCR b ; EXEC ; MULTI ; INCR c ; DISCARD ; RPUSH l x ; LPOP l",
        "SET a 1 ; PING ; COPY a b ; COPY a c ; MULTI ; INCR a ; INCR b ; EXEC ; COPY a d",
        "MSET a 1 b 2 ; COPY a c ; COPY a d ; MULTI ; INCR a ; INCR b ; EXEC ; BLPOP l 0.01",
        "AUTH pw ; AUTH ada pw ; HELLO 2 AUTH default pw SETNAME me ; CONFIG SET requirepas pw",
    ],
)
def test_a_monitor_gets_the_lines_of_redis(ports, text):
    assert watched(ports[0], text) == watched(ports[1], text)


def test_a_monitor_gets_no_misplaced_password(cluster3):
    text = "HELLO secret ; HELLO 3 ada secret ; HELLO AUTH ada secret ; ACL SETUSER a >secret"
    lines = watched(port_of(cluster3), text)
    assert len(lines) == 3 and "secret" not in str(lines)


def test_a_monitor_shows_its_node_until_a_reset(cluster3):
    watcher = monitor(port_of(cluster3))
    with connect(cluster3, "n2") as other, connect(cluster3) as client:
        other.set("elsewhere", 1)
        client.set("here", "v" * 100_000)
        while '"SET"' not in (line := watcher.read_response()):
            pass
        assert line.endswith(f'"SET" "here" "{"v" * 65_531}" "... (34469 more bytes)"')
        assert abs(float(line.split()[0]) - time.time()) < 3600
        assert client.client_list(client_id=[str(watcher.number)])[0]["flags"] == "O"
        assert ask(watcher, "RESET") == "RESET"
        client.get("here")
        assert ask(watcher, "PING") == "PONG"


def test_a_monitor_that_does_not_read_is_closed(cluster3):
    watcher = monitor(port_of(cluster3))
    with connect(cluster3) as client:
        for _ in range(400):  # each line has 256 KiB
            client.exists(*[b"\0" * 1000] * 65)
            if not client.client_list(client_id=[str(watcher.number)]):
                break
        else:
            pytest.fail("the monitor is still there")
    with pytest.raises(redis.ConnectionError):
        list(iter(watcher.read_response, None))


def test_a_subcommand_that_dkv_lacks_leaves_the_rest_of_a_multi_alone():
    with dkv.Cluster(1) as cluster:
        client = redis.Redis.from_url(f"redis://{cluster.plain_address('n1')}")
        with client, client.pipeline() as multi:
            multi.set("k", 1).object("idletime", "k").incr("k")
            stored, idle, count = multi.execute(raise_on_error=False)
    assert stored and "not supported" in str(idle) and count == 2


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("json.set k $ 1", "unknown command 'json.set': dkv has no JSON module"),
        ("FT._LIST", "unknown command 'FT._LIST': dkv has no search module"),
        ("MIGRATE host 1 k 0 1", "MIGRATE not supported: .*dkv export"),
        ("MODULE LOAD x", "MODULE has only LIST: dkv cannot load modules"),
    ],
)
def test_there_are_no_modules_and_no_migration(command, error, cluster3):
    with redis.Redis.from_url(f"redis://{cluster3.plain_address('n1')}") as client:
        assert client.module_list() == []
        with pytest.raises(redis.ResponseError, match=error):
            client.execute_command(*command.split())
