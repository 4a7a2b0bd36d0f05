"""The first process of a pod passes signals to the node, and kills a node that hangs."""

import os
import signal
import subprocess
import sys

import pytest
from processes import PATIENCE_S

SUPERVISOR = """
import sys
from dkv._kubernetes import supervisor
companion = ["/bin/sh", "-c", "echo started; exit 1"]
sys.exit(supervisor.run([sys.executable, "-uc", sys.argv[1]], companion, print, int(sys.argv[2])))
"""
NODE = """
import os, signal, sys
wanted = {signal.SIGHUP, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
os.write(1, b"%d\\n" % os.getpid())
while signal.sigwait(wanted) == signal.SIGHUP:
    print("reloads")
sys.exit(7)
"""


@pytest.fixture
def start():
    """Returns the supervisor's process and the pid of its node."""
    started = []

    def start(stop_s):
        command = [sys.executable, "-c", SUPERVISOR, NODE, str(stop_s)]
        process = subprocess.Popen(
            command, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        started.append(process)
        pid, _ = sorted(process.stdout.readline() for _ in range(2))
        return process, int(pid)

    yield start
    for process in started:
        with process:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def test_signals_reach_the_node_and_its_exit_status_is_the_containers(start):
    process, _ = start(stop_s=3600)
    process.send_signal(signal.SIGHUP)
    assert process.stdout.readline() == "reloads\n"
    process.terminate()
    assert process.wait(PATIENCE_S) == 7


def test_a_node_that_hangs_is_killed(start):
    process, node = start(stop_s=1)
    os.kill(node, signal.SIGSTOP)
    process.terminate()
    assert process.wait(PATIENCE_S) == 128 + signal.SIGKILL
    assert "kills the node, which has not stopped" in process.stdout.read()
