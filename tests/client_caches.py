"""Checks the client-side cache of a Redis library.

A program gets the address of a node as its last argument. For each line of its input, it reads that
key through the cache, and prints the value, or `nil`.
"""

import subprocess

from processes import wait_until
from redis_clients import connect

import dkv


def check(n_nodes, command, listen=None, cwd=None):
    """Reads come from the cache, and follow writes through another node, also if a third dies."""

    def read():
        print("key", file=program.stdin, flush=True)
        line = program.stdout.readline()
        assert line, "the program has ended"
        return line.strip()

    def gets():
        counts = [client.info("commandstats") for client in clients.values()]
        return sum(each.get("cmdstat_get", {"calls": 0})["calls"] for each in counts)

    def is_cached(value):
        before = gets()
        return all(read() == value for _ in range(20)) and gets() == before

    def expect(value):
        wait_until(lambda: is_cached(value), f"the cache answers {value}")

    with dkv.Cluster(n_nodes, listen=listen or {}) as cluster:
        clients = {node: connect(cluster, node) for node in cluster.nodes}
        clients["n1"].set("key", "first")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen([*command, cluster.plain_address("n1")], cwd=cwd, **pipes) as program:
            try:
                expect("first")
                # A cluster client chooses its node.
                victim, other, *_ = sorted(
                    clients, key=lambda node: "cmdstat_get" in clients[node].info("commandstats")
                )
                clients[victim].set("key", "second")
                expect("second")
                cluster.kill(victim)
                del clients[victim]
                for value in "third", "fourth":
                    clients[other].set("key", value)
                    expect(value)
                clients[other].flushall()
                wait_until(lambda: read() == "nil", "the cache drops the key")
            finally:
                program.kill()
