"""The preStop hook: keeps a deleted pod serving until the cluster can spare it.

Kubernetes sends SIGTERM when the hook returns. The first rule that fits applies:

1. No replicas are wanted, the release is gone, or this node serves nobody: stop.
2. The pod will return: wait for the pods that were deleted earlier, and then until a restart is
   safe. Without that order, two pods would each see the other one up, and stop together.
   A node that has just started doesn't count yet, because DNS may still give clients its old
   address. Three quick restarts could leave them with no replica that they can reach.
3. It is a founder: keep serving, because fewer nodes cannot hold three copies.
4. Remove all surplus members in one plan, but never declare a node lost.

Rule 1 needs proof. An API that refuses, or a name that doesn't resolve, may work again soon.
Rule 4 needs the API only once, because Kubernetes doesn't renew the token of a deleted pod.
"""

import contextlib
import math
import time
from http import HTTPStatus

import dkv
from dkv._admin import restart
from dkv._kubernetes import network, planning
from dkv._kubernetes.api import ApiError, StatefulSet
from dkv._kubernetes.pod import FOUNDERS, POLL_S, Pod, describe_change

SETTLE_S = 2.0
"""The Service drops the pod meanwhile, and all deletions of the same second become visible."""

SILENCE_S = 10.0
"""A node that does not answer for this long serves nobody. One missed answer may be due to load."""

EVENT_S = 300.0
"""How often a scale-down that is stuck is reported."""

REFUSALS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


def await_release(pod: Pod) -> None:
    """Returns when the pod's node may be stopped."""
    time.sleep(SETTLE_S)
    hook = _Hook(pod)
    pod.retry("stop", hook.attempt)


class _Hook:
    def __init__(self, pod: Pod) -> None:
        self._pod = pod
        self._silent_since: float | None = None
        self._warned = -math.inf
        self._scale_down: StatefulSet | None = None  # the API's last answer, if the pod is surplus

    def attempt(self) -> str | None:
        """Returns the reason to wait, if there is one."""
        pod = self._pod
        try:
            wanted = pod.api.stateful_set()
            if not wanted.replicas:
                return None
            terminating = pod.api.terminating()  # first, so that the survey is newer
        except ApiError as error:
            # Deleting the namespace also deletes the account with which this pod could ask.
            if error.status in REFUSALS and network.service_is_gone():
                return None
            if not self._scale_down:
                raise
            reason = self._ask_nodes(self._scale_down, [])
            return reason and f"{error}; {reason}"
        if terminating.get(pod.name) not in (None, wanted.uid):
            return None  # the release was uninstalled, and installed again
        self._scale_down = wanted if pod.is_surplus(pod.name, wanted.replicas) else None
        return self._ask_nodes(wanted, list(terminating))

    def _ask_nodes(self, wanted: StatefulSet, terminating: list[str]) -> str | None:
        pod = self._pod
        try:
            client = pod.connect()
        except dkv.Error as error:
            return self._unless_silent(str(error))
        with client:
            answers = restart.survey(client)
            if pod.name not in answers:
                return None
            if not answers[pod.name]:
                return self._unless_silent("its node cannot be reached at its address")
            self._silent_since = None
            if pod.number < wanted.replicas:
                return self._obstacle(answers, terminating)
            if pod.number < FOUNDERS:
                return self._stuck(wanted, f"the cluster needs {FOUNDERS} replicas, or 0")
            return self._remove_surplus(client, wanted, answers)

    def _unless_silent(self, reason: str) -> str | None:
        if network.node_is_healthy(self._pod.address(self._pod.number)):
            self._silent_since = None
            return reason
        self._silent_since = self._silent_since or time.monotonic()
        return reason if time.monotonic() < self._silent_since + SILENCE_S else None

    def _obstacle(self, answers: restart.Answers, terminating: list[str]) -> str | None:
        name = self._pod.name
        # A liveness probe runs the hook without a deletion.
        earlier = terminating[: terminating.index(name)] if name in terminating else terminating
        if first := next((node for node in earlier if node in answers), None):
            return f"{first} stops first"
        if obstacles := restart.obstacles(answers, name):
            return restart.describe(obstacles)
        for node, status in answers.items():
            if node != name and status and status.uptime_ms < 1000 * self._pod.pause_s:
                return f"{node} has just started, and clients may not know its address yet"
        return None

    def _remove_surplus(
        self, client: dkv.Client, wanted: StatefulSet, answers: restart.Answers
    ) -> str | None:
        pod = self._pod
        if change := client.change():
            reason = describe_change(change)
            proceeds = all(answers.values()) and not (change.full or change.index_full)
            return reason if proceeds else self._stuck(wanted, reason)
        if pod.name not in client.nodes:
            return None
        try:
            plan = planning.removal(client, pod, wanted.replicas)
        except (dkv.UnavailableError, dkv.NoSpaceError, dkv.OutOfMemoryError) as error:
            return self._stuck(wanted, str(error))
        if late := planning.lateness(plan, wanted.grace_s):
            pod.log(self._stuck(wanted, late))  # the estimate may be too high, so it tries
        surplus = [node for node in plan.before.nodes if node not in plan.ring]
        pod.log(f"removes {', '.join(surplus)} from the cluster")
        try:
            plan.apply(timeout=POLL_S)  # the next attempt notices if this pod's own node hangs
        except dkv.TimeoutError:
            return "the change has begun"
        return None

    def _stuck(self, wanted: StatefulSet, reason: str) -> str:
        """Reports a scale-down that may not finish before Kubernetes kills this pod."""
        pod = self._pod
        if time.monotonic() >= self._warned + EVENT_S:
            message = (
                f"{pod.name} cannot leave the cluster: {reason}. Fix that, or scale up again. "
                f"Kubernetes kills the pod {wanted.grace_s:.0f} seconds after its deletion, even "
                "if it still holds keys."
            )
            with contextlib.suppress(ApiError):
                pod.api.warn(wanted.uid, "ScaleDownBlocked", message)
                self._warned = time.monotonic()
        return reason
