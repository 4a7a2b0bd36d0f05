"""Given a `Ring`, a `Cluster` and a `World` place keys exactly as that ring does."""

import pytest
from machines import in_network

import dkv
from dkv import InvalidArgumentError, Member, Ring
from dkv._cluster import node_config
from dkv.sim import World

KEYS = [f"key:{i}" for i in range(5000)]
ZONED = {
    "a": {"zone": "x", "weight": 3},
    "b": {"zone": "x"},
    "c": {"zone": "y"},
    "d": {"zone": "y"},
}
RINGS = {
    "few tokens, zones and weights": Ring(ZONED, 2, tokens=3),
    "teams": Ring(5, 2, teams=True),
    "one copy": Ring(["west", "east"], 1),
    "after a join": Ring(3, 2).what_if(add=1).ring,
    "teams after a change": Ring(5, 2, teams=True).what_if(remove="n1").ring,
    "a token name": Ring([Member("n1", token_name="n0"), Member("n2")], 1),
}
KINDS = [dkv.Cluster, World]


def places(ring):
    return ring.nodes, ring.replication, ring.teams, [ring.replicas(key) for key in KEYS]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("name", RINGS)
def test_the_nodes_hold_the_keys_that_the_ring_gives_them(kind, name):
    ring = RINGS[name]
    with kind(ring) as cluster, cluster.client() as client:
        assert places(cluster.ring) == places(client.ring) == places(ring)
        for key in KEYS[:20]:
            assert set(client.put(key, "value").replicas) == set(ring.replicas(key))


def test_a_world_takes_the_ring_of_a_running_cluster():
    with dkv.Cluster(4, 2) as cluster:
        ring = cluster.ring
    with World(ring) as world, world.client() as client:
        assert places(client.ring) == places(ring)
        assert world.add() == "n5" and client.publish("news", "it has a client port") == 0
        assert places(client.ring) == places(ring.what_if(add=1).ring)


@pytest.mark.release
@in_network(3)
def test_machines_place_keys_as_the_ring_does(network):
    ring, machines = Ring(3, 2, tokens=4), ["db1", "db2", "db3"]
    directory = network.directory / "cluster"
    with dkv.Cluster(ring, machines=machines, faults=True, directory=directory) as cluster:
        assert places(cluster.ring) == places(ring)
    with dkv.Cluster.attach(directory) as cluster, cluster.client() as client:
        assert places(cluster.ring) == places(client.ring) == places(ring)
        cluster.partition(cluster.nodes, {client}, one_way=True)
        with pytest.raises(dkv.TimeoutError):
            client.increment("payments", timeout=0.5)
        cluster.destroy()
    with pytest.warns(RuntimeWarning, match="nodes that share a machine"):
        dkv.Cluster(ring, machines=machines[:2]).close()


@pytest.mark.slow
def test_a_directory_keeps_the_tokens_through_starts_and_changes(tmp_path):
    ring = Ring(3, 2, tokens=4)
    with dkv.Cluster(ring, directory=tmp_path) as cluster, cluster.client() as client:
        client.put("key", "value")
    for other in (Ring(3, 2), Ring(3, 2, tokens=5), Ring(3, 2, teams=True)):
        with pytest.raises(dkv.PreconditionError, match="belongs to a cluster with other"):
            dkv.Cluster(other, directory=tmp_path)
    with dkv.Cluster(ring, directory=tmp_path) as cluster:
        assert places(cluster.ring) == places(ring)
    with dkv.Cluster(directory=tmp_path) as cluster:
        assert places(cluster.ring) == places(ring)
        cluster.add()
    with dkv.Cluster(directory=tmp_path) as cluster, cluster.client() as client:
        assert places(cluster.ring) == places(ring.what_if(add=1).ring)
        assert client.get("key") == b"value"


def test_a_directory_that_0_6_made_from_a_ring_keeps_its_three_copies(tmp_path):
    with dkv.Cluster(4, directory=tmp_path) as cluster, cluster.client() as client:
        client.put("key", b"value")
    with pytest.warns(RuntimeWarning, match="keeps its 3 copies"):
        cluster = dkv.Cluster(Ring(4, 2), directory=tmp_path)
    with cluster, cluster.client() as client:
        assert client.get("key") == b"value" and client.ring.replication == 3


def test_a_directory_with_teams_refuses_a_ring_without(tmp_path):
    dkv.Cluster(2, 1, teams=True, directory=tmp_path).close()
    with pytest.raises(dkv.PreconditionError, match="2 nodes in teams"):
        dkv.Cluster(Ring(2, 1), directory=tmp_path)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("nodes", "options", "expected"),
    [
        (Ring(3, 2), {"replication": 3}, Ring(3, 3)),
        (Ring(3, 2, tokens=8), {"replication": 1}, Ring(3, 1, tokens=8)),
        (Ring(2, 1), {"teams": True}, Ring(2, 1, teams=True)),
        (Ring(2, 1, teams=True), {"teams": False}, Ring(2, 1, teams=True)),
        (Ring(2, 1, tokens=8).members, {"replication": 1, "teams": True}, Ring(2, 1, teams=True)),
    ],
)
def test_arguments_take_precedence_over_the_ring_as_in_0_6(kind, nodes, options, expected):
    made = kind(nodes, **options)
    getattr(made, "close", bool)()
    assert places(made.ring) == places(expected)


def test_a_file_with_tokens_gives_an_embedded_node_the_same_ring(tmp_path):
    file = tmp_path / "dkv.yaml"
    node = "{address: '127.0.0.1:1', token_name: former, token_indices: [1, 5]}"
    text = f"{{cluster: c, replication: 1, node: n1, data: n1, nodes: {{n1: {node}}}}}"
    file.write_text(text)
    (member,) = node_config.read(file, tmp_path, None)["ring"].members
    assert (member.token_name, member.token_indices) == ("former", (1, 5))
    file.write_text(text.replace("cluster: c", "cluster: c, teams: true"))
    with pytest.raises(InvalidArgumentError, match="teams choose their own tokens"):
        node_config.read(file, tmp_path, None)
