"""Runs the node as a child of the container's first process, and kills it if it ignores SIGTERM.

Kubernetes no longer probes a deleted pod, and waits for the rest of its grace period after
SIGTERM. A node that hangs would keep its pod, and all that wait for it, for an hour.
"""

import os
import signal
from collections.abc import Callable

STOP_S = 120
"""As in dkv-node.service. A node that is killed while it saves its index starts more slowly."""


def run(
    node: list[str], companion: list[str], log: Callable[[str], None], stop_s: int = STOP_S
) -> int:
    """Starts both commands, and returns the exit status of the node."""
    pid = os.posix_spawn(node[0], node, os.environ)

    def forward(number: int, _: object) -> None:
        os.kill(pid, number)
        if number != signal.SIGHUP:
            signal.alarm(signal.alarm(0) or stop_s)  # a second signal doesn't extend the time

    def kill(*_: object) -> None:
        log(f"kills the node, which has not stopped within {stop_s} seconds")
        os.kill(pid, signal.SIGKILL)

    signal.signal(signal.SIGALRM, kill)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, forward)
    os.posix_spawn(companion[0], companion, os.environ)
    while (ended := os.wait())[0] != pid:  # process 1 also inherits all orphans
        pass
    status = os.waitstatus_to_exitcode(ended[1])
    return status if status >= 0 else 128 - status
