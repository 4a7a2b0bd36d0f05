"""Sends a row of `make bench-cliffs` to several stores in turn, and compares their answers."""

import contextlib
import re
import socket
import statistics
import time
from collections.abc import Iterable, Sequence

import peers
from cliffs_data import Command
from cliffs_rows import SHAPES, Below, Row, Scan

TURNS = 5
SETTLE_S = 12.0  # a sweep removes dead pages after ten seconds
LEASE_PAUSE_S = 0.16  # dkv compares digests before a replica answers alone
REPLICAS_S = 0.005  # until the replicas have finished their part of a turn
BATCH_COMMANDS, BATCH_BYTES = 500, 200_000  # of commands that are not measured

ARRAYS = re.compile(rb"\n\*(\d+)")
ERRORS = re.compile(rb"\n(-[^\r]*)")

Batch = tuple[bytes, int]  # what a connection sends at once, and how many replies it gets
Burst = list[Batch]  # one for each connection


def encode(command: Command) -> bytes:
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


WAIT = encode(("WAIT", 2, 0))


class Connection:
    """Counts lines instead of parsing replies, so that Python keeps up with the servers.

    That works because no value in this benchmark has a line break, or begins with one of `$*-`.
    """

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def close(self) -> None:
        self.socket.close()

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def read(self, n: int) -> bytes:
        """The bytes of the next n replies, after which no other one may follow yet."""
        chunks, missing = [], n
        rest = b"\n"  # the beginning of the unfinished line
        while missing:
            chunk = self.socket.recv(1 << 20)
            if not chunk:
                raise ConnectionError("the server has closed the connection")
            chunks.append(chunk)
            end = chunk.rfind(b"\n")
            if end < 0:
                rest = (rest + chunk)[:200]
                continue
            lines, rest = rest + chunk[:end], chunk[end : end + 200]
            if error := ERRORS.search(lines):
                raise RuntimeError(error[1].decode())
            strings = lines.count(b"\n$") - lines.count(b"\n$-")  # each has a second line
            missing += strings + sum(map(int, ARRAYS.findall(lines))) - lines.count(b"\n")
        return b"".join(chunks)

    def ask(self, command: Command) -> bytes:
        self.send(encode(command))
        return self.read(1)


class Store:
    """Running servers, and connections to the first one. `stack` closes these."""

    def __init__(self, servers: peers.Peer, stack: contextlib.ExitStack) -> None:
        self.servers = servers
        most = max(connections for connections, _ in SHAPES.values())
        self.connections = [self.connect(stack) for _ in range(most)]
        self.elsewhere = self.connect(stack, -1)  # to another node of dkv

    def connect(self, stack: contextlib.ExitStack, server: int = 0) -> Connection:
        return stack.enter_context(contextlib.closing(Connection(self.servers.addresses[server])))

    def cpu_s(self) -> float:
        return float(sum(self.servers.cpu_seconds()))


def prepare(stores: Sequence[Store], commands: Iterable[Command], elsewhere: bool = False) -> None:
    """Runs commands that are not measured."""
    batches: list[list[bytes]] = [[]]
    size = 0
    for command in commands:
        if len(batches[-1]) == BATCH_COMMANDS or size > BATCH_BYTES:
            batches.append([])
            size = 0
        batches[-1].append(encode(command))
        size += len(batches[-1][-1])
    for store in stores:
        connection = store.elsewhere if elsewhere else store.connections[0]
        for batch in batches:
            connection.send(b"".join(batch) + WAIT)
            connection.read(len(batch) + 1)


def bursts_of(row: Row, numbers: range, below: Below) -> list[Burst]:
    make = row.op.make
    if isinstance(make, Scan):
        return []
    connections, depth = SHAPES[row.shape]
    batches = []
    for start in range(0, len(numbers), depth):
        commands: list[Command] = []
        for i in numbers[start : start + depth]:
            made = make(i, below)
            commands += made if isinstance(made, list) else [made]
        waits = row.op.writes and commands[0][0] != "HGET"  # one row mixes HGET and HSET
        batches.append((b"".join(map(encode, commands)) + WAIT * waits, len(commands) + waits))
    return [batches[i : i + connections] for i in range(0, len(batches), connections)]


def send_bursts(store: Store, bursts: list[Burst], listeners: list[Connection]) -> list[bytes]:
    """Returns the answers, and the messages that the listeners get."""
    answers = []
    for burst in bursts:
        used = list(zip(store.connections, burst, strict=False))
        for connection, (sent, _) in used:
            connection.send(sent)
        answers += [connection.read(n) for connection, (_, n) in used]
        answers += [listener.read(burst[0][1]) for listener in listeners]
    return answers


def run_scans(store: Store, scan: Scan, times: int) -> list[bytes]:
    """Returns what they have found."""
    found = set()
    for _ in range(times):
        cursor = None
        while cursor != b"0":
            lines = store.connections[0].ask(scan.command(cursor or b"0")).split(b"\r\n")
            cursor = lines[2]
            found.update(lines[5::2])
    if sum(line.startswith(scan.prefix) for line in found) != scan.finds:
        raise RuntimeError(f"a scan of {store.servers.name} has found {len(found)} strings")
    return sorted(found)


def comparable(row: Row, answers: list[bytes]) -> list[bytes]:
    """Leaves out what Redis does not promise."""
    if row.op.ignores == "numbers":
        return [re.sub(rb"\d+", b"0", b"".join(answers))]
    return sorted(b"".join(answers).split(b"\r\n")) if row.op.ignores else answers


class Measurement:
    """One row. Redis is the last of the stores."""

    def __init__(self, row: Row, stores: Sequence[Store], scale: float) -> None:
        self.row, self.stores = row, stores
        self.below = row.numbers_below()
        self.listeners: dict[Store, list[Connection]] = {}
        op = row.op
        self.is_warm = not (op.writes or op.is_first_read or isinstance(op.make, Scan))
        connections, depth = SHAPES[row.shape]
        burst = connections * depth
        count = row.count if row.loads else int(row.count * scale)
        self.per_turn = max(1, -(-count // (TURNS * burst))) * burst

    def run(self) -> list[float]:
        """Returns the seconds of CPU time for one operation in each store."""
        with contextlib.ExitStack() as stack:
            self._prepare(stack)
            begun = [store.cpu_s() for store in self.stores]
            turns = [self._take_turn(turn) for turn in range(TURNS)]
        if not self.row.loads:
            return [statistics.median(each) / self.per_turn for each in zip(*turns, strict=True)]
        if self.row.op.makes:
            time.sleep(SETTLE_S)
        sums = [store.cpu_s() - then for store, then in zip(self.stores, begun, strict=True)]
        sums[-1] = sum(used[-1] for used in turns)  # Redis leaves no work for later
        return [seconds / self.row.count for seconds in sums]

    def _prepare(self, stack: contextlib.ExitStack) -> None:
        op = self.row.op
        for store in self.stores:
            self.listeners[store] = [store.connect(stack) for _ in range(op.listeners)]
            for listener in self.listeners[store]:
                listener.ask(("SUBSCRIBE", op.channel))
        if op.before:
            commands = (each for i in range(self.per_turn * TURNS) for each in op.before(i))
            prepare(self.stores, commands, op.is_first_read)
        if self.is_warm:
            bursts = bursts_of(self.row, range(self.per_turn), self.below)
            for _ in range(2):
                for store in self.stores:
                    send_bursts(store, bursts, self.listeners[store])
                time.sleep(LEASE_PAUSE_S)

    def _take_turn(self, turn: int) -> list[float]:
        """Returns the CPU seconds of each store."""
        row, end = self.row, (turn + 1) * self.per_turn
        numbers = range(turn * self.per_turn, min(end, row.count) if row.loads else end)
        bursts = bursts_of(row, numbers, self.below)
        used, answers = [], []
        for store in self.stores:
            if self.is_warm:  # leases may have run out during the other store's turn
                send_bursts(store, bursts[:5], self.listeners[store])
            before = store.cpu_s()
            if isinstance(row.op.make, Scan):
                got = run_scans(store, row.op.make, self.per_turn)
            else:
                got = send_bursts(store, bursts, self.listeners[store])
            time.sleep(REPLICAS_S)
            used.append(store.cpu_s() - before)
            answers.append(comparable(row, got))
        if any(each != answers[-1] for each in answers):
            raise RuntimeError(f"{row.name}: the answers of dkv and Redis differ")
        return used
