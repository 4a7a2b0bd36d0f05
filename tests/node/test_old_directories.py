"""Nodes that start with a data directory from other addresses, or from another cluster."""

import contextlib
import signal

import pytest
from processes import PATIENCE_S, free_ports, wait_for_success

import dkv

IDS = ("n1", "n2", "n3")
KEYS = {f"key {i}": b"value %d" % i for i in range(50)}


def addresses_of(ports):
    return {id: f"127.0.0.1:{port}" for id, port in zip(IDS, ports, strict=False)}


def write_file(directory, id, addresses, cluster_id="00000000000000a1"):
    directory.mkdir(exist_ok=True)
    nodes = {one: {"address": address} for one, address in addresses.items()}
    file = directory / f"{id}.yaml"
    file.write_text(
        f"cluster: c\ncluster_id: '{cluster_id}'\nreplication: {len(nodes)}\nnodes: {nodes}\n"
        f"node: {id}\ndata: {id}\n"
    )
    return file


@contextlib.contextmanager
def running(launch, directory, addresses, *options, **file):
    """Runs a cluster, and yields a client."""
    nodes = [
        launch("--config", write_file(directory, id, addresses, **file), *options)
        for id in addresses
    ]
    for node in nodes:
        node.await_log("listening")
    with dkv.connect(list(addresses.values())) as client:
        wait_for_success(lambda: client.put("started", "yes"))
        yield client
    assert [node.stop(signal.SIGTERM) for node in nodes] == [0] * len(nodes)


def test_a_stopped_cluster_gets_new_addresses_only_with_the_option(launch, tmp_path):
    with free_ports(6) as ports:
        old, new = addresses_of(ports[:3]), addresses_of(ports[3:])
        with running(launch, tmp_path, old) as client:
            client.put_many(KEYS)
            client.plan(weights={"n1": 2}).apply()

        with running(launch, tmp_path / "other", {"n1": old["n1"]}):  # takes the former port
            node = launch("--config", write_file(tmp_path, "n1", new))
            assert node.process.wait(PATIENCE_S) == 5
            assert "cannot listen" in (last := node.log.splitlines()[-1])
            assert "--new-addresses" in last

        incomplete = write_file(tmp_path, "n1", addresses_of(ports[3:5]))
        node = launch("--config", incomplete, "--new-addresses")
        assert node.process.wait(PATIENCE_S) == 2 and "n3 is missing" in node.log
        foreign = write_file(tmp_path, "n1", new, "00000000000000a2")
        node = launch("--config", foreign, "--new-addresses")
        assert node.process.wait(PATIENCE_S) == 3 and "another cluster" in node.log

        for options in (["--new-addresses"], []):
            with running(launch, tmp_path, new, *options) as client:
                assert {one.id: one.address for one in client.ring.members} == new
                assert client.ring.members[0].weight == 2
                assert client.get_many(list(KEYS), read="all") == list(KEYS.values())


@pytest.mark.parametrize("was_changed", [False, True])
def test_a_node_with_an_old_directory_does_not_wait_to_join(launch, tmp_path, ports, was_changed):
    """After a change, the directory has a cluster map with which the node could run."""
    with running(launch, tmp_path / "old", {"n2": f"127.0.0.1:{ports[1]}"}) as client:
        if was_changed:
            client.plan(weights={"n2": 2}).apply()
    seed = f"127.0.0.1:{ports[0]}"
    with running(launch, tmp_path / "new", {"n1": seed}, cluster_id="00000000000000a2"):
        node = launch("--join", seed, "--node", "n2", "--data", tmp_path / "old/n2")
        assert node.process.wait(PATIENCE_S) == 3
        assert "needs an empty data directory" in node.log and "waits to join" not in node.log
