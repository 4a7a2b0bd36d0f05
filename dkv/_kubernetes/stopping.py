"""The preStop hook: keeps a deleted pod serving until the cluster can spare it.

Kubernetes sends SIGTERM when the hook returns. The first rule that fits applies:

1. No replicas are wanted, the release is gone, or this node serves nobody: stop.
2. The pod will return: wait for the pods that were deleted earlier, and then until a restart is
   safe. Without that order, two pods would each see the other one up, and stop together.
   A node that has just started doesn't count yet, because DNS may still give clients its old
   address. Three quick restarts could leave them with no replica that they can reach.
3. It is a founder: keep serving, because fewer nodes cannot hold three copies.
4. Remove all surplus members in one plan, but never declare a node lost.
"""

import time

import dkv
from dkv._admin import restart
from dkv._kubernetes.pod import FOUNDERS, POLL_S, Pod, running_change

SETTLE_S = 2.0
"""The Service drops the pod meanwhile, and all deletions of the same second become visible."""

SILENCE_S = 10.0
"""A node that does not answer for this long serves nobody. One missed answer may be due to load."""


def await_release(pod: Pod) -> None:
    """Returns when the pod's node may be stopped."""
    time.sleep(SETTLE_S)
    hook = _Hook(pod)
    pod.retry("stop", hook.attempt)


class _Hook:
    def __init__(self, pod: Pod) -> None:
        self._pod = pod
        self._silent_since: float | None = None

    def attempt(self) -> str | None:
        """Returns the reason to wait, if there is one."""
        pod = self._pod
        if not (replicas := pod.api.replicas()):
            return None
        terminating = pod.api.terminating()  # first, so that the survey is newer
        try:
            client = pod.connect()
        except dkv.Error as error:
            return self._silent(str(error))
        with client:
            answers = restart.survey(client)
            if pod.name not in answers:
                return None
            if not answers[pod.name]:
                return self._silent("its node does not answer")
            self._silent_since = None
            if pod.number < replicas:
                return self._obstacle(answers, terminating)
            if pod.number < FOUNDERS:
                return f"the cluster needs {FOUNDERS} replicas: scale it up again, or to 0"
            return self._remove_surplus(client, replicas)

    def _silent(self, reason: str) -> str | None:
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

    def _remove_surplus(self, client: dkv.Client, replicas: int) -> str | None:
        pod = self._pod
        if reason := running_change(client):
            return reason
        if pod.name not in client.nodes:
            return None
        surplus = [node for node in client.nodes if pod.is_surplus(node, replicas)]
        plan = client.plan(remove=surplus)
        if plan.lost:
            return (
                f"no answer from {plan.lost}, whose keys must move too: scale up again, or give "
                "them up with `dkv plan remove`"
            )
        if plan.awaited:
            return f"no answer from {', '.join(plan.awaited)}"
        pod.log(f"removes {', '.join(surplus)} from the cluster")
        try:
            plan.apply(timeout=POLL_S)  # the next attempt notices if this pod's own node hangs
        except dkv.TimeoutError:
            return "the change has begun"
        return None
