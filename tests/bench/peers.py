"""The stores that `make bench` compares, each with three copies of all data.

Each store is a context manager that starts its processes on free ports and stops them again. Its
method `run` puts load on the store for a short time and measures it. dkv is measured by its own
client, the others by the programs tests/bench/*_load.c.
"""

import contextlib
import json
import math
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from dkv import bench, tls
from dkv.cluster import Cluster

HOST = "127.0.0.1"
START_TIMEOUT_S = 30
STOP_TIMEOUT_S = 10
LOADS = Path(__file__).resolve().parents[2] / "build/bench/loads"  # with the libraries of the wheel
TREE_LOADS = LOADS.parents[1] / "release/loads"
# The operations that only the Redis protocol has, each with its protocol and operation in tcp_load.
COMMANDS = {
    "HSET": ("hash", "put"),
    "LPUSH": ("list", "put"),
    "lock": ("lock", "put"),
    "INCR": ("counter", "put"),
    "MULTI": ("multi", "put"),
    "job": ("job", "put"),
    "queues": ("queues", "put"),
    "undeclared": ("undeclared", "put"),
}


@dataclass(frozen=True)
class Case:
    """One kind of load, the same for every store."""

    op: str  # one of COMMANDS, or a kind of load in load.h: put, get, miss, create, transfer
    size: int
    outstanding: int  # operations in flight per thread
    keys: int
    processes: int = 1  # client processes
    threads: int = 1  # per process; several threads share one client
    nodes: int = 3  # server processes; each key has three copies


@dataclass(frozen=True)
class Measured:
    """The results of one run."""

    operations: int
    per_second: float
    p50_us: float
    p99_us: float
    client_us: float
    servers_us: float
    busiest: float | None = None  # the largest share of one server in their CPU time

    @property
    def cpu_us(self) -> float:
        """CPU time per operation of client and servers."""
        return self.client_us + self.servers_us


class Dkv:
    """A dkv cluster, measured by dkv's own client."""

    protocol = "dkv"

    def __init__(self, name, directory, nodes, **options):
        self.name = name
        self._directory = directory
        self._nodes = nodes
        self._options = options

    def __enter__(self):
        self._cluster = Cluster(self._nodes, 3, directory=self._directory, **self._options)
        return self

    def __exit__(self, *error):
        self._cluster.close()

    def layouts(self, case):
        """Ways to keep the required number of operations in flight; dkv has only one."""
        if case.op in COMMANDS:
            return []
        if case.threads > 1:
            return [("1 client, shared", None)]
        return [("1 client" if case.processes == 1 else f"{case.processes} clients", None)]

    def fill(self, case):
        """Stores all keys."""
        self._run(case, 0.1, 0, fill=True)

    def run(self, case, layout, warmup, seconds):
        """Runs one case once and returns its results."""
        return self._run(case, seconds, warmup, fill=False)

    def _run(self, case, seconds, warmup, fill):
        reads = case.op in ("get", "miss")
        kinds = {"create": "if_absent", "miss": "missing", "transfer": "transfer"}
        load = bench.Workload(
            size=case.size,
            outstanding=case.outstanding,
            keys=case.keys,
            read_share=float(reads),
            processes=case.processes,
            threads=case.threads,
            **({kinds[case.op]: True} if case.op in kinds and not fill else {}),
        )
        addresses = self._cluster.addresses.values()
        os.environ["DKV_TLS"] = str(self._cluster.tls or "")
        result = bench.run(addresses, load, seconds=seconds, warmup=warmup, fill=fill)
        if result.errors:
            raise RuntimeError(f"{self.name}: operations failed: {result.errors}")
        times = result.reads if reads else result.writes
        return Measured(
            times.count,
            result.per_second,
            times.quantile_us(0.5) or 0,
            times.quantile_us(0.99) or 0,
            result.per_operation_us(result.client_cpu_s) or 0,
            result.per_operation_us(result.nodes_cpu_s) or 0,
        )


class Peer:
    """Base class of the other stores: their processes and the program that puts load on them."""

    program = "tcp_load"
    protocol = ""
    sends_wait = True  # whether tcp_load ends each batch of writes with WAIT

    def __init__(self, name, directory):
        self.name = name
        self.directory = Path(directory)
        self.processes = []
        self.addresses = []
        self.tls = None  # the directory with the certificates
        self._holders = []

    def __enter__(self):
        self.directory.mkdir(parents=True)
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error):
        for process in self.processes:
            process.send_signal(signal.SIGTERM)
        for process in self.processes:
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        for holder in self._holders:
            holder.close()

    def start(self):
        """Starts the processes and waits until they answer."""
        raise NotImplementedError

    def layouts(self, case):
        """Ways to keep that many operations in flight: name and (connections, depth, protocol)."""
        if case.threads > 1:
            return []  # the load programs have only one thread
        if case.op == "create" and self.protocol == "memcached":
            return []  # three servers without a common decision
        if case.op == "transfer" or (case.op in COMMANDS and self.protocol != "redis"):
            return []
        ways = [(case.outstanding, 1)]
        if case.outstanding == 64:
            ways.append((4, 16))
        if case.outstanding == 1024:
            ways = [(64, 16)]
        if case.op == "INCR":
            ways = [(1, case.outstanding)]
        return [(_named(*way), (*way, self.protocol)) for way in ways]

    def port(self):
        """Returns a free port. A bound socket that does not listen keeps it reserved."""
        holder = socket.socket()
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        self._holders.append(holder)
        return holder.getsockname()[1]

    def spawn(self, *command):
        """Starts a process that writes its output to a file."""
        log = (self.directory / f"{len(self.processes)}.log").open("wb")
        with log:
            self.processes.append(
                subprocess.Popen(
                    [str(word) for word in command],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                )
            )

    def wait_until(self, is_ready):
        """Waits until `is_ready` returns true; raises an error if a process ends before."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            with contextlib.suppress(OSError):
                if is_ready():
                    return
            for i, process in enumerate(self.processes):
                if process.poll() is not None:
                    raise RuntimeError(f"{self.name}: {self.log(i)}")
            if time.monotonic() > deadline:
                raise RuntimeError(f"{self.name} did not start in time: {self.log(0)}")
            time.sleep(0.05)

    def pids(self):
        """The processes of the servers."""
        return [process.pid for process in self.processes]

    def cpu_seconds(self):
        """The CPU time of each server so far."""
        return [bench.cpu_seconds([pid]) for pid in self.pids()]

    def relay_seconds(self) -> float:
        """The CPU time so far of a relay in front of the servers."""
        return 0.0

    def cpu_since(self, before):
        """The CPU time of all servers since `cpu_seconds`, and the largest share of one."""
        used = [now - then for now, then in zip(self.cpu_seconds(), before, strict=True)]
        return sum(used), max(used) / sum(used)

    def log(self, i):
        """Returns the end of a process's output."""
        return (self.directory / f"{i}.log").read_text(errors="replace")[-500:]

    def fill(self, case):
        """Stores all keys."""
        for addresses in self.separate_parts():
            load = self._load("fill", case, (16, 1, self.protocol), 0, 0, addresses)
            if load.wait() != 0:
                raise RuntimeError(f"{self.name}: cannot store the keys")

    def separate_parts(self):
        """The addresses of each group of servers that has keys of its own."""
        return [self.addresses]

    def run(self, case, layout, warmup, seconds):
        """Runs one case once and returns its results."""
        loads = [self._load(case.op, case, layout, warmup, seconds) for _ in range(case.processes)]
        try:
            for load in loads:
                if load.stdout.readline() != "measuring\n":
                    raise RuntimeError(f"{self.name}: the load program ended too early")
            before = self.cpu_seconds()
            lines = [load.stdout.readline() for load in loads]
            cpu_s, busiest = self.cpu_since(before)
            if any(load.wait() != 0 for load in loads):
                raise RuntimeError(f"{self.name}: the load program failed")
        finally:
            for load in loads:
                load.kill()
                load.wait()
        results = [json.loads(line) for line in lines]
        counts = Counter()
        for result in results:
            counts += Counter({int(k): n for k, n in result["times_ns"].items()})
        times = bench.Latencies(counts)
        count = times.count or math.nan  # the machine may have stood still
        return Measured(
            times.count,
            times.count / max(result["seconds"] for result in results),
            times.quantile_us(0.5) or 0,
            times.quantile_us(0.99) or 0,
            sum(result["cpu_s"] for result in results) / count * 1e6,
            cpu_s / count * 1e6,
            busiest,
        )

    def _load(self, op, case, layout, warmup, seconds, addresses=None):
        connections, depth, protocol = layout
        if case.op in COMMANDS:
            protocol, command = COMMANDS[case.op]
            op = op if op == "fill" else command
        arguments = [LOADS / self.program, protocol, op, ",".join(addresses or self.addresses)]
        arguments += [case.size, case.keys, connections, depth, warmup, seconds]
        environment = os.environ | ({"LOAD_TLS": str(self.tls)} if self.tls else {})
        environment["LOAD_WAIT"] = str(int(self.sends_wait))
        return subprocess.Popen(
            [str(word) for word in arguments], stdout=subprocess.PIPE, text=True, env=environment
        )


class DkvPlain(Peer):
    """A dkv cluster that is used like Redis. Clients connect to the first `entries` nodes. A
    put waits for all replicas anyway. `node` is another program than that of the package."""

    protocol = "redis"

    def __init__(self, name, directory, nodes, encrypted=False, entries=1, node=None, **options):
        super().__init__(name, directory)
        self._nodes = nodes
        self._entries = entries
        self._environment = {"DKV_NODE": str(node)} if node else {}
        self._options = {"tls": encrypted, **options}

    def start(self):
        with mock.patch.dict(os.environ, self._environment):
            self._cluster = Cluster(self._nodes, 3, directory=self.directory, **self._options)
        self.tls = self._cluster.tls
        entries = self._cluster.nodes[: self._entries]
        self.addresses = [self._cluster.plain_address(node) for node in entries]

    def __exit__(self, *error):
        self._cluster.close()

    def pids(self):
        return [self._cluster.pid(node) for node in self._cluster.nodes]

    def status(self):
        """The metrics of each node."""
        return self._cluster.status()


class Redis(Peer):
    """Primaries with two replicas each, of Redis or Valkey. A put waits for both replicas."""

    protocol = "redis"

    def __init__(self, name, directory, synced, nodes=3, encrypted=False, server="redis-server"):
        super().__init__(name, directory)
        self._synced = synced
        self._nodes = nodes
        self._server = server
        self.tls = self.directory / "tls" if encrypted else None

    def start(self):
        if self.tls:
            tls.issue(self.tls, {"server": [HOST]})
        primaries = [self._start_server(None) for _ in range(self._nodes // 3)]
        for _, port in primaries * 2:
            self._start_server(port)
        self.addresses = [f"{HOST}:{port}" for _, port in primaries]
        self.wait_until(lambda: all(self._replicas_online(port) == 2 for port, _ in primaries))

    def _start_server(self, primary):
        """Returns its port without TLS, and that for the load and for replicas."""
        port = used = self.port()
        data = self.directory / str(port)
        data.mkdir()
        command = [self._server, "--port", port, "--bind", HOST, "--dir", data, "--save", ""]
        command += ["--appendonly", "yes" if self._synced else "no"]
        command += ["--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]
        command += ["--repl-diskless-sync-delay", "0"]
        if self.tls:
            used = self.port()
            command += ["--tls-port", used, "--tls-replication", "yes"]
            command += ["--tls-cert-file", self.tls / "server.pem"]
            command += ["--tls-key-file", self.tls / "server.key"]
            command += ["--tls-ca-cert-file", self.tls / "authority.pem"]
        if primary:
            command += ["--replicaof", f"{HOST} {primary}"]
        self.spawn(*command)
        return port, used

    def separate_parts(self):
        return [[address] for address in self.addresses]

    @staticmethod
    def _replicas_online(port):
        with socket.create_connection((HOST, port), timeout=1) as connection:
            connection.sendall(b"INFO replication\r\n")
            return connection.recv(65536).count(b"state=online")


class RelayedRedis(Redis):
    """A synced primary behind wait_relay.py, which does not count as a server."""

    def __init__(self, name: str, directory: Path) -> None:
        super().__init__(name, directory, synced=True)

    def start(self) -> None:
        super().start()
        port, primary_port = self.port(), self.addresses[0].rpartition(":")[2]
        self.spawn(sys.executable, Path(__file__).with_name("wait_relay.py"), port, primary_port)
        self.wait_until(lambda: "listening" in self.log(len(self.processes) - 1))
        self.addresses = [f"{HOST}:{port}"]

    def pids(self) -> list[int]:
        return super().pids()[:-1]

    def relay_seconds(self) -> float:
        return bench.cpu_seconds([self.processes[-1].pid])


class Memcached(Peer):
    """Three independent servers. The client writes to all of them."""

    protocol = "memcached"

    def start(self):
        for _ in range(3):
            port = self.port()
            command = ["memcached", "-l", HOST, "-p", port, "-U", 0, "-t", 1, "-m", 1024]
            command += ["-c", 4096, "-I", "2m"]
            if os.geteuid() == 0:
                command += ["-u", "root"]
            self.spawn(*command)
            self.addresses.append(f"{HOST}:{port}")
        self.wait_until(self._all_answer)

    def _all_answer(self):
        for address in self.addresses:
            host, port = address.split(":")
            socket.create_connection((host, int(port)), timeout=1).close()
        return True


class Etcd(Peer):
    """Three members. The client sends all requests to the leader."""

    program = "etcd_load"
    protocol = "etcd"

    def start(self):
        urls = [(f"http://{HOST}:{self.port()}", f"http://{HOST}:{self.port()}") for _ in range(3)]
        members = ",".join(f"e{i}={peer}" for i, (_, peer) in enumerate(urls))
        for i, (client, peer) in enumerate(urls):
            command = ["etcd", "--name", f"e{i}", "--data-dir", self.directory / f"e{i}"]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            command += ["--initial-cluster", members, "--log-level", "error"]
            self.spawn(*command, "--quota-backend-bytes", 8 << 30)
        self.wait_until(lambda: self._find_leader([client for client, _ in urls]))

    def _find_leader(self, urls):
        for url in urls:
            request = urllib.request.Request(f"{url}/v3/maintenance/status", b"{}")
            with urllib.request.urlopen(request, timeout=1) as answer:
                status = json.load(answer)
            if status.get("leader") == status["header"]["member_id"]:
                self.addresses = [url.removeprefix("http://")]
                return True
        return False

    def layouts(self, case):
        if case.threads > 1 or case.op in (*COMMANDS, "miss"):
            return []
        name = _named(1, case.outstanding)
        ways = [(name, (1, case.outstanding, "etcd"))]
        if case.op == "get":
            ways = [(f"{name}, linearizable", ways[0][1])]
            ways.append((f"{name}, serializable", (1, case.outstanding, "etcd-serializable")))
        return ways


def _named(connections, depth):
    name = "1 connection" if connections == 1 else f"{connections} connections"
    return name if depth == 1 else f"{name} × {depth}"
