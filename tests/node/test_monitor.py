"""The rights for MONITOR, CLIENT UNBLOCK, tracking and keyspace notifications."""

import signal

import pytest
import redis
from processes import PATIENCE_S, wait_until

from dkv import tls

USERS = {
    "root": '{read: [""], write: [""], databases: all, scripts: true, admin: true}',
    "shop": '{read: ["app:"], write: ["app:"], admin: true}',
    "web": '{read: ["app:"], write: ["app:"]}',
}


class Client(redis.SSLConnection):
    """`client("get", "key")` returns the answer, or the text of the error."""

    def __call__(self, *words):
        self.send_command(*words)
        return self.read()

    def read(self):
        try:
            return self.read_response()
        except redis.ResponseError as error:
            return str(error)


class Node:
    def __init__(self, launch, ports, directory):
        self.port, self.certificates = ports[1], directory / "certs"
        tls.issue(self.certificates, {"n1": ["127.0.0.1"]}, list(USERS))
        self.file = directory / "dkv.yaml"
        self.head = "cluster: demo\nreplication: 1\nnode: n1\ndata: data\ntls: certs\nnodes:\n"
        self.head += f"  n1: {{address: '127.0.0.1:{ports[0]}', plain: '127.0.0.1:{ports[1]}'}}\n"
        self.write(USERS)
        self.running = launch("--config", self.file)
        self.running.await_log("node n1 of cluster demo")

    def write(self, users):
        lines = "".join(f"  {name}: {rights}\n" for name, rights in users.items())
        self.file.write_text(f"{self.head}users:\n{lines}")

    def connect(self, name):
        files = {"ssl_ca_certs": "authority.pem", "ssl_certfile": f"{name}.pem"}
        files |= {"ssl_keyfile": f"{name}.key"}
        options = {option: str(self.certificates / file) for option, file in files.items()}
        options |= {"protocol": 2, "decode_responses": True, "driver_info": None}
        return Client(host="127.0.0.1", port=self.port, socket_timeout=PATIENCE_S, **options)


@pytest.fixture
def node(launch, ports, tmp_path):
    return Node(launch, ports, tmp_path)


def lines_until_ping(monitor):
    """Without their time, address and quotes."""
    lines = (line.partition("] ")[2].replace('"', "") for line in iter(monitor.read, None))
    return list(iter(lines.__next__, "ping"))


def test_a_monitor_gets_only_what_its_user_may_read(node):
    root, shop, everything = node.connect("root"), node.connect("shop"), node.connect("root")
    assert (shop("acl", "whoami"), shop("monitor"), everything("monitor")) == ("shop", "OK", "OK")
    shown = ["set app:a 1", "mget app:a app:b", "publish app:c x", "keys app:*", "echo x"]
    hidden = [
        "set other 1",
        "mset app:a 1 other 2",
        "copy app:a app:b db 1",
        "sort app:l by other*",
        "eval return 1 app:a other",
        "evalsha 0 1 app:a other",
        "script load return",
        "publish other x",
        "pubsub numsub app:c other",
        "scan 0 match other",
        "command getkeys get other",
        "watch app:a other",
    ]
    last = ["multi", "get app:a", "select 1", "get app:a", "exec"]
    for command in *shown, *hidden, *last, "ping":
        root(*command.split())
    assert lines_until_ping(everything) == [*shown, *hidden, *last]
    last[3] = "get (redacted)"
    names = [f"{command.split()[0]} (redacted)" for command in hidden]
    assert lines_until_ping(shop) == [*shown, *names, *last]


def test_a_monitor_needs_an_admin_and_ends_with_that_right(node):
    web, shop = node.connect("web"), node.connect("shop")
    assert web("monitor").startswith("the user web may not monitor")
    assert shop("monitor") == "OK"
    node.running.await_log("asks this node to monitor")
    node.write(USERS | {"shop": USERS["web"]})
    node.running.process.send_signal(signal.SIGHUP)
    node.running.await_log("the users were read again")
    web("get", "app:a")
    with pytest.raises(redis.ConnectionError):
        shop.read()


def test_only_an_admin_unblocks_the_clients_of_other_users(node):
    web, shop = node.connect("web"), node.connect("shop")
    for owner, refused, allowed in ("root", web, shop), ("web", None, web):
        worker = node.connect(owner)
        unblock = ("client", "unblock", str(worker("client", "id")), "error")
        worker.send_command("blpop", "app:jobs", "0")
        wait_until(lambda: "blocked_clients:1" in shop("info", "clients"), "the worker waits")
        assert not refused or refused(*unblock).startswith("the user web may not")
        assert allowed(*unblock) == 1 and worker.read().startswith("UNBLOCKED")


def heard(subscriber):
    """The channels and messages before the event of the key `app:end`."""
    return list(iter(lambda: subscriber.read()[2:], ["__keyspace@0__:app:end", "set"]))


def test_a_subscriber_gets_only_the_events_of_its_keys(launch, ports, tmp_path):
    node = Node(launch, ports, tmp_path)
    root, web, everything = node.connect("root"), node.connect("web"), node.connect("root")
    assert root("config", "set", "notify-keyspace-events", "KEA") == "OK"
    assert "may not" in web("psubscribe", "_*")
    for subscriber in web, everything:
        assert subscriber("psubscribe", "__key*") == ["psubscribe", "__key*", 1]
    for line in "set secret 1", "rename secret app:a", "copy app:a app:b db 1":
        root(*line.split())
    assert root("publish", "__keyevent@0__:set", "secret") == 1
    root("set", "app:end", "")
    assert heard(web) == [
        ["__keyspace@0__:app:a", "rename_to"],
        ["__keyevent@0__:rename_to", "app:a"],
    ]
    assert web.read()[-1] == "app:end"
    assert len(heard(everything)) == 9

    # One user goes, and another one may now read all names, but only in database 0.
    shop = node.connect("shop")
    node.write({"root": USERS["root"], "shop": '{read: [""]}'})
    node.running.process.send_signal(signal.SIGHUP)
    wait_until(lambda: shop("get", "other") is None, "the users are reloaded")
    root("set", "app:late", "")
    with pytest.raises(redis.ConnectionError):
        web.read()
    for database in 0, 1:
        root("subscribe", f"__keyspace@{database}__:secret")
    assert shop("pubsub", "channels") == ["__keyspace@0__:secret"]


@pytest.mark.slow
def test_wildcards_and_prefixes_name_only_keys_that_the_user_may_read(launch, ports, tmp_path):
    node = Node(launch, ports, tmp_path)
    node.write(USERS | {"web": '{read: ["app:", "_"]}'})
    node.running.process.send_signal(signal.SIGHUP)
    node.running.await_log("the users were read again")
    root, events, notices = node.connect("root"), node.connect("web"), node.connect("web")
    assert root("config", "set", "notify-keyspace-events", "KA") == "OK"
    assert events("psubscribe", "_*") == ["psubscribe", "_*", 1]
    assert notices("client", "tracking", "on", "bcast", "redirect", notices("client", "id")) == "OK"
    notices("subscribe", "__redis__:invalidate")
    for line in "set secret 1", "copy secret app:a db 1", "set app:end 1":
        root(*line.split())
    assert heard(events) == [] and notices.read()[2] == ["app:end"]


def test_notices_go_only_to_connections_of_the_same_user(node):
    root = node.connect("root")
    on = ("client", "tracking", "on", "redirect")
    web, same = node.connect("web"), node.connect("root")
    assert "the same user" in root(*on, web("client", "id"))
    assert root(*on, same("client", "id")) == "OK"


def test_a_refused_read_is_not_tracked(node):
    web = node.connect("web")
    assert web("client", "tracking", "on") == "OK"
    for command in "get", "mget", "hgetall":
        assert "may not" in web(command, "secret")
    assert web("get", "app:a") is None
    assert "tracking_total_items:1\r" in web("info", "stats")
