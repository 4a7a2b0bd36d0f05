"""Host names with silent addresses, or only IPv6 ones. Each test has its own network."""

import json
import socket
import subprocess
import sys
from pathlib import Path

import portable_site
import pytest
from machines import in_network, run_in_network
from processes import PATIENCE_S, wait_for_success

import dkv

pytestmark = pytest.mark.skipif(not Path("/proc/net/if_inet6").exists(), reason="needs IPv6")

SILENT = ["fd00::a", "fd00::b", "fd00::c"]

USE_BOTH_CLIENTS = """
import asyncio, sys, dkv
with dkv.connect(sys.argv[1], tls=sys.argv[2], timeout=30) as client:
    client.put("key", "value")
    assert client.publish("news", "hello") == 0
async def main():
    async with dkv.aio.connect(sys.argv[1], tls=sys.argv[2], timeout=30) as client:
        assert await client.get("key") == b"value" and await client.publish("news", "hello") == 0
asyncio.run(main())
"""


def name_machines(network):
    """many.test is db1, after addresses that drop all packets. six.test is db2, only by IPv6."""
    hosts = "".join(f"{ip} many.test\n" for ip in [*SILENT, "10.0.0.1"]) + "fd00::2 six.test\n"
    db1, db2 = network.servers.values()
    for machine, device, number in ((network, "hub", 100), (db1, "eth0", 1), (db2, "eth0", 2)):
        machine.shell(f"ip addr add fd00::{number}/64 dev {device} nodad")
        for ip in SILENT:
            machine.shell(f"ip neigh add {ip} lladdr 02:00:00:00:00:ff dev {device}")
    for server in (db1, db2):
        (server.etc / "hosts").write_text(hosts)
        (server.etc / "host.conf").write_text("multi on\n")
        (server.etc / "nsswitch.conf").write_text("hosts: files\n")
    (network.directory / "hosts").write_text(hosts)
    found = socket.getaddrinfo("many.test", 1, type=socket.SOCK_STREAM)
    assert found[0][4][0] in SILENT


def use(cluster):
    for node in cluster:
        with dkv.connect(
            cluster.address(node), tls=cluster.tls or "", timeout=PATIENCE_S
        ) as client:
            wait_for_success(lambda client=client: client.put("key", "value"))
            assert all(client.status(timeout=PATIENCE_S).values())


def use_client_ports(network, portable):
    name_machines(network)
    with dkv.Cluster(machines=["db1=many.test", "db2=six.test"]) as cluster:
        use(cluster)
        for environment in (None, json.loads(portable)):
            command = [sys.executable, "-c", USE_BOTH_CLIENTS, "many.test:7001", cluster.tls]
            subprocess.run(command, env=environment, check=True)


@pytest.mark.long
def test_nodes_and_all_clients_pass_over_silent_addresses(tmp_path, tmp_path_factory):
    built = portable_site.build(tmp_path_factory.mktemp("p"), like_windows=True, runs_nodes=False)
    run_in_network(use_client_ports, 2, tmp_path, json.dumps({"PYTHONPATH": built["PYTHONPATH"]}))


@pytest.mark.release
@in_network(2)
def test_grpc_clients_do_so_too_and_find_a_node_again(network):
    name_machines(network)
    for tls, six in ((True, "fd00::2"), (False, "six.test")):
        machines = ["db1=many.test", f"db2={six}"]
        with dkv.Cluster(machines=machines, plain=False, tls=tls) as cluster:
            use(cluster)
            with cluster.client(timeout=PATIENCE_S) as client:
                assert client.status(timeout=PATIENCE_S)["n1"]
                cluster.kill("n1")
                for _ in range(2):  # the second call waits for a lookup
                    assert client.status(timeout=0.3)["n1"] is None
                cluster.start("n1")
                wait_for_success(lambda client=client: client.put("key", "again"))
                assert client.status(timeout=PATIENCE_S)["n1"]
