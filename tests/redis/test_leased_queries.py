"""Queries stay linearizable although a replica with leases answers them alone."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest
import redis
from processes import wait_until

import dkv


class Call(NamedTuple):
    """Times count the events of the history."""

    began: int
    ended: int
    value: int
    node: str


class Counter:
    """A hash field that one writer counts up, and the history of its successful calls."""

    def __init__(self, key):
        self.key = key
        self.calls = []
        self.written = 0
        self.is_done = threading.Event()
        self._events = itertools.count()

    def write(self, node, port):
        began = next(self._events)
        self.written += 1
        port.hset(self.key, "n", self.written)
        self.calls.append(Call(began, next(self._events), self.written, node))

    def keep_reading(self, node, port):
        while not self.is_done.wait(0.002):
            began = next(self._events)
            try:
                value = int(port.hget(self.key, "n") or 0)
            except redis.ResponseError:  # the node is cut off
                continue
            assert value <= self.written
            self.calls.append(Call(began, next(self._events), value, node))

    def wait_until_read(self, node, times):
        def has_read():
            found = [call for call in self.calls[:] if call.value == self.written]
            return sum(call.node == node for call in found) >= times

        wait_until(has_read, f"{node} has read the latest value")

    def violations(self):
        """The values only grow. So the history is linearizable unless a call returns less than one
        that had ended before it began."""
        ended = sorted(self.calls, key=lambda call: call.ended, reverse=True)
        newest = Call(0, 0, 0, "")
        for call in sorted(self.calls):
            while ended and ended[-1].ended < call.began:
                newest = max(newest, ended.pop(), key=lambda call: call.value)
            if call.value < newest.value:
                yield newest, call


def query_until_alone(client, node, port, key):
    def is_alone():
        before = client.status()[node].misses_alone
        assert [port.hget(key, "n") for _ in range(20)] == [None] * 20
        return client.status()[node].misses_alone == before + 20

    wait_until(is_alone, f"{node} answers queries alone")


def write_past_holder(cluster, ports, counter, holder, writer):
    """While the second write waits for the holder's leases, a majority already has it."""
    counter.write(writer, ports[writer])
    counter.wait_until_read(holder, 20)
    cluster.partition([holder], set(cluster.nodes) - {holder})
    counter.write(writer, ports[writer])
    cluster.heal()
    for node in cluster.nodes:
        counter.wait_until_read(node, 2)


@pytest.mark.parametrize("rounds", [1, pytest.param(6, marks=pytest.mark.slow)])
def test_no_query_goes_back_while_a_holder_is_cut_off(rounds):
    """Three of the six nodes are no replicas. Each round cuts off a replica of another key."""
    with dkv.Cluster(6) as cluster, cluster.client(timeout=30) as client:
        ports = {
            node: redis.from_url(f"redis://{cluster.plain_address(node)}", socket_timeout=60)
            for node in cluster.nodes
        }
        for number in range(rounds):
            counter = Counter(f"counter:{number}")
            replicas = cluster.ring.replicas(counter.key)
            holder, writer = replicas[number % 3], replicas[(number + 1) % 3]
            query_until_alone(client, holder, ports[holder], counter.key)
            with ThreadPoolExecutor(len(ports)) as pool:
                readers = [pool.submit(counter.keep_reading, *each) for each in ports.items()]
                try:
                    write_past_holder(cluster, ports, counter, holder, writer)
                finally:
                    counter.is_done.set()
            for reader in readers:
                reader.result()
            assert not list(counter.violations())
        for port in ports.values():
            port.close()
