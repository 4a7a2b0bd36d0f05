"""A dkv cluster with default settings, its faults, and harsh conditions."""

import contextlib
import itertools
import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import dkv
from dkv import node_program
from dkv.cli import library_settings
from fault_matrix.work import CACHE_DATABASE

FAULTS = ("dead", "hung", "cut-off", "broken-link", "slow-link", "slow-disk", "full")
CONDITIONS = ("busy", "distant", "clocks")
ENTRIES_MAX = 3
SLOW_LINK_S, SLOW_DISK_S, DISTANCE_S = 0.05, 1.0, 0.04
BUSY_PROCESSES = 8


class Nodes:
    """A store for run.py. `fault` is one of FAULTS, or "none"."""

    timeout_s = 20

    def __init__(self, cluster, fault, victim, is_distant):
        self.cluster, self.victim = cluster, victim
        self._fault, self._is_distant = fault, is_distant
        place = cluster.nodes.index(victim)
        self._others = [*cluster.nodes[place + 1 :], *cluster.nodes[:place]]
        self.entries = self._others[:ENTRIES_MAX]
        if fault in ("none", "broken-link"):  # all nodes are healthy
            self.entries = [*self._others[: ENTRIES_MAX - 1], victim]
        if fault == "none":
            self.victim = None
        self._keep_distance()

    def address(self, node):
        host, port = self.cluster.plain_address(node).split(":")
        return host, int(port)

    @property
    def sentinels(self):
        return library_settings.sentinels(self.cluster.ring)

    def crashed(self):
        return [node for node in self.cluster.nodes if not self.cluster.alive(node)]

    @contextlib.contextmanager
    def fault(self):
        cluster, victim, others = self.cluster, self.victim, self._others
        begin, end = {
            "none": (lambda: None, lambda: None),
            "dead": (lambda: cluster.kill(victim), lambda: cluster.start(victim)),
            "hung": (lambda: cluster.pause(victim), lambda: cluster.resume(victim)),
            "cut-off": (lambda: cluster.partition([victim], others), self._heal),
            "broken-link": (lambda: cluster.partition([victim], others[:1]), self._heal),
            "slow-link": (self._slow_links, self._heal),
            "slow-disk": (
                lambda: cluster.slow_disk(victim, latency=SLOW_DISK_S),
                lambda: cluster.slow_disk(victim),
            ),
            "full": (lambda: cluster.fill_disk(victim), lambda: cluster.free_disk(victim)),
        }[self._fault]
        begin()
        try:
            yield
        finally:
            end()
        cluster.wait_ready()

    def _slow_links(self):
        latency = SLOW_LINK_S + (DISTANCE_S if self._is_distant else 0)
        for other in self._others:
            self.cluster.slow_link(self.victim, other, latency=latency)

    def _heal(self):
        self.cluster.heal()
        self._keep_distance()

    def _keep_distance(self):
        if self._is_distant:
            for a, b in itertools.combinations(self.cluster.nodes, 2):
                self.cluster.slow_link(a, b, latency=DISTANCE_S)


@contextlib.contextmanager
def clocks_apart(program):
    """Yields a program that runs this one, with a clock that is ahead for n2, n4 and so on."""
    with tempfile.TemporaryDirectory() as directory:
        library, wrapper = Path(directory, "clock_ahead.so"), Path(directory, "dkv-node")
        source = Path(__file__).with_name("clock_ahead.c")
        compiler = ["cc", "-D_GNU_SOURCE", "-O2", "-shared", "-fPIC"]
        subprocess.run([*compiler, "-o", library, source, "-ldl"], check=True)
        wrapper.write_text(
            "#!/bin/sh\n"
            f'case "$2" in *[02468].yaml) export LD_PRELOAD={shlex.quote(str(library))};; esac\n'
            f'exec {shlex.quote(str(program))} "$@"\n'
        )
        wrapper.chmod(0o755)
        yield wrapper


@contextlib.contextmanager
def busy_process():
    """It also ends if this process is killed."""
    spin = f"import os\nwhile os.getppid() == {os.getpid()}: sum(range(100_000))"
    with subprocess.Popen([sys.executable, "-c", spin]) as process:
        try:
            yield
        finally:
            process.kill()


@contextlib.contextmanager
def running(size, fault, victim, conditions=(), program=None, directory=None, **options):
    """Yields the `Nodes` of a new cluster. `program` is another dkv-node than this tree's."""
    with contextlib.ExitStack() as stack:
        program = program or node_program.path()
        if "clocks" in conditions:
            program = stack.enter_context(clocks_apart(program))
        with mock.patch.dict(os.environ, DKV_NODE=str(program)):
            cluster = stack.enter_context(dkv.Cluster(size, directory=directory, **options))
        if "clocks" in conditions:
            libraries = Path(f"/proc/{cluster.pid('n2')}/maps").read_text()
            assert "clock_ahead.so" in libraries, "the clock of n2 was not set ahead"
        with cluster.client(timeout=Nodes.timeout_s) as client:
            client.set_cache(CACHE_DATABASE, "32MiB")
        nodes = Nodes(cluster, fault, victim, "distant" in conditions)
        for _ in range(BUSY_PROCESSES if "busy" in conditions else 0):
            stack.enter_context(busy_process())
        yield nodes
