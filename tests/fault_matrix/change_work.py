"""The clients and the further kinds of work for planned changes (changes.py)."""

import contextlib
import random
import time

import redis

import dkv
from fault_matrix import work
from fault_matrix.client import Client
from fault_matrix.record import ERROR, MISSED, STALE, WRONG
from fault_matrix.run import Load


class MovingClient(Client):
    """Sends a pipeline again if a leaving node closes the connection without answering any of it.

    If that node had begun a command, the checks find it doubled, or its job lost.
    """

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._substitutes = {}

    def address(self, node):
        return self._substitutes.get(node) or super().address(node)

    def _follow(self, node):
        """Returns the node's address, and leaves its substitute if the node has joined."""
        address, connection = self.address(node), self._connections.get(node)
        if connection and (connection.host, connection.port) != address:
            self._connections.pop(node).disconnect()
        return address

    def send(self, commands, node):
        address = self._follow(node)
        try:
            connection = super().send(commands, node)
            connection.can_read(self.store.timeout_s)
        except redis.ConnectionError:
            if not (substitute := self.store.substitute_for(address)):
                raise
            self._substitutes[node] = substitute
            return self.send(commands, node)
        return connection

    def race(self, sides):
        """Sends each command to its node before it waits for any. Returns the replies."""
        began, replies = time.monotonic(), []
        try:
            for node, command in sides:
                self._follow(node)
                with contextlib.suppress(redis.ConnectionError):  # the next loop notices it
                    super().send([command], node)
            for node, command in sides:
                replies.append(self._await_rival(node, command))
        except redis.RedisError as error:
            self.record.note(ERROR, self.work, f"{command[0]} at {node}: {error}")
            self.close()
            raise
        self.record.waited(f"{self.work} {sides[0][1][0]}", began)
        return replies

    def _await_rival(self, node, command):
        try:
            return self.connection(node).read_response()
        except redis.ConnectionError:
            if not self.store.substitute_for(self.address(node)):
                raise
            return self.send([command], node).read_response()


class Messages(work.Messages):
    def may_close(self, client, address):
        return client.address(client.node) != address or self.store.substitute_for(address)


class LargeHash(work.Work):
    name = "large hash"
    BATCH = 500

    def __init__(self, store, record):
        super().__init__(store, record)
        self.key, self.fields = store.moving_key("users"), store.hash_mb * 1000
        self.confirmed = {}
        with redis.Redis(*store.address(self.nodes[0]), socket_timeout=store.timeout_s) as client:
            for first in range(0, self.fields, self.BATCH):
                fields = range(first, first + self.BATCH)
                client.hset(self.key, mapping={f"{field:06}": "x" * 1000 for field in fields})

    def turn(self, client, number):
        own = range(self.nodes.index(client.node), self.fields, len(self.nodes))
        field, value = f"{random.choice(own):06}", f"{number:010}" * 100
        self.confirmed.pop(field, None)
        if client.call("HSET", self.key, field, value):
            self.note(WRONG, "a field was missing")
        self.confirmed[field] = value
        node = self.elsewhere(client, number)
        if client.call("HGET", self.key, field, node=node) != value:
            self.note(STALE, f"HGET at {node} misses a write through {client.node}")

    def check(self, client):
        values = client.call("HMGET", self.key, *self.confirmed, timed=False)
        if values != list(self.confirmed.values()):
            self.note(WRONG, "a field lacks its last value")
        if client.call("HLEN", self.key, timed=False) != self.fields:
            self.note(WRONG, "the hash has lost fields")


class OwnClient(work.Work):
    """dkv's client, which chooses its nodes itself. A watch follows its counter."""

    name = "dkv's client"

    def __init__(self, store, record):
        super().__init__(store, record)
        self.nodes = self.listening_nodes = store.entries[:1]
        self.own = store.cluster.client(timeout=store.timeout_s)
        self.key, self.counter = store.moving_key("profile"), store.moving_key("count")
        self.count = self.watched = 0

    @contextlib.contextmanager
    def noting_errors(self):
        try:
            yield
        except dkv.Error as error:
            self.note(ERROR, repr(error))

    def call(self, method, *arguments):
        began = time.monotonic()
        result = getattr(self.own, method)(*arguments)
        self.record.waited(f"{self.name} {method}", began)
        return result

    def turn(self, client, number):
        with self.noting_errors():
            self.call("put", self.key, b"%d" % number)
            if self.call("get", self.key) != b"%d" % number:
                self.note(STALE, "a get misses a put")
            before, self.count = self.count, self.call("increment", self.counter)
            if self.count != before + 1:
                self.note(WRONG, "an increment is lost or doubled")

    def listen(self, client):
        with self.noting_errors(), self.own.watch(self.counter, timeout=0.5) as changes:
            while not self.ending.is_set():
                with contextlib.suppress(dkv.TimeoutError):
                    before, self.watched = self.watched, int(next(changes).value or 0)
                    if self.watched < before:
                        self.note(STALE, "the watch goes back")

    def drain(self, client):
        self.end_when(lambda: self.watched >= self.count)

    def check(self, client):
        self.own.close()
        if self.watched < self.count:
            self.note(MISSED, "the watch does not reach the last value")


class Races(work.Work):
    """A SET and a DEL or EXPIRE of a new key reach two nodes at once. Neither may fail."""

    name = "races"
    RIVALS = (("DEL",), ("EXPIRE", work.TTL_S))

    def __init__(self, store, record):
        super().__init__(store, record)
        self.nodes = store.entries[:3]

    def turn(self, client, number):
        other = self.elsewhere(client, number // len(self.RIVALS))
        for rival, *arguments in self.RIVALS:
            key = f"race:{client.node}:{number}:{rival}"
            client.call("SET", key, "old")
            sides = [(client.node, ("SET", key, "new")), (other, (rival, key, *arguments))]
            random.shuffle(sides)
            if 0 in client.race(sides):
                self.note(WRONG, f"{rival} does not find its key, or has run twice")
            if client.call("GET", key) not in (("new", None) if rival == "DEL" else ("new",)):
                self.note(WRONG, f"a SET that raced {rival} is lost")


class ChangeLoad(Load):
    client_type = MovingClient
    kinds = (
        *(one for one in work.KINDS if one is not work.Messages),
        Messages,
        LargeHash,
        OwnClient,
        Races,
    )
