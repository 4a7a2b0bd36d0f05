"""Host names in the addresses of nodes: unknown ones, changing ones, and those of loopback."""

import pytest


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
