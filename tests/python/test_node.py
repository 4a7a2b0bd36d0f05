"""dkv.Node: a node inside the process of the test."""

import contextlib
import os
import socket
from pathlib import Path

import pytest
import yaml
from processes import free_ports

import dkv
from dkv import errors
from dkv._cluster import node_config


def test_a_node_serves_and_keeps_its_data(ring: dkv.Ring, tmp_path: Path) -> None:
    with dkv.Node("n1", ring, data=tmp_path / "n1") as node, dkv.connect(node.address) as client:
        assert node.running
        client.put("key", b"value")
    assert not node.running
    with dkv.Node("n1", ring, data=tmp_path / "n1") as node, dkv.connect(node.address) as client:
        assert client.get("key") == b"value"


def test_a_node_can_be_stopped_twice_or_dropped_without_stop(
    ring: dkv.Ring, tmp_path: Path
) -> None:
    node = dkv.Node("n1", ring, data=tmp_path / "n1")
    node.stop()
    node.stop()
    node = dkv.Node("n1", ring, data=tmp_path / "n1")
    del node
    dkv.Node("n1", ring, data=tmp_path / "n1").stop()


def test_a_data_directory_in_use_is_refused(ring: dkv.Ring, tmp_path: Path) -> None:
    with (
        dkv.Node("n1", ring, data=tmp_path / "n1"),
        pytest.raises(errors.Error, match="n1"),
    ):
        dkv.Node("n1", ring, data=tmp_path / "n1", listen="127.0.0.1:0")


def test_a_node_has_logs_with_levels(ring: dkv.Ring, tmp_path: Path) -> None:
    with dkv.Node("n1", ring, data=tmp_path / "n1") as node:
        logs = node.logs()
    assert {level for level, _ in logs} <= {"error", "warning", "info", "debug"}
    assert all(text for _, text in logs)


def test_a_client_may_stop_reading_for_a_minute(tmp_path: Path) -> None:
    """The kernel must not end the connection meanwhile."""
    timeouts = []
    with free_ports(2) as ports:
        address, plain = (f"127.0.0.1:{port}" for port in ports)
        ring = dkv.Ring([dkv.Member("n1", address=address, plain=plain)], replication=1)
        with (
            dkv.Node("n1", ring, data=tmp_path / "n1"),
            socket.create_connection(("127.0.0.1", ports[1]), timeout=20) as client,
        ):
            client.sendall(b"PING\r\n")
            assert client.recv(100) == b"+PONG\r\n"
            for path in Path("/proc/self/fd").iterdir():
                with (
                    contextlib.suppress(OSError),
                    socket.socket(fileno=os.dup(int(path.name))) as other,
                ):
                    if other.getpeername() == client.getsockname():
                        option = other.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
                        timeouts.append(option)
    assert timeouts == [60_000]


def test_a_node_can_be_made_from_a_configuration(ring: dkv.Ring, tmp_path: Path) -> None:
    config = {
        "node": "n1",
        "data": "n1",
        "cluster": "test",
        "cluster_id": "6f1c2e07d3b9a845",
        "replication": 1,
        "nodes": {"n1": {"address": ring.members[0].address}},
    }
    with dkv.Node.from_config(config, tmp_path) as node, dkv.connect(node.address) as client:
        assert client.ring == ring
    with pytest.raises(errors.InvalidArgumentError, match="colour"):
        dkv.Node.from_config({**config, "colour": "red"}, tmp_path)
    for key in ("cluster", "data"):
        with pytest.raises(errors.InvalidArgumentError, match=f"{key} is missing"):
            dkv.Node.from_config({k: v for k, v in config.items() if k != key}, tmp_path)
    for wrong in (123456789012345, "6f1c", "0" * 16):
        with pytest.raises(errors.InvalidArgumentError, match="16 hexadecimal digits"):
            dkv.Node.from_config({**config, "cluster_id": wrong}, tmp_path)
    with pytest.raises(errors.PreconditionError, match="another cluster that is also named test"):
        dkv.Node.from_config({**config, "cluster_id": "f" * 16}, tmp_path)


def test_a_configuration_is_read_as_dkv_node_reads_it(ring, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PLACE", "place")
    text = f"""
        x-sizes: &sizes {{segment: 4MB, cache_memory: 1GB}}
        cluster: test
        replication: 1
        data: ~/${{PLACE}}
        tls: Off
        listen: 127.0.0.1
        durability: {{interval: 50}}
        limits: {{<<: *sizes, requests: 100}}
        nodes: {{n1: "{ring.members[0].address}"}}
    """
    (tmp_path / "dkv.yaml").write_text(text)
    for config in (tmp_path / "dkv.yaml", "dkv.yaml", yaml.safe_load(text)):
        read = node_config.read(config, tmp_path, "n1")
        assert read["limits"] == {"segment": 4 << 20, "cache_memory": 1 << 30, "requests": 100}
        assert (read["data"], read["ring"], read["interval"]) == (tmp_path / "place", ring, 0.05)
    with dkv.Node.from_config(tmp_path / "dkv.yaml", node="n1") as node:
        assert node.address == ring.members[0].address and (tmp_path / "place").is_dir()
    for more in ("timing: {ping_ms: 100}", "registry: etcd://127.0.0.1:1"):
        with pytest.raises(errors.InvalidArgumentError, match=f"only dkv-node supports {more[:6]}"):
            dkv.Node.from_config(yaml.safe_load(text) | yaml.safe_load(more), node="n1")
    (tmp_path / "dkv.yaml").write_text(text.replace("4MB", "4 pounds"))
    with pytest.raises(errors.InvalidArgumentError, match=r"dkv.yaml:2: segment: "):
        dkv.Node.from_config(tmp_path / "dkv.yaml", node="n1")


def test_a_mapping_may_have_paths_and_the_members_of_a_ring(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("below").mkdir()
    member = dkv.Member("n1", "127.0.0.1:1", token_name="former")
    config = {"node": "n1", "data": Path("zoë\n1"), "cluster": "test", "replication": 1}
    for nodes in ([member], {"n1": {"address": member.address, "token_name": "former"}}):
        read = node_config.read(config | {"nodes": nodes}, Path("below"), None)
        assert read["ring"].members == (member,) and read["data"] == Path("below/zoë\n1")


def test_a_node_that_is_not_in_the_ring_is_refused(ring: dkv.Ring, tmp_path: Path) -> None:
    with pytest.raises(errors.InvalidArgumentError, match="n2"):
        dkv.Node("n2", ring, data=tmp_path / "n2")
    assert not (tmp_path / "n2").exists()
