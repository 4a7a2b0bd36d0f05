"""The port for clients of Redis in a cluster with TLS and users."""

import asyncio
import base64
import contextlib
import re
import socket
import ssl

import pytest
from processes import free_ports, wait_for_success, wait_until

import dkv
from dkv import tls

NODES = ("n1", "n2", "n3")
TIMEOUT_S = 60
WRONG = "WRONGPASS the name or the password is wrong"


class Client:
    """A client of Redis: `client("get", "key")` returns an answer, errors as `Refused`."""

    def __init__(self, port, context=None, source="127.0.0.1"):
        address = ("127.0.0.1", port)
        self.socket = socket.create_connection(address, TIMEOUT_S, (source, 0))
        if context:
            self.socket = context.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.file = self.socket.makefile("rb")

    def __call__(self, *words):
        self.send(*words)
        return self.read()

    def send(self, *words):
        parts = [f"${len(word.encode())}\r\n{word}\r\n" for word in words]
        self.socket.sendall("".join([f"*{len(words)}\r\n", *parts]).encode())

    def read(self):
        line = self.file.readline().decode()
        if not line:
            raise EOFError
        kind, text = line[0], line[1:].rstrip()
        if kind == "-":
            return Refused(text)
        if kind == "$":
            return self.file.read(int(text) + 2)[:-2].decode() if int(text) >= 0 else None
        if kind in "*%":
            return [self.read() for _ in range(int(text) * (1 + (kind == "%")))]
        return int(text) if kind == ":" else text


class Refused(str):
    """The text of an error."""


class Secured:
    """A cluster where alice has a password, and reports a certificate. Each node has some keys."""

    def __init__(self, launch, ports, plain_ports, directory):
        self.port = plain_ports[0]
        self.certificates = directory / "certs"
        tls.issue(
            self.certificates,
            {id: ["127.0.0.1"] for id in NODES},
            ["reports", "cache", "jobs", "unknown"],
        )
        stored = tls.stored_password("open sesame")
        nodes = [
            f'  {id}: {{address: "127.0.0.1:{port}", plain: "127.0.0.1:{plain}", host: m1}}'
            for id, port, plain in zip(NODES, ports, plain_ports, strict=True)
        ]
        lines = ["cluster: demo", "cluster_id: 6f1c2e07d3b9a845", "replication: 1", "node: n1"]
        lines += ["data: data", "tls: certs", "users:"]
        lines += [f'  alice: {{password: "{stored}", read: ["app:"], write: ["app:"]}}']
        lines += ['  cache: {read: [""], write: [""], databases: [1, 3], admin: true}']
        lines += ['  jobs: {read: [""], write: ["app:", "+sdown"], scripts: true}']
        lines += ['  reports: {read: [""]}', "nodes:", *nodes, ""]
        config = directory / "dkv.yaml"
        config.write_text("\n".join(lines))
        self.log = launch("--config", config, "--members", "3")
        self.log.await_new_members(len(NODES))

    def connect(self, name=None, **options):
        """A client with the certificate of `name`."""
        context = ssl.create_default_context(cafile=self.certificates / "authority.pem")
        if name:
            files = (self.certificates / f"{name}.pem", self.certificates / f"{name}.key")
            context.load_cert_chain(*files)
        return Client(self.port, context, **options)


@pytest.fixture
def secured(launch, ports, tmp_path):
    with free_ports(3) as plain_ports:
        yield Secured(launch, ports, plain_ports, tmp_path)


def test_a_user_may_do_what_its_rights_allow(secured):
    alice = secured.connect()
    assert alice("auth", "alice", "open sesame") == "OK"
    for i in range(20):  # each node has some of them
        wait_until(lambda i=i: alice("set", f"app:{i}", str(i)) == "OK", "a write succeeds")
    assert alice("get", "app:1") == "1"
    keys, cursor = [], "0"
    while keys == [] or cursor != "0":  # the other nodes trust this one
        cursor, page = alice("scan", cursor, "match", "app:*")
        keys += page
    assert sorted(keys) == sorted(f"app:{i}" for i in range(20))
    for command in (
        "get other",
        "set other 1",
        "del other",
        "mget app:1 other",
        "mset app:1 changed other 1",
        "keys *",
        "scan 0",
    ):
        refused = alice(*command.split())
        assert isinstance(refused, Refused) and refused.startswith("NOPERM the user alice may not")
    assert alice("flushdb") == Refused("NOPERM the user alice may not delete all keys")
    assert alice("get", "app:1") == "1"
    secured.log.await_log("refused alice at 127.0.0.1")


def test_a_sentinel_needs_a_login_but_no_right(secured):
    alice, cache = secured.connect(), secured.connect("cache")
    question = ("sentinel", "get-master-addr-by-name", "shop")
    assert alice(*question).startswith("NOAUTH") and alice("role").startswith("NOAUTH")
    assert alice("auth", "alice", "open sesame") == "OK"
    assert alice(*question) == cache(*question) == ["127.0.0.1", str(secured.port)]
    for client in alice, cache:
        confirmed = ["subscribe", "+switch-master", 1]
        wait_until(lambda c=client, e=confirmed: c("subscribe", e[1]) == e, "nodes listen")
    assert alice("subscribe", "+other").startswith("NOPERM")
    secured.log.process.terminate()
    for client in alice, cache:
        assert client.read()[2].startswith(f"shop 127.0.0.1 {secured.port} 127.0.0.1 ")


def test_a_subscriber_of_events_without_a_right_stays_and_gets_no_other_message(secured):
    alice, reports = secured.connect(), secured.connect("reports")
    assert alice("auth", "alice", "open sesame") == "OK"
    for i in range(20):  # a node that comes late would close the subscribers
        wait_until(lambda i=i: alice("set", f"app:{i}", "1") == "OK", "all nodes answer")
    for client in alice, reports:
        confirmed = ["subscribe", "+sdown", 1]
        wait_until(lambda c=client, e=confirmed: c("subscribe", e[1]) == e, "nodes listen")
    assert secured.connect("jobs")("publish", "+sdown", "text") == 1
    assert reports.read() == ["message", "+sdown", "text"]
    assert alice("ping") == ["pong", ""]


def test_scripts_need_a_right_of_their_own_on_all_ports(secured, ports):
    alice, jobs = secured.connect(), secured.connect("jobs")
    assert alice("auth", "alice", "open sesame") == "OK"
    source = "return redis.call('exists', KEYS[1])"
    wait_until(lambda: jobs("eval", source, "1", "app:1") == 0, "a script runs")
    name = jobs("script", "load", source)
    for command in (
        ("eval", source, "1", "app:1"),
        ("evalsha_ro", name, "1", "app:1"),
        ("eval", "return 1", "0"),
        ("script", "flush"),
    ):
        assert alice(*command).startswith("NOPERM the user alice may not run scripts")
    assert jobs("evalsha", name, "1", "other").startswith("NOPERM")
    wait_until(lambda: jobs("evalsha_ro", name, "1", "other") == 0, "a script reads")
    login = {"user": "alice", "password": "open sesame"}
    authority = {"authority": str(secured.certificates / "authority.pem")}
    with (
        dkv.connect(f"127.0.0.1:{ports[0]}", tls=authority, **login) as client,
        pytest.raises(dkv.PermissionDeniedError, match="run scripts"),
    ):
        client.command("eval", source, "1", "app:1")


def test_rights_apply_to_each_key_of_a_command_or_a_script(secured):
    jobs = secured.connect("jobs")
    wait_until(lambda: jobs("msetnx", "app:1", "1", "app:2", "2") == 1, "a transaction succeeds")
    call = ("eval", "redis.call('del', KEYS[1]) return redis.call(unpack(ARGV))", "1", "app:2")
    for command in ("rename app:1 other", "move app:1 1", "bitop or other app:1", "del other"):
        assert jobs(*command.split()).startswith("NOPERM"), command
    for command in ("rename app:1 other", "move app:1 1", "set other 1"):
        assert jobs(*call, *command.split()).startswith("NOPERM"), command
    assert jobs("mget", "app:1", "app:2", "other") == ["1", "2", None]
    assert jobs("bitop", "or", "app:3", "app:1", "other") == 1  # it only reads the other key
    assert jobs("copy", "other", "app:3") == 0
    assert jobs(*call, "rename", "app:1", "app:4") == "OK"


def test_rights_apply_to_each_stream_of_a_read(secured):
    jobs, reports, alice = secured.connect("jobs"), secured.connect("reports"), secured.connect()
    assert alice("auth", "alice", "open sesame") == "OK"
    wait_until(lambda: jobs("xgroup", "create", "app:s", "g", "0", "mkstream") == "OK", "it runs")
    assert jobs("xadd", "app:s", "1", "f", "v") == "1-0"
    for block in "", "block 0":
        read = f"xread {block} streams app:s other 0 0".split()
        assert reports(*read) == [["app:s", [["1-0", ["f", "v"]]]]]
        assert alice(*read).startswith("NOPERM")
        group = f"xreadgroup group g c {block} streams app:s"
        assert reports(*f"{group} >".split()).startswith("NOPERM")
        assert jobs(*f"{group} other > >".split()).startswith("NOPERM")
    assert reports("xgroup", "destroy", "app:s", "g").startswith("NOPERM")
    assert reports("xpending", "app:s", "g")[0] == 0


def test_a_transaction_reaches_only_the_keys_of_its_user(secured, ports):
    jobs = secured.connect("jobs")
    source = "return {redis.call('incr', KEYS[1]), redis.call(ARGV[1], ARGV[2])}"
    wait_until(lambda: jobs("eval", source, "1", "app:1", "incr", "app:2") == [1, 1], "it runs")
    assert jobs("eval", source, "1", "app:1", "get", "other") == [2, None]
    for i in range(8):  # other nodes coordinate some of them
        assert jobs("eval", source, "1", f"app:{i}", "incr", "other").startswith("NOPERM")
    assert jobs("rename", "app:1", "other").startswith("NOPERM")
    assert jobs("mget", "app:1", "other") == ["2", None]
    login = {"user": "alice", "password": "open sesame"}
    authority = {"authority": str(secured.certificates / "authority.pem")}
    with dkv.connect(f"127.0.0.1:{ports[0]}", tls=authority, **login) as client:
        client.transaction(lambda tx: (tx.put("app:3", 1), tx.put("app:4", 1)))
        with pytest.raises(dkv.PermissionDeniedError, match="alice may not"):
            client.transaction(lambda tx: (tx.put("app:3", 2), tx.put("other", 2)))
        assert client.get("app:3") == b"1"


def test_a_refused_command_takes_no_allowed_one_with_it(secured):
    reports, alice = secured.connect("reports"), secured.connect()
    wait_until(lambda: reports("hlen", "h") == 0, "a read succeeds")
    reports.socket.sendall(b"hlen h\r\nhset h f v\r\nhlen h\r\n")
    refused = "NOPERM the user reports may not read and write this key"
    assert [reports.read() for _ in range(3)] == [0, refused, 0]
    assert alice("auth", "alice", "open sesame") == "OK"
    assert re.findall(r"user=(\w+)", alice("client", "list")) == ["alice"]
    assert alice("dbsize") == 0


def test_a_forbidden_command_discards_its_transaction(secured):
    alice = secured.connect()
    assert alice("auth", "alice", "open sesame") == "OK"
    wait_until(lambda: alice("set", "app:1", "old") == "OK", "a write succeeds")
    for commands in (
        "eval return 1 app:1",
        "eval return 0",
        f"evalsha {'0' * 40} 1 app:1",
        "script flush",
        "get other",
        "set other 1",
        "hset other f v",
        "mset app:2 1 other 1",
        "del app:2 other",
        "rename app:2 other",
        "copy app:2 app:3 db 1",
        "zunionstore app:2 2 app:3 other",
        "pfmerge app:2 other",
        "georadius app:2 0 0 1 m storedist other",
        "keys *",
        "randomkey",
        "scan 0 match other*",
        "flushdb",
        "select 1; get app:1",
        "select 1; dbsize",
    ):
        queue = ["multi", "del app:1", *commands.split(";"), "exec"]
        *allowed, forbidden, executed = (alice(*command.split()) for command in queue)
        assert set(allowed) == {"OK", "QUEUED"} and forbidden.startswith("NOPERM"), commands
        assert executed.startswith("EXECABORT") and alice("get", "app:1") == "old"
    queue = "multi; select 1; select 0; keys app:*; mset app:2 other; del app:1 app:2; exec"
    answers = [alice(*command.split()) for command in queue.split(";")]
    assert answers[-1] == ["OK", "OK", ["app:1"], "OK", 2]


def test_the_python_client_logs_in_with_a_url(secured, ports, monkeypatch):
    monkeypatch.setenv("DKV_USER", "reports")  # the URL wins
    monkeypatch.setenv("DKV_PASSWORD", "other")
    authority = {"authority": str(secured.certificates / "authority.pem")}

    async def read(url):
        async with dkv.aio.connect(url, tls=authority) as db:
            return await db.get("app:url")

    for scheme, port in (("dkv", ports[0]), ("rediss", secured.port)):
        url = f"{scheme}://alice:open%20sesame@127.0.0.1:{port}/0"
        with dkv.connect(url, tls=authority) as alice:
            wait_for_success(lambda alice=alice, url=url: alice.put("app:url", url))
            with pytest.raises(dkv.PermissionDeniedError, match="alice"):
                alice.get("other")
        assert asyncio.run(read(url)) == url.encode()
        for wrong in (url.replace("open", "shut"), url.replace("alice", "")):
            with pytest.raises(dkv.UnauthenticatedError, match="password is wrong") as caught:
                dkv.connect(wrong, tls=authority)
            assert "sesame" not in str(caught.value)


def test_rights_apply_only_in_the_databases_of_a_user(secured):
    node, reports, cache = (secured.connect(name) for name in ("n2", "reports", "cache"))
    for database in "0123":
        assert node("select", database) == "OK"
        wait_until(lambda: node("set", "key", "value") == "OK", "a write succeeds")
    for client, name, database in ((reports, "reports", 1), (cache, "cache", 2)):
        assert client("select", str(database)) == "OK"
        for command in (
            "get key",
            "set key 1",
            "ttl key",
            "keys *",
            "randomkey",
            "dbsize",
            "flushall",
        ):
            refused = client(*command.split())
            assert refused == f"NOPERM the user {name} may not use database {database}"
    assert reports("reset") == "RESET" and reports("get", "key") == "value"
    assert cache("select", "0") == "OK" and "NOPERM" in cache("get", "key")
    assert cache("select", "3") == "OK" and cache("get", "key") == "value"
    assert cache("flushall") == "OK"
    left = [node("select", database) and node("dbsize") for database in "0123"]
    assert left == [1, 0, 1, 0]
    assert reports("auth", "alice", "open sesame") == "OK"
    assert "cannot undo a login" in reports("reset")


def test_channels_and_blocking_pops_need_the_rights_of_keys(secured):
    alice, node, reports, cache = (secured.connect(n) for n in (None, "n2", "reports", "cache"))
    assert alice("auth", "alice", "open sesame") == "OK"
    wait_until(lambda: alice("publish", "app:news", "early") == 0, "the cluster is founded")
    for command in (
        "publish other 1",
        "subscribe app:news other",
        "psubscribe *",
        "psubscribe app*",
        "pubsub channels",
        "pubsub numsub other",
        "blpop app:jobs other 0",
        "blmove app:jobs other left left 0",
    ):
        assert alice(*command.split()).startswith("NOPERM the user alice may not"), command
    assert "NOPERM" in reports("publish", "app:news", "1") and "NOPERM" in reports(
        "blpop", "k", "0"
    )
    assert "NOPERM" in cache("subscribe", "app:news")
    assert alice("psubscribe", "app:*") == ["psubscribe", "app:*", 1]
    assert cache("select", "1") == "OK" and cache("publish", "app:news", "of database 1") == 0
    assert cache("pubsub", "numpat") == 0 and reports("pubsub", "numpat") == 1
    assert cache("subscribe", "app:news") == ["subscribe", "app:news", 1]
    assert node("publish", "app:news", "of database 0") == 1
    assert alice.read() == ["pmessage", "app:*", "app:news", "of database 0"]
    assert node("select", "3") == "OK" and node("publish", "app:news", "of database 3") == 1
    assert cache.read() == ["message", "app:news", "of database 3"]
    script = "return redis.call('publish', ARGV[1], 'of a script')"
    assert node("eval", script, "0", "app:news") == 1
    assert cache.read() == ["message", "app:news", "of a script"]
    jobs = secured.connect("jobs")
    assert jobs("eval", script, "0", "app:news") == jobs("publish", "app:news", "plain")
    assert jobs("eval", script, "0", "other").startswith("NOPERM the user may not publish")


def test_certificates_log_in_by_themselves(secured):
    with_hello = secured.connect()
    assert "proto" in with_hello("hello", "3", "auth", "alice", "open sesame", "setname", "me")
    assert with_hello("client", "getname") == "me"
    reports, node = secured.connect("reports"), secured.connect("n2")
    wait_until(lambda: node("set", "any", "value") == "OK", "a node may do everything")
    assert reports("get", "any") == "value"
    assert reports("set", "any", "other") == Refused(
        "NOPERM the user reports may not write this key"
    )
    assert reports("auth", "alice", "open sesame") == "OK"
    assert "NOPERM" in reports("get", "any")
    assert node("auth", "alice", "open sesame") == "OK"
    assert node("get", "app:1") is None and "NOPERM" in node("get", "any")
    unknown = secured.connect("unknown")("ping")
    assert unknown == Refused("NOAUTH your certificate does not name a user of this cluster")


@pytest.mark.slow
def test_a_name_or_a_password_does_not_end_at_a_nul(secured):
    client = secured.connect()
    assert client("auth", "alice\0", "open sesame").startswith("WRONGPASS")
    assert client("auth", "alice", "open sesame\0").startswith("WRONGPASS")
    assert client("auth", "alice", "open sesame") == "OK"


@pytest.mark.slow
def test_strangers_learn_nothing(secured):
    stranger = secured.connect()
    needs_login = Refused("NOAUTH Authentication required.")
    for command in ("get key", "nonsense", "ping", "info", "cluster slots", "multi", "hello 3"):
        assert stranger(*command.split()) == needs_login
    for login in ("alice wrong", "bob wrong", "reports wrong", "wrong", f"{'a' * 99} {'b' * 999}"):
        assert stranger("auth", *login.split()) == Refused(WRONG)
        assert stranger("hello", "3", "auth", *["default", *login.split()][-2:]) == Refused(WRONG)
    assert stranger("get", "key") == needs_login
    assert stranger("auth", "alice", "open sesame") == "OK"
    secured.log.await_log("refused a client at 127.0.0.1")


def test_strangers_cannot_send_much(secured):
    for command in (("set", "key", "v" * 5000), ("auth", "alice", "v" * 2_000_000)):
        stranger = secured.connect()
        with contextlib.suppress(ConnectionError):  # the node reads no further
            assert stranger(*command).startswith("NOAUTH this command is too long")
        with pytest.raises((EOFError, ConnectionError)):
            stranger("ping")


@pytest.mark.slow
def test_who_guesses_many_passwords_has_to_wait_and_others_have_not(secured):
    user = secured.connect("n1")
    guessers = [secured.connect(source="127.0.0.2") for _ in range(50)]
    for i, guesser in enumerate(guessers):
        guesser.send("auth", "alice", f"guess {i}")
    assert user("ping") == "PONG"
    answers = [guesser.read() for guesser in guessers]
    assert {answer.split()[0] for answer in answers} == {"WRONGPASS", "TRYAGAIN"}
    assert secured.connect()("auth", "alice", "open sesame") == "OK"


def test_a_client_without_tls_is_told_so(secured):
    good = secured.connect("n1")
    plain = Client(secured.port)
    assert plain("ping") == Refused(
        "ERR this port accepts only encrypted connections: connect with TLS"
    )
    with pytest.raises((EOFError, ConnectionError)):
        plain("ping")
    assert good("ping") == "PONG"


def test_a_client_with_tls_is_refused_by_a_port_without(launch, ports, tmp_path):
    config = tmp_path / "dkv.yaml"
    lines = ["cluster: demo", "cluster_id: 6f1c2e07d3b9a845", "replication: 1", "node: n1"]
    address = f'{{address: "127.0.0.1:{ports[0]}", plain: "127.0.0.1:{ports[1]}"}}'
    config.write_text("\n".join([*lines, "data: data", "nodes:", f"  n1: {address}", ""]))
    launch("--config", config).await_log("node n1 of cluster demo")
    good = Client(ports[1])
    with pytest.raises((ssl.SSLError, ConnectionError)):
        Client(ports[1], ssl.create_default_context())
    assert good("ping") == "PONG"
    assert "WRONGPASS" in good("auth", "alice", "open sesame")


@pytest.mark.slow
def test_new_certificates_are_used_without_a_restart(secured):
    def serial():
        return secured.connect().socket.getpeercert()["serialNumber"]

    former, open_before = serial(), secured.connect("n2")
    tls.issue(secured.certificates, {"n1": ["127.0.0.1"]}, [])
    wait_until(lambda: serial() != former, "the new certificate is shown")
    assert open_before("ping") == "PONG"


def test_anybody_may_ask_for_the_health_but_only_users_for_the_metrics(secured):
    def ask(path, login="", certificate=None):
        client = secured.connect(certificate)
        encoded = base64.b64encode(login.encode()).decode()
        header = f"Authorization: Basic {encoded}\r\n" if login else ""
        head = f"GET {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n"
        client.socket.sendall(head.encode())
        status, body = client.file.readline().decode(), client.file.read().decode()
        assert ("dkv_uptime_seconds" in body) == (path == "/metrics" and " 200 " in status)
        return status.split()[1]

    assert ask("/health") == "200"
    assert ask("/metrics") == "401"
    for login in ("alice:wrong", "alice:", ":", "alice", "a" * 600 + ":", "bob:open sesame"):
        assert ask("/metrics", login) == "401"
    assert ask("/metrics", "alice:open sesame") == "200"
    assert ask("/metrics", certificate="reports") == "200"
    assert ask("/metrics", "alice:wrong", certificate="reports") == "401"
    assert ask("/metrics", certificate="unknown") == "401"


@pytest.mark.slow
def test_the_python_client_logs_in_to_publish_and_subscribe(secured):
    with dkv.connect(
        f"127.0.0.1:{secured.port}",
        tls={"authority": secured.certificates / "authority.pem"},
        user="alice",
        password="open sesame",
        timeout=TIMEOUT_S,
    ) as alice:
        wait_for_success(lambda: alice.publish("app:news", "nobody listens"))
        with alice.subscribe("app:news", timeout=TIMEOUT_S) as news:
            assert alice.publish("app:news", "hello") == 1 and next(news).value == b"hello"
        for refused in (lambda: alice.subscribe("other"), lambda: alice.publish("other", "")):
            with pytest.raises(dkv.PermissionDeniedError, match="alice"):
                refused()


@pytest.mark.slow
def test_statistics_show_a_user_only_its_keys_and_connections(secured, ports):
    """The admin "cache" may not read database 0, and "reports" may read all of it."""
    admin, reports, alice = secured.connect("cache"), secured.connect("reports"), secured.connect()
    assert alice("slowlog", "get").startswith("NOAUTH")
    assert admin("config", "set", "slowlog-log-slower-than", "0") == "OK"
    assert alice("auth", "alice", "open sesame") == "OK"
    wait_until(lambda: reports("get", "salaries") is reports("get", "app:1") is None, "two reads")
    assert admin("slowlog", "reset") == "OK"
    assert reports("get", "salaries") is reports("get", "app:1") is None

    def entries(client):
        return [(words, bool(address)) for *_, words, address, _ in client("slowlog", "get")]

    assert entries(reports) == [(["GET", "app:1"], True), (["GET", "salaries"], True)]
    assert entries(admin) == [(["GET"], True), (["GET"], True)]
    assert entries(alice) == [(["GET", "app:1"], False)] and alice("slowlog", "len") == 1
    assert alice("object", "freq", "app:1") > 0
    for words in ("object freq salaries", "slowlog reset", "config set slowlog-log-slower-than 1"):
        assert alice(*words.split()).startswith("NOPERM")

    authority = {"authority": str(secured.certificates / "authority.pem")}
    login = {"user": "alice", "password": "open sesame"}
    with dkv.connect(f"127.0.0.1:{ports[0]}", tls=authority, **login) as client:
        before = client.top(0)
        assert reports("get", "salaries") is reports("get", "app:1") is None
        top = client.top(0, since=before)
    assert [one.key for one in top.hot_keys] == [b"app:1"]
    assert {one.user for one in top.clients} == {"alice"}
    assert top.slow and not re.search("salaries|reports|sesame", str(top.to_dict()))

    assert alice("client", "kill", "user", "reports") == 0 and reports("ping") == "PONG"
    assert admin("client", "kill", "user", "reports") == 1
    secured.log.await_log("asks this node to close the connections of clients")
