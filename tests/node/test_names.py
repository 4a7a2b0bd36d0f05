"""Host names in the addresses of nodes: unknown ones, changing ones, and those of loopback."""

import signal

import pytest
from machines import Machine

from dkv import node_program


def configure(directory, nodes, more="", replication=1):
    """Writes dkv.yaml for the node n1. `nodes` is YAML."""
    head = "cluster: demo\ncluster_id: 6f1c2e07d3b9a845\nnode: n1\ndata: data\n"
    head += f"replication: {replication}\n"
    (directory / "dkv.yaml").write_text(f"{head}nodes: {{{nodes}}}\n{more}\n")


def test_the_log_says_why_another_node_cannot_be_reached(launch, machine, tmp_path):
    addresses = ["127.0.0.1:7001", "127.0.0.1:7002", "unknown.test:7001", "192.0.2.1:7001"]
    nodes = ", ".join(f"n{i}: {{address: '{a}'}}" for i, a in enumerate(addresses, 1))
    configure(tmp_path, nodes, replication=4)
    node = launch("--config", "dkv.yaml", enter=machine.enter)
    node.await_log("listening")
    machine.python("""
        import contextlib
        with dkv.connect("127.0.0.1:7001") as client, contextlib.suppress(dkv.UnavailableError):
            client.put("key", "value")  # the node warns only of nodes that it needs
    """)
    node.await_log(
        "node n2 is down: the connection was refused",
        "node n3 is down: its host name cannot be resolved",
        "node n4 is down: there is no route",
    )


@pytest.mark.parametrize("plain", ["", ", plain: 'db.test:8001'"], ids=["gRPC", "client port"])
def test_a_client_follows_a_name_to_its_new_address(machine, tmp_path, plain):
    """For a while the name is unknown. By default, gRPC would resolve it only every 30 seconds."""
    configure(tmp_path, f"n1: {{address: 'db.test:7001'{plain}}}")
    machine.python("""
        import contextlib, pathlib, processes

        def start(ip):
            pathlib.Path("hosts").write_text(ip + " db.test\\n")
            node = processes.Running(pathlib.Path("log"), "--config", "dkv.yaml")
            stack.callback(node.close)
            node.await_log("listening")
            return node

        def read():
            with contextlib.suppress(dkv.UnavailableError, dkv.TimeoutError):
                return client.get("key", timeout=0.3)

        with contextlib.ExitStack() as stack:
            node = start("127.0.0.21")
            client = stack.enter_context(dkv.connect("db.test:7001"))
            client.put("key", "value")
            node.close()
            pathlib.Path("hosts").write_text("")
            assert read() is None and read() is None
            start("127.0.0.22")
            assert wait_until(read, "the client finds the node", 20) == b"value"
    """)


@pytest.mark.parametrize(
    ("grpc", "plain", "more", "warns"),
    [
        ("db1", "db1", "", True),
        ("db1", "db1", "listen: 0.0.0.0:7001", True),  # the client port is left
        ("db1", "db1", "listen: 0.0.0.0", False),
        ("localhost", "127.0.1.1", "", False),
    ],
)
def test_a_node_warns_if_its_own_name_is_loopback(launch, machine, grpc, plain, more, warns):
    machine.set_hosts({"db1": "127.0.1.1"})
    configure(machine.directory, f"n1: {{address: '{grpc}:7001', plain: '{plain}:8001'}}", more)
    options = ("--config", "dkv.yaml", "--insecure")
    checked = machine.run(node_program.path(), *options, "--check")
    assert checked.returncode == 0
    node = launch(*options, enter=machine.enter)
    node.await_log("listening")
    assert node.stop(signal.SIGTERM) == 0
    for said in (checked.stderr, node.log):
        assert ("set `listen: 0.0.0.0`" in said) == warns, said


@pytest.mark.slow
def test_listen_opens_both_ports_of_all_members_to_other_machines(launch, machine, tmp_path):
    nodes = [f"n{i}: {{address: 'db1:700{i}', plain: 'db1:800{i}', host: db1}}" for i in (1, 2)]
    with Machine(tmp_path / "db1", machine) as db1, Machine(tmp_path / "app", machine) as app:
        db1.connect("10.9.0.1")
        db1.set_hosts({"db1": "127.0.1.1"})
        app.connect("10.9.0.2")
        app.set_hosts({"db1": "10.9.0.1"})
        configure(db1.directory, ", ".join(nodes), "listen: 0.0.0.0", replication=2)
        running = launch("--config", "dkv.yaml", "--members", "2", "--insecure", enter=db1.enter)
        running.await_log("n1: listening", "n2: listening")
        app.python("""
            import redis
            with dkv.connect("db1:7002") as client:
                wait_for_success(lambda: client.put("key", "value"))
            assert [redis.Redis("db1", port).get("key") for port in (8001, 8002)] == [b"value"] * 2
        """)


@pytest.mark.parametrize("listen", ["'::'", "'[::]'"])
def test_listen_takes_ipv6_and_adds_no_client_port(launch, machine, listen):
    if "::1" not in machine.shell("ip address"):
        pytest.skip("this system has no IPv6")
    configure(machine.directory, "n1: {address: 'db1:7001'}", f"listen: {listen}")
    node = launch("--config", "dkv.yaml", "--insecure", enter=machine.enter)
    node.await_log("listening on [::]:7001, node n1")


def test_a_node_listens_on_a_name_that_has_the_same_address_twice(launch, machine):
    (machine.directory / "hosts").write_text("127.0.0.5 db1\n" * 2)
    configure(machine.directory, "n1: {address: 'db1:7001', plain: 'db1:8001'}")
    launch("--config", "dkv.yaml", enter=machine.enter).await_log("listening")
