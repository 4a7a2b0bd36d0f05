"""Runs all kinds of work at once: before a fault, during it, and after it.

A *store* is a `nodes.Nodes`, a `changes.ChangingNodes` or a `sentinel.Servers`. It has:

- `entries`: the nodes that clients use, `address(node)`, and `timeout_s` for a request;
- `victim`: the node that fails, or None; `crashed()`: the nodes that are not running;
- `fault()`: a context manager, inside of which the fault lasts.
"""

import contextlib
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import redis
from processes import wait_until

from fault_matrix.client import Client
from fault_matrix.record import ERROR, Record
from fault_matrix.work import KINDS, POLL_S, Work

BEFORE_S = 1.0
DURING_S = 2.5  # nodes count a silent peer as dead after 1.5 s
AFTER_S = 1.5  # they close subscribers about a second after they reconnect
THREADS_MAX = 128


class Load:
    """The clients and their threads, which end with `stack`."""

    client_type, kinds = Client, KINDS

    def __init__(self, store, stack):
        self.store, self.record = store, Record()
        self.works = [kind(store, self.record) for kind in self.kinds]
        self.clients = stack.enter_context(contextlib.ExitStack())
        self.pool = stack.enter_context(ThreadPoolExecutor(THREADS_MAX))
        self.stopping = threading.Event()
        for event in (self.stopping, *(work.ending for work in self.works)):
            stack.callback(event.set)
        self.workers, self.listeners = [], []
        self.last_turns = {}  # for each client, when its latest finished turn began

    def client(self, work, node, record=None):
        client = self.client_type(self.store, record or self.record, work.name, node, work.database)
        return self.clients.enter_context(contextlib.closing(client))

    def start(self):
        for place, work in enumerate(self.works):
            for node in work.listening_nodes:
                self.listeners.append(self.pool.submit(work.listen, self.client(work, node)))
            for node in work.nodes:
                client, offset = self.client(work, node), Work.pace_s * place / len(self.works)
                self.last_turns[client] = 0
                self.workers.append(self.pool.submit(self.take_turns, work, client, offset))
        if self.store.victim:
            self.workers.append(self.pool.submit(self.read_at_victim))

    def take_turns(self, work, client, offset):
        """The clients of one kind of work wake together, so they contend for its keys."""
        with contextlib.suppress(redis.RedisError):  # the client records all errors
            work.prepare(client)
        for number in itertools.count():
            began = time.monotonic()
            with contextlib.suppress(redis.RedisError):
                work.turn(client, number)
            self.last_turns[client] = began
            if self.stopping.wait((offset - time.monotonic()) % work.pace_s):
                return

    def read_at_victim(self):
        """Makes the victim hold leases, for which writes must wait. Its replies are not judged."""
        client = self.client(Work, self.store.victim, Record())
        while not self.stopping.wait(Work.pace_s / 2):
            with contextlib.suppress(redis.RedisError):
                client.pipeline([("GET", f"missing:{number}") for number in range(4)])

    def await_turns(self, since):
        """So a request that waits for the end of the fault runs into its timeout."""
        while min(self.last_turns.values()) <= since:
            for thread in self.workers + self.listeners:
                if thread.done():
                    thread.result()
            time.sleep(POLL_S)

    def phase(self, name, seconds):
        began = time.monotonic()
        time.sleep(seconds)
        self.await_turns(began)
        self.record.phases[name] = (began, time.monotonic())

    def finish(self):
        self.stopping.set()
        clients = {work: self.client(work, self.store.entries[0]) for work in self.works}
        for threads, step in ((self.workers, "drain"), (self.listeners, "check")):
            for thread in threads:
                thread.result()
            for work, client in clients.items():
                with contextlib.suppress(redis.RedisError):
                    getattr(work, step)(client)


def run(store, before_s=BEFORE_S, during_s=DURING_S, after_s=AFTER_S, load_type=Load):
    """Returns the `Record`. Each phase lasts at least until every client has had a whole turn."""
    with contextlib.ExitStack() as stack:
        load = load_type(store, stack)
        load.start()
        load.await_turns(0)
        wait_until(lambda: all(work.is_ready() for work in load.works), "the listeners are ready")
        load.phase("before", before_s)
        with store.fault():
            load.phase("during", during_s)
        load.phase("after", after_s)
        load.finish()
    load.record.crashed = store.crashed()
    for node in load.record.crashed:
        load.record.note(ERROR, "the cluster", f"{node} has crashed")
    return load.record
