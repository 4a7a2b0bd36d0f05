"""Addresses that change, name servers that fail, and forwarded ports. Each test has its network."""

import contextlib
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import portable_site
import pytest
import redis
from machines import run_in_network
from pods import NameServer, Pod, forward, programs
from processes import wait_for_success, wait_until

import dkv
import dkv.backup
from dkv import node_program

CONNECT = "client = dkv.connect(seed := {!r}, timeout=20)"  # a silent name server takes 60 s

USE = """
items = {b"key%d" % i: seed.encode() for i in range(30)}
client.put_many(items)
assert dict(client.scan("key")) == items
assert all(status.node_id == node for node, status in client.status().items())
assert client.command("EVAL", "return redis.call('GET', KEYS[1])", 1, "key0") == seed.encode()
async def main():
    async with dkv.aio.connect(seed, timeout=20) as other:
        assert await other.get_many(items) == list(items.values())
        assert {key async for key in other.keys("key")} == set(items)
        with client.subscribe("news") as news:
            await other.publish("news", seed)
            assert next(news).value == seed.encode()
asyncio.run(main())
"""

NO_NAME = """
import time
deadline = time.monotonic() + 20
while time.monotonic() < deadline:  # the last answer is used while a delayed lookup is pending
    try:
        dkv.connect(seed, timeout=20).close()
    except dkv.UnavailableError as error:
        assert "host name" in str(error)
        break
else:
    raise AssertionError("it still connects")
"""

LARGE = """
large = {f"large{i}": bytes(range(i, i + 200)) * 5000 for i in range(8)}
client.put_many(large)
assert client.get_many(large) == list(large.values())
client.delete_many(large)
"""


@pytest.fixture(scope="module")
def portable(tmp_path_factory):
    built = portable_site.build(tmp_path_factory.mktemp("p"), like_windows=True, runs_nodes=False)
    return built["PYTHONPATH"]


def addresses(count):
    return {f"n{i}": f"10.0.0.{i}" for i in range(1, count + 1)}


@contextlib.contextmanager
def pods(network, count, tls="", host="n{}.test", **variables):
    """They may not have met each other yet."""
    variables["NODES"] = ",".join(f"n{i}={host.format(i)}:7001" for i in range(1, count + 1))
    if tls:
        variables["TLS"] = os.environ["DKV_TLS"] = str(network.directory / "certificates")
        dkv.tls.issue(variables["TLS"], dict.fromkeys(addresses(count), ()))
    with contextlib.ExitStack() as stack:
        yield [
            stack.enter_context(Pod(network, ip, ID=id, CLUSTER_ID="6f1c2e07d3b9a845", **variables))
            for id, ip in addresses(count).items()
        ]


def await_cluster(seed="10.0.0.1:7001"):
    def use():
        with dkv.connect(seed, timeout=20) as client:
            client.put_many({f"probe{i}": "" for i in range(30)})
            list(client.keys())

    wait_for_success(use)


def run_commands(seed, portable):
    for path in ("", portable):

        def run(*words, path=path):
            command = ["env", f"PYTHONPATH={path}", sys.executable, "-m", "dkv", "--timeout=20"]
            return subprocess.check_output([*command, "--connect", seed, *words], text=True)

        assert len(run("ls", "key").split()) == 30
        run("export", file := f"export{len(path)}.dkv")
        run("del", "key7")
        run("import", file, "--restore")
        assert run("get", "key7") == seed
        run("status")
    with dkv.connect(seed, timeout=20) as client:  # this opens a client of the other database
        dkv.backup.import_file(client, file, database=1)
    with dkv.connect(seed, timeout=20, database=1) as client:
        assert client.get("key7") == seed.encode()


def new_address(network, portable, tls, replication="3"):
    """DNS never learns the new address. At first the old one is silent; then it has no record."""
    server = NameServer(network, addresses(3))
    with pods(network, 3, tls, REPLICATION=replication) as (*_, n3), programs(portable) as run:
        await_cluster()
        run(CONNECT.format("n1.test:7001") + USE)
        for ip in ("10.0.0.23", "10.0.0.33"):
            n3.stop()
            n3.start(ip)
            if replication == "1":
                await_cluster()
            run(USE)
            server.addresses.pop("n3", None)


def stranger_at_old_address(network, _portable, tls):
    """A node of another cluster gets the address that DNS still has, and none of our writes."""
    NameServer(network, addresses(3))
    with pods(network, 3, tls) as (*peers, n3):
        await_cluster()
        n3.stop()
        n3.connect("10.0.0.23")
        other = {"TLS": network.directory / "other"} if tls else {}
        dkv.tls.issue(network.directory / "other", {"n3": ()})
        with Pod(network, "10.0.0.9", ID="n3", NODES="n3=10.0.0.9:7001", **other) as stranger:
            stranger.shell("ip address add 10.0.0.3/24 dev eth0")
            for machine in (network, *peers):
                machine.shell("ip neigh flush all")
            n3.start("10.0.0.23")
            await_cluster()
            with dkv.connect("10.0.0.9:7001", tls=other.get("TLS", ""), timeout=20) as client:
                assert not list(client.keys())


def twin_while_member_is_down(network, _portable):
    """An empty node with the id of n3 is refused until DNS has its address."""
    server = NameServer(network, addresses(3))
    with pods(network, 3) as (*_, n3):
        await_cluster()
        n3.stop()
        with Pod(network, "10.0.0.9", **n3.variables) as twin, redis.Redis(twin.ip, 8001) as port:

            def is_refused():
                try:
                    port.incr("counter")
                except redis.ResponseError as error:
                    return "cannot reach this node at its address" in str(error)
                raise AssertionError("the twin serves")

            wait_until(is_refused, "the twin is refused")
            server.addresses["n3"] = twin.ip
            await_cluster()


def slow_lookups(network, portable):
    """They take longer than a node or a client waits for one connection."""
    NameServer(network, addresses(3)).delay_s = 5.5
    with pods(network, 3), programs(portable) as run:
        await_cluster()
        run(CONNECT.format("n1.test:7001") + USE)


def dns_is_down(network, portable, state):
    """All nodes restart meanwhile: one at a time, and then together."""
    server = NameServer(network, addresses(3))
    with pods(network, 3) as nodes, programs(portable) as run:
        await_cluster()
        run(CONNECT.format("n1.test:7001") + USE)
        server.state = state
        for pod in nodes:
            pod.stop()
            pod.start()
            run(USE)
        for pod in nodes:
            pod.stop()
            with (pod.directory / "data/addresses").open("ab") as file:
                file.write(b"n2.test nonsense:0\n" + bytes(range(256)) * 9)
        for pod in nodes:
            pod.start()
        await_cluster()


def dns_catches_up(network, portable):
    """The last answer gives way to a later one, and to the word that there is no such name."""
    server = NameServer(network, addresses(1))
    with pods(network, 1) as (n1,), programs(portable) as run:
        run(CONNECT.format("n1.test:7001") + USE)
        n1.stop()
        n1.start("10.0.0.21")
        server.addresses["n1"], server.delay_s = n1.ip, 0.5
        run(USE)
        server.addresses, server.delay_s = {}, 0
        run(NO_NAME)


def two_containers(network, portable):
    """Both advertise 127.0.0.1:7001, and neither has a cluster id."""
    with Pod(network, "10.0.0.1"), Pod(network, "10.0.0.2"), programs(portable) as run:
        for port in (7001, 8001):
            forward(port, "10.0.0.1", port)
            forward(20000 + port, "10.0.0.2", port)
        for seed in ("10.0.0.2:7001", "127.0.0.1:28001", "127.0.0.1:27001"):
            run(CONNECT.format(seed) + USE)
        with redis.Redis("10.0.0.1", 8001) as first:
            assert first.keys() == []


def single_node_grows(network, portable):
    """Its clients came through a forwarded port, which now leads to only one of the nodes."""
    with pods(network, 1, host="10.0.0.{}") as (n1,), programs(portable) as run:
        forward(27001, n1.ip, 7001)
        run(CONNECT.format("127.0.0.1:27001") + USE)
        with dkv.connect("10.0.0.1:7001", timeout=20) as client:
            change = client.plan(add=dkv.Member("n2", "10.0.0.2:7001"))
            with ThreadPoolExecutor(1) as thread:
                applied = thread.submit(change.apply)
                with Pod(network, "10.0.0.2", ID="n2", JOIN="10.0.0.1:7001"):
                    applied.result()
                    run(USE + "assert len(client.nodes) == 2")


def tunnel(network, portable, tls, host, port):
    """One forwarded port leads to four nodes with two copies. The client finds no other."""
    NameServer(network, {})
    with pods(network, 4, tls, host, REPLICATION=2) as nodes, programs(portable) as run:
        for pod in nodes:
            pod.set_hosts({f"{id}.test": ip for id, ip in addresses(4).items()})
        for pod in nodes[1:]:  # a firewall that drops packets
            network.shell(f"ip neigh replace {pod.ip} lladdr 02:00:00:00:00:ff dev hub")
        connections = forward(7001, "10.0.0.1", int(port))
        await_cluster()
        run(CONNECT.format("localhost:7001") + USE + LARGE)
        connections.clear()
        run("assert dict(client.scan()).keys() >= items.keys()")
        assert len(connections) <= 4 * len(nodes)  # not one for each page
        if port == "8001":  # this takes long
            run_commands("localhost:7001", portable)
        nodes[-1].stop()
        run("assert client.status()['n4'] is None and dict(client.scan('key')) == items")


def same_ports_as_here(network, portable):
    """A tunnel leads to nodes on loopback, whose ports belong to another cluster here."""
    variables = {"NODES": "n1=127.0.0.1:7001,n2=127.0.0.1:7002", "REPLICATION": 1}
    with (
        Pod(network, "10.0.0.1", ID="n1", **variables) as n1,
        Pod(network, "10.0.0.2") as other,
        programs(portable) as run,
    ):
        settings = [f"DKV_NODE_{name}={value}" for name, value in variables.items()]
        command = [*n1.enter, *settings, node_program.path(), "--node=n2", "--data=second"]
        for port in (7001, 7002, 8001, 8002):
            forward(port, other.ip, 8001)
        forward(27001, n1.ip, 7001)
        with subprocess.Popen(command) as n2, contextlib.ExitStack() as stack:
            stack.callback(n2.kill)
            await_cluster("127.0.0.1:27001")
            run(CONNECT.format("127.0.0.1:27001") + USE)
        with redis.Redis(other.ip, 8001) as local:
            assert local.keys() == []


def case(tier, function, *arguments):
    name = "-".join([function.__name__, *filter(None, arguments)])
    return pytest.param(function, arguments, marks=getattr(pytest.mark, tier), id=name)


@pytest.mark.parametrize(
    ("function", "arguments"),
    [
        case("long", new_address, "tls"),
        case("release", new_address, "", "1"),
        case("release", stranger_at_old_address, ""),
        case("long", stranger_at_old_address, "tls"),
        case("long", twin_while_member_is_down),
        case("release", slow_lookups),
        case("long", dns_is_down, "silent"),
        case("release", dns_is_down, "fails"),
        case("release", dns_catches_up),
        case("long", two_containers),
        case("release", single_node_grows),
        case("long", tunnel, "tls", "n{}.test", "7001"),
        case("release", same_ports_as_here),
        case("release", tunnel, "", "10.0.0.{}", "8001"),
    ],
)
def test_nodes_and_all_clients_find_their_way(function, arguments, portable, tmp_path):
    run_in_network(function, 0, tmp_path, portable, *arguments)
