"""A pod's view of itself and of its cluster, from the variables that the chart sets."""

import os
import re
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import dkv
from dkv._kubernetes.api import Api
from dkv.errors import InvalidArgumentError
from dkv.plan import Change

FOUNDERS = 3
"""The first pods begin the cluster, and never leave it."""

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
POLL_S = 1.0


def variable(name: str) -> str:
    """An environment variable that every pod has."""
    if not (value := os.environ.get(name)):
        raise InvalidArgumentError(f"{name} is not set: this runs only in the pods of dkv's chart")
    return value


def describe_change(change: Change) -> str:
    """A phrase without counts, which would fill the log."""
    text = f"a change is running (step {change.step} of 4)"
    if change.waits_for:
        text += f", and waits for {', '.join(change.waits_for)}"
    for part, nodes in (("disk", change.full), ("index", change.index_full)):
        if nodes:
            text += f"; the {part} of {', '.join(nodes)} is full"
    return text


def running_change(client: dkv.Client) -> str | None:
    """The reason to wait while keys move."""
    change = client.change()
    return describe_change(change) if change else None


@dataclass(frozen=True)
class Release:
    """What the nodes' pods and Helm's job know about their installation."""

    api: Api

    founders: tuple[str, ...]
    """The addresses of the first three pods."""

    @classmethod
    def called(cls, name: str) -> "Release":
        """The installation in which this process runs, whose StatefulSet has this name."""
        host, port = variable("KUBERNETES_SERVICE_HOST"), variable("KUBERNETES_SERVICE_PORT")
        account = Path(os.environ.get("DKV_POD_ACCOUNT", ACCOUNT))
        founders = tuple(one.partition("=")[2] for one in variable("DKV_NODE_NODES").split())
        return cls(Api(host, int(port), account, name), founders)

    def is_surplus(self, node: str, replicas: int) -> bool:
        """Whether this node belongs to a pod that the cluster can lose at this size."""
        parts = re.fullmatch(rf"{re.escape(self.api.name)}-(\d+)", node)
        return parts is not None and int(parts[1]) >= max(replicas, FOUNDERS)


@dataclass(frozen=True)
class Pod(Release):
    """Its name is also the id of its node."""

    name: str

    address_format: str
    """The address of any later pod, with "{number}" in place of its number."""

    pause_s: int
    """For this long after a pod has started, DNS caches may have an old answer for its name."""

    @classmethod
    def from_environment(cls) -> "Pod":
        """The pod in which this process runs."""
        name = variable("DKV_NODE_ID")
        if not (parts := re.fullmatch(r"(.+)-\d+", name)):
            raise InvalidArgumentError(f"DKV_NODE_ID: {name!r} is not a pod of a StatefulSet")
        release, pause_s = Release.called(parts[1]), int(variable("DKV_POD_PAUSE_SECONDS"))
        return cls(release.api, release.founders, name, variable("DKV_POD_ADDRESS"), pause_s)

    @property
    def number(self) -> int:
        """Its place in the StatefulSet, from 0."""
        return int(self.name.rpartition("-")[2])

    def address(self, number: int) -> str:
        """Where the node of the pod with this number is reached."""
        if number < FOUNDERS:
            return self.founders[number]
        return self.address_format.format(number=number)

    def members(self, replicas: int) -> list[dkv.Member]:
        """The nodes that a StatefulSet of this size runs."""
        name = self.api.name
        return [dkv.Member(f"{name}-{i}", address=self.address(i)) for i in range(replicas)]

    def connect(self) -> dkv.Client:
        """A client that asks the founders, and then this pod, for the cluster map."""
        numbers = dict.fromkeys([*range(FOUNDERS), self.number])
        return dkv.connect([self.address(i) for i in numbers])

    def log(self, text: str) -> None:
        """Adds a line to the container's log."""
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        print(f"{now} {self.name} pod: {text}", file=sys.stderr, flush=True)

    def retry(self, goal: str, attempt: Callable[[], str | None]) -> None:
        """Calls `attempt` for as long as it fails or returns a reason to wait. Logs the reasons."""
        logged = None
        while True:
            try:
                reason = attempt()
            except Exception as error:  # Kubernetes stops a pod whose hook fails, for any reason
                reason = str(error) or repr(error)
            if not reason:
                return
            if reason != logged:
                self.log(f"waits to {goal}: {reason}")
                logged = reason
            time.sleep(POLL_S)
