"""What the chart's pods run: python -m dkv._kubernetes start|join|stop|prepare."""

import os
import signal
import sys
from collections.abc import Callable
from typing import NoReturn

import dkv
from dkv import node_program
from dkv._kubernetes import identity, joining, network, preparing, stopping, supervisor
from dkv._kubernetes.api import ApiError
from dkv._kubernetes.pod import Pod


def start(pod: Pod) -> NoReturn:
    """Runs the node, and exits when it does."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 would ignore it
    if os.environ.get("DKV_NODE_LISTEN") == "::" and not network.has_ipv6():
        os.environ["DKV_NODE_LISTEN"] = "0.0.0.0"
    os.environ["DKV_NODE_CLUSTER_ID"] = identity.cluster_id(pod)
    join = [sys.executable, "-m", "dkv._kubernetes", "join"]
    sys.exit(supervisor.run([str(node_program.path())], join, pod.log))


STEPS: dict[str, Callable[[], None]] = {
    "start": lambda: start(Pod.from_environment()),
    "join": lambda: joining.join(Pod.from_environment()),
    "stop": lambda: stopping.await_release(Pod.from_environment()),
    "prepare": preparing.prepare,
}


def main() -> None:
    """Runs the step that the argument names."""
    if len(sys.argv) != 2 or sys.argv[1] not in STEPS:
        sys.exit(f"usage: python -m dkv._kubernetes {'|'.join(STEPS)}")
    try:
        STEPS[sys.argv[1]]()
    except (dkv.Error, ApiError, OSError) as error:
        sys.exit(f"dkv: {error}")


if __name__ == "__main__":
    main()
