"""Takes the node away that a Redis client uses, and checks that the client goes on.

A client is a program that gets the addresses of the nodes as its last arguments. Again and again,
it sets `key` and increments `turns`. It ignores errors, and its master has the name "shop".
`pytest -rP` shows how long it has needed.
"""

import contextlib
import subprocess
import time

import redis
from processes import PATIENCE_S, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry

import dkv

FAULTS = ["kill", "pause"]
SENTINEL_FAULTS = [*FAULTS, "cut"]
RECONNECT = Retry(NoBackoff(), 3)  # a node that is cut off closes its connections
LISTEN = {"plain_masters": ["shop"]}


def cause(cluster, fault, *victims):
    """`fault` is one of SENTINEL_FAULTS. Victims that are cut off still reach each other."""
    if fault == "cut":
        cluster.partition(victims, set(cluster.nodes) - set(victims))
    else:
        for victim in victims:
            getattr(cluster, fault)(victim)


def connect(cluster, node, **options):
    url = f"redis://{cluster.plain_address(node)}"
    return redis.Redis.from_url(url, socket_timeout=PATIENCE_S, decode_responses=True, **options)


def node_at(cluster, host, port):
    return next(n for n in cluster.nodes if cluster.plain_address(n) == f"{host}:{port}")


def master_of(cluster, node):
    """The node that this one names as a Sentinel, or None."""
    with connect(cluster, node, retry=RECONNECT) as client:
        place = client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "x")
        return place and node_at(cluster, *place)


def primary_of(cluster, node):
    """The node that this one names to cluster clients."""
    with connect(cluster, node) as client:
        return node_at(cluster, *client.execute_command("CLUSTER", "SLOTS")[0][2][:2])


KINDS = {"sentinel": master_of, "cluster": primary_of}


def wait_for_agreement(cluster, named_by=master_of):
    """Returns the node that all nodes name."""

    def agreed():
        named = {named_by(cluster, node) for node in cluster.nodes}
        return len(named) == 1 and named.pop()

    return wait_until(agreed, "all nodes name the same one")


def wait_for_turns(cluster, node, log):
    """Waits for a turn that has begun after this call."""
    with connect(cluster, node) as client:

        def turns():
            with contextlib.suppress(redis.ResponseError):
                return int(client.get("turns") or 0)
            return 0

        before = wait_until(turns, log.read_text)
        wait_until(lambda: turns() > before + 3, log.read_text)


def check(directory, n_nodes, fault, command, named_by=master_of, victim=None, **options):
    """The address of the fault's victim is the first one that the client gets."""
    log = directory / "client.log"
    with dkv.Cluster(n_nodes, directory=directory / "cluster", listen=LISTEN) as cluster:
        named = wait_for_agreement(cluster, named_by)
        victim = victim or named
        others = [node for node in cluster.nodes if node != victim]
        addresses = map(cluster.plain_address, [victim, *others])
        with log.open("w") as output:
            client = subprocess.Popen([*command, *addresses], stderr=output, **options)
        try:
            wait_for_turns(cluster, others[0], log)
            began = time.monotonic()
            cause(cluster, fault, victim)
            wait_for_turns(cluster, others[0], log)
            print(f"{fault}: the client goes on after {time.monotonic() - began:.1f} s")
        finally:
            client.kill()
            client.wait()
