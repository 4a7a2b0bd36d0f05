"""What `dkv up` does while its cluster runs: it reports on nodes, and obeys `dkv watch`."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import time
from queue import SimpleQueue
from threading import Thread
from typing import TYPE_CHECKING

import click

from dkv import errors, node_program, running

if TYPE_CHECKING:
    from dkv._cluster.runner import State
    from dkv.cluster import Cluster

PAUSE_S = 0.5
"""The time between two looks at the processes."""

CHANGES = {"add", "remove", "replace"}
"""The orders that take long. A thread carries them out, one after the other."""


class Attendant:
    """Looks after a cluster, and obeys `orders`."""

    def __init__(self, cluster: Cluster, orders: running.Orders | None) -> None:
        self._cluster = cluster
        self._orders = orders
        self._states: dict[str, State] = {}
        self._started_elsewhere: set[str] = set()
        self._leaving: set[str] = set()
        self._changes: SimpleQueue[list[str]] = SimpleQueue()
        Thread(target=self._change, daemon=True).start()

    def attend(self) -> None:
        """Reports nodes that end, pause or come back, until no node is left."""
        self._states = dict.fromkeys(self._cluster.nodes, "running")
        while any(state != "ended" for state in self._states.values()):
            if self._orders:
                for order in self._orders.wait(PAUSE_S):
                    self._obey(*order)
            else:
                time.sleep(PAUSE_S)
            self._states = {node: self._look(node) for node in self._cluster.nodes}
        raise errors.PreconditionError("no node is running any more, so the cluster ends")

    # ---- processes ----

    def _look(self, node: str) -> State:
        """Reports a new state of a node, and returns it."""
        cluster, before = self._cluster, self._states.get(node, "running")
        # The process of a node that leaves ends by itself, and then the cluster forgets it.
        if node in self._leaving or node not in cluster.nodes:
            return before
        state = cluster.state(node)
        if state == "ended" and running.listens(cluster.address(node)):
            state = "running"
            self._started_elsewhere.add(node)
        if state == "ended" != before:
            self._report_end(node)
        elif state == "paused" != before:
            click.echo(f"node {node} is paused and does not answer", err=True)
            click.echo(f"  to resume it: kill -CONT {cluster.pid(node)}", err=True)
        elif state != before:
            click.echo(f"node {node} is back", err=True)
        return state

    def _report_end(self, node: str) -> None:
        cluster = self._cluster
        if node in self._started_elsewhere:
            how = "has ended"
        elif has_left(cluster, node):
            click.echo(f"node {node} has left", err=True)
            return
        else:
            how = end_reason(cluster, node)
        click.echo(f"node {node} {how}", err=True)
        click.echo(f"  to start it again: {start_command(cluster, node)}", err=True)

    def _obey(self, action: str, *nodes: str) -> None:
        """Performs an order. One that has become impossible is only reported."""
        cluster = self._cluster
        try:
            if action in CHANGES:
                self._changes.put([action, *nodes])
            elif action == "cancel":
                with cluster.client() as client:
                    client.cancel_change()
            else:
                self._act(action, *nodes)
        except errors.Error as error:
            click.echo(f"dkv watch: {error}", err=True)

    def _act(self, action: str, node: str) -> None:
        cluster = self._cluster
        if action == "kill":
            if pid := cluster.pid(node):  # Cluster.kill would forget how the process ended
                os.kill(pid, signal.SIGKILL)
            else:
                raise errors.PreconditionError(f"this `dkv up` does not run node {node} now")
        elif action == "pause":
            cluster.pause(node)
        elif action == "resume":
            cluster.resume(node)
        elif action == "start":
            cluster.start(node, wait=False)
        elif action == "wipe":
            if cluster.alive(node):
                cluster.kill(node)
            cluster.wipe(node)
            cluster.start(node, wait=False)

    # ---- changes of the cluster ----

    def _change(self) -> None:
        """Carries out changes for ever."""
        cluster = self._cluster
        while True:
            action, *nodes = self._changes.get()
            before = set(cluster.nodes)
            self._leaving.update(nodes)
            try:
                if action == "add":
                    cluster.add()
                elif action == "remove":
                    cluster.remove(*nodes)
                else:
                    cluster.replace(*nodes)
            except errors.Error as error:
                click.echo(f"dkv watch: {error}", err=True)
            for node in sorted(set(cluster.nodes) - before):
                click.echo(f"node {node} has joined, at {cluster.address(node)}", err=True)
            for node in sorted(before.difference(cluster.nodes)):
                click.echo(f"node {node} has left", err=True)
            self._leaving.clear()
            if self._orders:
                self._orders.announce(",".join(cluster.addresses.values()))


def start_command(cluster: Cluster, node: str) -> str:
    """The command that starts `node` of a running cluster again."""
    program = "dkv-node" if shutil.which("dkv-node") else node_program.path()
    return shlex.join([str(program), "--config", str(cluster.configuration(node))])


def has_left(cluster: Cluster, node: str) -> bool:
    """Whether `node` ended because it was removed. SIGTERM gives the same exit status."""
    if cluster.exit_status(node) != 0:
        return False
    try:
        with cluster.client() as client:
            known = client._map()
    except errors.Error:  # no other node is running
        return False
    return node in known.lost or node not in {*known.ring.nodes, *known.target.nodes}


def end_reason(cluster: Cluster, node: str) -> str:
    """ "was killed by SIGKILL", or the exit status and the end of the log."""
    status = cluster.exit_status(node) or 0
    if status < 0:
        return f"was killed by {signal.Signals(-status).name}"
    log = cluster.logs(node).splitlines()
    return f"ended with exit status {status}; its log ends with: {log[-1] if log else '(nothing)'}"
