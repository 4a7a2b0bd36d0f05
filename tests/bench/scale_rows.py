"""The rows of `make bench-scale`, and the clients that put their load on a cluster."""

import hashlib
import os
import subprocess
import sys
from dataclasses import dataclass

import scale_clients
from peers import TREE_LOADS
from scale_clients import FAILED, SUCCEEDED, VALUE_BYTES
from scale_stores import ID, Store, connect, with_id
from slow_motion import SlowMotion, shared_numbers

VALUE = "x" * VALUE_BYTES
JOB = (
    "redis.call('incr', KEYS[1]) redis.call('hset', KEYS[2], 'last', KEYS[4]) "
    "redis.call('lpush', KEYS[3], KEYS[4]) redis.call('ltrim', KEYS[3], 0, 9) "
    "redis.call('hset', KEYS[4], 'data', ARGV[1]) return 1"
)
ADD_JOB = (
    f"EVALSHA {hashlib.sha1(JOB.encode()).hexdigest()} 4 "
    f"QUEUE:id QUEUE:meta QUEUE:wait QUEUE:######## {VALUE}"
)
STOP_S = 60


@dataclass(frozen=True)
class Row:
    """One kind of load. Without a command, scale_clients.py runs it, and only on dkv."""

    command: str = ""
    fill: str = ""  # stores a key that the command reads
    counts: bool = False  # each command adds one to its first key
    keys: int = 1000  # for each node
    clients: int = 128  # for each node if the load `grows`
    grows: bool = True
    depth: int = 1  # of a pipeline


ROWS = {
    "GET": Row(f"GET g{ID}", fill=f"SET g{ID} {VALUE}"),
    "pipelined-GET": Row(f"GET g{ID}", fill=f"SET g{ID} {VALUE}", clients=32, depth=16),
    "HGET": Row(f"HGET h{ID} f", fill=f"HSET h{ID} f {VALUE}"),
    "get": Row(),
    "put": Row(),
    "SET": Row(f"SET s{ID} {VALUE}"),
    "INCR": Row(f"INCR i{ID}", counts=True),
    "jobs": Row(ADD_JOB, counts=True, keys=16),
    "BullMQ": Row(clients=14, grows=False),
}


def encoded(*words: str) -> str:
    """A command in the Redis protocol; nothing if there are no words."""
    bulks = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    return bulks and f"*{len(words)}\r\n{bulks}"


class Load:
    """The running clients of one row. A cluster can run each row only once."""

    def __init__(self, name: str, store: Store, motion: SlowMotion) -> None:
        row, nodes = ROWS[name], len(store.pids())
        self.clients = row.clients * (nodes if row.grows else 1)
        self._row, self._store, self._ids = row, store, range(row.keys * nodes)
        path = motion.directory / f"counts.{name}"
        path.write_bytes(bytes(16))
        self._counts = shared_numbers(path)
        if row.command:
            words = row.command.replace("QUEUE", store.queue).split()
            self._key = next(word for word in words if ID in word)
            self._prepare()
            tail = "" if row.fill else encoded(*store.after_writes)
            command = [TREE_LOADS / "scale_load", path, row.depth, encoded(*words), tail]
        else:
            command = [sys.executable, scale_clients.__file__, path, name, self.clients]
            command += [len(self._ids), *store.addresses]
        environment = os.environ | motion.environment | {"SLOW_MOTION_CLIENT": "1"}
        if store.tls:
            environment["LOAD_TLS"] = str(store.tls)
        self._process = subprocess.Popen(
            list(map(str, command)),
            stdin=subprocess.PIPE,
            text=True,
            env=environment,
            start_new_session=True,
        )
        with self._process.stdin as file:
            plan = store.ids_by_address(self._key, self._ids) if row.command else {}
            for i, (address, ids) in enumerate(plan.items()):
                print(address, (self.clients + i) // len(plan), len(ids), *ids, file=file)

    def succeeded(self) -> int:
        """The number of operations so far."""
        if self._process.poll() is not None:
            raise RuntimeError("the clients have ended too early")
        return self._counts[SUCCEEDED]

    def stop(self) -> None:
        self._process.terminate()
        try:
            if self._process.wait(STOP_S):
                raise RuntimeError("the clients have failed")
        finally:
            self._process.kill()

    def errors(self) -> int:
        """After `stop`: the operations that have failed, were lost, or ran twice."""
        if self._counts[FAILED] or not self._row.counts:
            return self._counts[FAILED]
        total = sum(int(reply or 0) for reply in self._for_each_id(f"GET {self._key}"))
        return abs(total - self._counts[SUCCEEDED])

    def _prepare(self) -> None:
        if self._row.fill:
            self._for_each_id(self._row.fill)
        for address in self._store.addresses if self._row.command == ADD_JOB else ():
            with connect(address, self._store.tls) as client:
                client.script_load(JOB)

    def _for_each_id(self, command: str) -> list[bytes | None]:
        replies, left = [], set(self._ids)
        for address, ids in self._store.ids_by_address(self._key, self._ids).items():
            client = connect(address, self._store.tls)
            with client, client.pipeline(transaction=False) as pipeline:
                for i in left.intersection(ids):
                    pipeline.execute_command(*with_id(command, i).split())
                replies += pipeline.execute()
            left.difference_update(ids)
        return replies
