"""Connects the nodes and clients of a cluster through a relay.

Each node's configuration contains the relay's addresses for its peers. A client takes the addresses
of the nodes from the cluster map, but a node's map contains the addresses that only this node may
use. So the client gets its map from a small server in this file instead: the same map, but with the
client's own addresses.
"""

import contextlib
import itertools
from collections.abc import Iterator, Mapping
from concurrent import futures

import grpc

import dkv
from chaos.relay import HOST, Relay

MAP = "/dkv.v1.KV/Map"


@contextlib.contextmanager
def relayed(
    cluster: dkv.Cluster, clients: tuple[str, ...], delay_s=0.0, pairs=None
) -> Iterator[Relay]:
    """Restarts the nodes of `cluster` with a relay between them and `clients`, or only `pairs`."""
    ports = {node: int(address.split(":")[1]) for node, address in cluster.addresses.items()}
    ends = itertools.product(cluster.nodes + clients, cluster.nodes)
    pairs = pairs or [(a, b) for a, b in ends if a != b]
    with Relay({(a, b): ports[b] for a, b in pairs}, delay_s) as relay:
        for node in cluster.nodes:
            cluster.stop(node)
            file = cluster.configuration(node)
            addresses = {
                cluster.address(peer): relay.address(node, peer)
                for peer in cluster.nodes
                if (node, peer) in pairs
            }
            file.write_bytes(replaced(file.read_bytes(), addresses))
        for node in cluster.nodes:
            cluster.start(node)
        yield relay


def connect(cluster: dkv.Cluster, relay: Relay, name: str | None) -> "dkv.Client":
    """Returns a client that connects through the relay as `name`, or directly if that is None."""
    with seed_address(cluster, relay, name) as address:
        return dkv.connect(address)


@contextlib.contextmanager
def seed_address(cluster: dkv.Cluster, relay: Relay, name: str | None) -> Iterator[str]:
    """Yields an address from which any number of clients get the map that `connect` uses."""
    seed, *others = cluster.nodes
    addresses = {
        relay.address(seed, node): relay.address(name, node) if name else cluster.address(node)
        for node in others
    }
    if name:
        addresses[cluster.address(seed)] = relay.address(name, seed)
    with grpc.insecure_channel(cluster.address(seed)) as channel:
        answer = replaced(channel.unary_unary(MAP)(b"", wait_for_ready=True), addresses)
    with map_server(answer) as address:
        yield address


def replaced(text: bytes, addresses: Mapping[str, str]) -> bytes:
    """Replaces addresses. All have the same length, so this also works in a serialised message."""
    for old, new in addresses.items():
        assert len(old) == len(new) and text.count(old.encode()) == 1, (text, old, new)
        text = text.replace(old.encode(), new.encode())
    return text


@contextlib.contextmanager
def map_server(answer: bytes) -> Iterator[str]:
    """Runs a server that answers every request for the map with `answer`; yields its address."""
    server = grpc.server(futures.ThreadPoolExecutor(1))
    server.add_generic_rpc_handlers([MapHandler(answer)])
    port = server.add_insecure_port(f"{HOST}:0")
    server.start()
    try:
        yield f"{HOST}:{port}"
    finally:
        server.stop(None).wait()


class MapHandler(grpc.GenericRpcHandler):
    """Answers requests for the cluster map, and no others."""

    def __init__(self, answer):
        self.answer = answer

    def service(self, details):
        if details.method != MAP:
            return None
        return grpc.unary_unary_rpc_method_handler(lambda request, context: self.answer)
