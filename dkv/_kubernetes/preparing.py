"""The job that Helm runs before an installation, an upgrade or a rollback. If it fails, Helm stops.

Templates cannot do this work, because Argo CD renders them without seeing the cluster.
"""

import dataclasses
import json
import time
from collections.abc import Callable

import dkv
from dkv._kubernetes import planning, secret
from dkv._kubernetes.api import Api, ApiError
from dkv._kubernetes.pod import POLL_S, Release, running_change, variable
from dkv.errors import PreconditionError, UnavailableError

PATIENCE_S = 30.0
"""How long the job waits for the API, and for a node that restarts."""


def prepare(patience_s: float = PATIENCE_S) -> None:
    """Does what DKV_POD_TASK asks for: see templates/prepare.yaml."""
    task = json.loads(variable("DKV_POD_TASK"))
    release = Release.called(task["name"])
    if former := task.get("formerName"):
        _patiently(lambda: _check_name(release.api, former), patience_s)
    try:
        _patiently(lambda: _check_scale_down(release, task["replicas"]), patience_s)
    except dkv.Error as error:
        raise PreconditionError(
            f"cannot scale down to {task['replicas']} replicas, so nothing has changed: {error}"
        ) from None
    if wanted := task.get("secret"):
        _patiently(lambda: secret.complete(release.api, **wanted), patience_s)


def _patiently(step: Callable[[], None], patience_s: float) -> None:
    deadline = time.monotonic() + patience_s
    while True:
        try:
            return step()
        except (ApiError, UnavailableError, dkv.TimeoutError):
            if time.monotonic() >= deadline:
                raise
        time.sleep(POLL_S)


def _check_name(api: Api, former: str) -> None:
    """As a dependency, the chart of 0.6.0 named its objects after the release alone."""
    if dataclasses.replace(api, name=former).stateful_set().is_dkv and not api.stateful_set().uid:
        raise PreconditionError(
            f"this would replace the cluster {former} by an empty one called {api.name}: to keep "
            f"it, set dkv's value fullnameOverride={former}"
        )


def _check_scale_down(release: Release, replicas: int) -> None:
    """Other changes pass without a look at the cluster, because they may be its repair."""
    present = release.api.stateful_set()
    if not 0 < replicas < present.replicas:
        return
    with dkv.connect(release.founders) as client:
        if not any(release.is_surplus(node, replicas) for node in client.status()):
            return
        if reason := running_change(client):
            raise UnavailableError(reason)
        if late := planning.lateness(planning.removal(client, release, replicas), present.grace_s):
            raise PreconditionError(late)
