"""The eight kinds of work, and their checks.

A request that fails ends its turn. It may or may not have had an effect, and the checks allow both.
"""

import contextlib
import threading
import time
from collections import Counter
from dataclasses import dataclass, field

import redis

from fault_matrix.record import CLOSED, MISSED, STALE, WRONG

CACHE_DATABASE = 1
TTL_S = 3600
POLL_S = 0.05


class Work:
    """One client at each of `nodes` takes turns. These methods are called in their order."""

    name = ""
    database = 0
    pace_s = 0.08

    def __init__(self, store, record):
        self.store, self.record = store, record
        self.nodes = store.entries
        self.listening_nodes = ()
        self.ending = threading.Event()

    def prepare(self, client):
        """Writes what this client's first turn needs."""

    def listen(self, client):
        """Runs in another thread for each of `listening_nodes`, until `ending` is set."""

    def is_ready(self):
        """Whether the fault may begin."""
        return True

    def turn(self, client, number):
        raise NotImplementedError

    def drain(self, client):
        """Lets the listeners receive the rest, and ends them."""

    def check(self, client):
        """Compares the final state with the replies."""

    def note(self, check, text, count=1):
        self.record.note(check, self.name, text, count)

    def end_when(self, has_all_arrived):
        deadline = time.monotonic() + self.store.timeout_s
        while not has_all_arrived() and time.monotonic() < deadline:
            time.sleep(POLL_S)
        self.ending.set()

    def elsewhere(self, client, number):
        others = [node for node in self.store.entries if node != client.node]
        return others[number % len(others)]

    def read_back(self, client, number, key, value, timed=True):
        """Reads through another node what the client has just written."""
        node = self.elsewhere(client, number)
        if client.call("GET", key, node=node, timed=timed) != value:
            self.note(STALE, f"GET at {node} misses a write through {client.node}")


class Sessions(Work):
    name = "sessions"
    sizes = (200, 200, 20_000)  # a SET above 16 KiB takes another way
    keys = 7
    timed = True

    def __init__(self, store, record):
        super().__init__(store, record)
        self.confirmed = {}

    def turn(self, client, number):
        key = f"{self.name}:{client.node}:{number % self.keys}"
        value = f"{number:010}" * (self.sizes[number % len(self.sizes)] // 10)
        self.confirmed.pop(key, None)
        client.call("SET", key, value, "EX", TTL_S, timed=self.timed)
        self.confirmed[key] = value
        self.read_back(client, number, key, value, self.timed)

    def check(self, client):
        for key, value in self.confirmed.items():
            if client.call("GET", key, timed=False) != value:
                self.note(WRONG, "a key lacks its last value")


class LongSessions(Sessions):
    """Large requests may take longer, so they have their own client and are not timed."""

    name = "long sessions"
    sizes = (1_100_000,)
    keys = 3
    timed = False
    pace_s = 0.8

    def __init__(self, store, record):
        super().__init__(store, record)
        self.nodes = store.entries[:1]


class Deletions(Work):
    """Keys are written several turns ahead, so that some of the deleted ones predate the fault."""

    name = "deletions"
    AHEAD = 8

    def __init__(self, store, record):
        super().__init__(store, record)
        self.present, self.deleted = set(), []

    def create(self, client, number):
        key = f"login:{client.node}:{number}"
        client.call("SET", key, "user")
        self.present.add(key)

    def prepare(self, client):
        for number in range(self.AHEAD):
            self.create(client, number)

    def turn(self, client, number):
        key = f"login:{client.node}:{number}"
        if not client.call("DEL", key) and key in self.present:
            self.note(WRONG, f"DEL at {client.node} does not find its key")
        self.deleted.append(key)
        self.read_back(client, number, key, None)
        self.create(client, number + self.AHEAD)

    def check(self, client):
        if self.deleted:
            back = client.call("EXISTS", *self.deleted, timed=False)
            self.note(WRONG, "a deleted key is back", back)


class Counters(Work):
    name = "counters"
    key = "visits"

    def __init__(self, store, record):
        super().__init__(store, record)
        self.attempts, self.replies = Counter(), []

    def increment(self, client):
        return client.call("INCR", self.key)

    def turn(self, client, number):
        self.attempts[client.node] += 1
        count = self.increment(client)
        self.replies.append(count)
        node = self.elsewhere(client, number)
        if int(client.call("GET", self.key, node=node) or 0) < count:
            self.note(STALE, f"GET at {node} misses an increment through {client.node}")

    def check(self, client):
        distinct = len(set(self.replies))
        self.note(WRONG, "two increments have one result", len(self.replies) - distinct)
        count = client.call("INCRBY", self.key, 0, timed=False)
        self.note(WRONG, "an increment is lost", max(0, distinct - count))
        self.note(WRONG, "an increment is doubled", max(0, count - self.attempts.total()))


class Scripts(Counters):
    name = "scripts"
    key = "sold"
    SELL = "return {redis.call('INCR', KEYS[1]), redis.call('DECR', KEYS[2])}"

    def increment(self, client):
        sold, stock = client.call("EVAL", self.SELL, 2, self.key, "stock")
        if sold + stock:
            self.note(WRONG, "a script has changed only one of its keys")
        return sold


class Locks(Work):
    name = "locks"
    RELEASE = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])"

    def __init__(self, store, record):
        super().__init__(store, record)
        self.key, self.holders = "lock", {}

    def turn(self, client, number):
        key, token = self.key, f"{client.node}:{number}"
        try:
            if not client.call("SET", key, token, "NX", "EX", TTL_S):
                return
            if self.holders.setdefault(key, token) != token:
                self.note(WRONG, "two clients hold the lock")
            self.read_back(client, number, key, token)
            self.holders.pop(key, None)
            if not client.call("EVAL", self.RELEASE, 1, key, token):
                self.note(WRONG, "a client has lost its lock")
        except redis.RedisError:
            self.key = f"lock:{token}"  # the previous one may stay locked
            raise

    def check(self, client):
        if client.call("DEL", self.key, timed=False):
            self.note(WRONG, "the lock is taken, but no client holds it")


class Pops(Work):
    name = "blocking pops"

    def __init__(self, store, record):
        super().__init__(store, record)
        self.listening_nodes = store.entries
        self.sent, self.confirmed, self.popped = {}, set(), []

    def listen(self, client):
        while True:
            try:
                reply = client.call("BLPOP", "jobs", self.store.timeout_s / 2, timed=False)
            except redis.RedisError:
                reply = None
                time.sleep(self.pace_s)
            if reply and reply[1] != "end":
                self.popped.append(reply[1])
                self.record.waited("job delivery", self.sent[reply[1]])
            elif self.ending.is_set():
                return

    def turn(self, client, number):
        job = f"{client.node}:{number}"
        self.sent[job] = time.monotonic()
        client.call("RPUSH", "jobs", job)
        self.confirmed.add(job)

    def drain(self, client):
        self.ending.set()
        for node in self.listening_nodes:
            client.call("RPUSH", "jobs", "end", node=node, timed=False)

    def check(self, client):
        """A job that a failed pop has taken counts as lost."""
        left = client.call("LRANGE", "jobs", 0, -1, timed=False)
        jobs = self.popped + [job for job in left if job != "end"]
        self.note(WRONG, "a job is lost", len(self.confirmed.difference(jobs)))
        self.note(WRONG, "a job is doubled", len(jobs) - len(set(jobs)))


class Cache(Sessions):
    """It stays far below its budget, so no key may be evicted."""

    name = "cache"
    database = CACHE_DATABASE
    sizes = (1000,)
    PAGES = tuple(f"page:{number}" for number in range(100))

    def __init__(self, store, record):
        super().__init__(store, record)
        self.has_pages = False

    def prepare(self, client):
        if client.node == self.nodes[0]:
            client.pipeline([("SET", page, "x" * 1000, "EX", TTL_S) for page in self.PAGES])
            self.has_pages = True

    def check(self, client):
        super().check(client)
        if self.has_pages:
            left = client.call("EXISTS", *self.PAGES, timed=False)
            self.note(WRONG, "a page was evicted", len(self.PAGES) - left)


@dataclass
class Subscription:
    since: float
    received: set = field(default_factory=set)
    latest: dict = field(default_factory=dict)  # the last number of each publisher

    def has_skipped(self, message):
        publisher, number = message.split(":")
        return message not in self.received and int(number) < self.latest.get(publisher, -1)


class Messages(Work):
    """The victim has a subscriber only as one end of a broken link, and never a publisher.

    So only that subscriber can really miss a message, and then it must be closed.
    """

    name = "messages"
    BURST = 4

    def __init__(self, store, record):
        super().__init__(store, record)
        self.nodes = [node for node in store.entries if node != store.victim]
        self.listening_nodes = store.entries
        self.sent, self.confirmed, self.subscriptions = {}, [], {}
        self.closed = []

    def listen(self, client):
        while not self.ending.is_set():
            with contextlib.suppress(redis.RedisError):
                client.call("SUBSCRIBE", "room", timed=False)
                self.follow(client)
            self.ending.wait(self.pace_s)

    def is_ready(self):
        return len(self.subscriptions) == len(self.listening_nodes)

    def may_close(self, client, address):
        return client.node == self.store.victim

    def follow(self, client):
        node, connection = client.node, client.connection(client.node)
        address = connection.host, connection.port
        self.subscriptions[node] = Subscription(time.monotonic())
        try:
            while not self.ending.is_set():
                if connection.can_read(2 * self.pace_s):
                    self.receive(node, connection.read_response()[2])
                    if not self.may_close(client, address):
                        continue
                if client.address(node) != address:
                    raise redis.ConnectionError("Sentinel names another server")
        except redis.RedisError as error:
            if not self.may_close(client, address):
                self.note(CLOSED, f"at {node}: {error}")
            self.closed.append(self.subscriptions.pop(node))
            client.close()

    def receive(self, node, message):
        subscription = self.subscriptions[node]
        publisher, number = message.split(":")
        if int(number) <= subscription.latest.get(publisher, -1):
            self.note(WRONG, f"a message of {publisher} reaches {node} twice or out of order")
        subscription.latest[publisher] = int(number)
        subscription.received.add(message)
        if node != self.store.victim:
            self.record.waited("message delivery", self.sent[message])

    def turn(self, client, number):
        messages = [f"{client.node}:{number * self.BURST + i}" for i in range(self.BURST)]
        self.sent.update(dict.fromkeys(messages, time.monotonic()))
        client.pipeline([("PUBLISH", "room", message) for message in messages])
        self.confirmed.extend(messages)

    def missing(self):
        """For each open subscription, the number of messages that are due."""
        return Counter(
            node
            for node, subscription in self.subscriptions.copy().items()
            for message in self.confirmed
            if self.sent[message] > subscription.since and message not in subscription.received
        )

    def drain(self, client):
        self.end_when(lambda: not self.missing())

    def check(self, client):
        for node, count in self.missing().items():
            self.note(MISSED, f"the subscription at {node} is open, but lacks a message", count)
        for subscription in self.closed:
            due = (message for message in self.confirmed if self.sent[message] > subscription.since)
            count = sum(map(subscription.has_skipped, due))
            self.note(MISSED, "a subscription went on after a gap, and was closed later", count)


KINDS = (Sessions, LongSessions, Deletions, Counters, Locks, Pops, Scripts, Cache, Messages)
