"""SIGTERM and SIGHUP end a program as usual, after its nodes have stopped and cleaned up."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from processes import is_running, signal_when_asleep, wait_until

import dkv

BEGIN = """
import os, signal, sys, threading, time
import dkv

def ready(*clusters):
    print(*(c.pid(node) for c in clusters for node in c.nodes), flush=True)
"""

PROGRAMS = {
    "sleeps": "c = dkv.Cluster(2); ready(c); time.sleep(60)",
    "is inside with and try": """
try:
    with dkv.Cluster(2) as c:
        ready(c)
        time.sleep(60)
except BaseException:
    print("not reached")
""",
    "has two clusters": "a, b = dkv.Cluster(2), dkv.Cluster(1); ready(a, b); time.sleep(60)",
    "has a cluster and two nodes": """
c = dkv.Cluster(1)
ring = dkv.Ring([dkv.Member("a", "127.0.0.1:1"), dkv.Member("b", "127.0.0.1:2")], 2)
a, b = (dkv.Node(id, ring, data=c.directory / id, listen="127.0.0.1:0") for id in ring.nodes)
ready(c)
time.sleep(60)
""",
    "has a paused node": "c = dkv.Cluster(2); c.pause('n1'); ready(c); time.sleep(60)",
    "writes": """
with dkv.Cluster(2) as c, c.client() as client:
    ready(c)
    while True: client.put("key", b"value")
""",
    "waits for a node that does not answer": """
with dkv.Cluster(2) as c, c.client(timeout=60) as client:
    client.put("key", b"value")
    for node in c.nodes: c.pause(node)
    ready(c)
    client.put("key", b"value")
""",
    "writes in threads": """
c = dkv.Cluster(2)
client = c.client()
def work():
    while True: client.put("key", b"value")
threads = [threading.Thread(target=work) for _ in range(4)]
for thread in threads: thread.start()
ready(c)
for thread in threads: thread.join()
""",
    "keeps asking whether a node is running": """
c = dkv.Cluster(1)
ready(c)
while c.alive("n1"): pass
""",
    "keeps stopping and starting a node": """
c = dkv.Cluster(1)
ready(c)
while True:
    c.stop("n1")
    c.start("n1")
""",
    "is closing": "c = dkv.Cluster(2); c.pause('n1'); ready(c); c.close(); time.sleep(60)",
    "opened its cluster in a thread": """
def work():
    global c
    c = dkv.Cluster(2)
    ready(c)
    time.sleep(60)
threading.Thread(target=work).start()
""",
}


def start(code: str, tmp_path: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", BEGIN + code],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=os.environ | {"TMPDIR": str(tmp_path)},
        text=True,
    )


@pytest.fixture
def temporary(tmp_path: Path) -> Iterator[Path]:
    """A directory that must be empty soon after the test."""
    yield tmp_path
    wait_until(lambda: not list(tmp_path.iterdir()), f"nothing left in {tmp_path}")


@pytest.mark.slow
@pytest.mark.parametrize("name", PROGRAMS)
def test_sigterm_ends_a_program_that(name: str, temporary: Path) -> None:
    process = start(PROGRAMS[name], temporary)
    assert process.stdout
    pids = [int(pid) for pid in process.stdout.readline().split()]
    assert pids and list(temporary.iterdir())
    time.sleep(0.1)
    process.send_signal(signal.SIGTERM)
    assert process.communicate(timeout=30) == ("", "")
    assert process.returncode == -signal.SIGTERM
    wait_until(lambda: not any(map(is_running, pids)), f"all of {pids} ended")


def test_a_thread_can_begin_to_use_dkv_after_the_main_thread_has_ended(temporary: Path) -> None:
    code = """
def work():
    threading.main_thread().join()
    with dkv.Cluster(1) as c, c.client() as client:
        client.put("key", b"value")
        print(client.get("key"))
threading.Thread(target=work).start()
"""
    assert start(code, temporary).communicate(timeout=60) == ("b'value'\n", "")


def test_sighup_ends_a_program(temporary: Path) -> None:
    process = start(PROGRAMS["sleeps"], temporary)
    assert process.stdout and process.stdout.readline()
    signal_when_asleep(process, signal.SIGHUP)
    assert process.communicate(timeout=30) == ("", "")
    assert process.returncode == -signal.SIGHUP


def test_a_shell_sees_exit_status_143(temporary: Path) -> None:
    code = "c = dkv.Cluster(1); os.kill(os.getpid(), signal.SIGTERM)"
    script = f'"{sys.executable}" -c "$0"; echo $?'
    done = subprocess.run(
        ["sh", "-c", script, BEGIN + code],
        env=os.environ | {"TMPDIR": str(temporary)},
        stdout=subprocess.PIPE,
        text=True,
    )
    assert done.stdout == "143\n"


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [i / 50 for i in range(15)])
def test_a_cluster_that_was_still_starting_leaves_nothing_behind(
    temporary: Path, after_s: float
) -> None:
    process = start("print(flush=True); ready(dkv.Cluster(3)); time.sleep(60)", temporary)
    assert process.stdout and process.stdout.readline() == "\n"
    time.sleep(after_s)
    process.send_signal(signal.SIGTERM)
    _, errors = process.communicate(timeout=30)
    assert (process.returncode, errors) == (-signal.SIGTERM, "")
    assert not nodes_in(temporary)


def nodes_in(directory: Path) -> list[str]:
    """The command lines of running nodes whose files are in `directory`."""
    found = []
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            command = file.read_bytes().replace(b"\0", b" ").decode()
        except OSError:
            continue
        if str(directory) in command and "--config" in command and is_running(int(file.parts[2])):
            found.append(command)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("before", [True, False])
def test_a_signal_handler_of_the_program_stays_in_place(temporary: Path, before: bool) -> None:
    """It does not matter whether it was installed before the cluster was started or after it."""
    handle = "signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))"
    lines = [handle, "c = dkv.Cluster(2)"]
    code = "\n".join([*(lines if before else reversed(lines)), "ready(c)", "time.sleep(60)"])
    process = start(code, temporary)
    assert process.stdout and process.stdout.readline()
    signal_when_asleep(process, signal.SIGTERM)
    assert process.communicate(timeout=30) == ("", "")
    assert process.returncode == 7


def test_ctrl_c_does_not_lose_a_node_that_is_starting(monkeypatch: pytest.MonkeyPatch) -> None:
    """The cluster knows its process, and ends it."""

    popen = subprocess.Popen

    def start_and_interrupt(*arguments: Any, **options: Any) -> Any:
        process = popen(*arguments, **options)
        signal.raise_signal(signal.SIGINT)
        return process

    with dkv.Cluster(1) as cluster:
        cluster.kill("n1")
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(subprocess, "Popen", start_and_interrupt)
            cluster.start("n1")
        assert cluster.alive("n1")
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_a_forked_child_ends_without_stopping_the_cluster(temporary: Path) -> None:
    code = """
with dkv.Cluster(1) as c:
    pid = os.fork()
    if pid == 0:
        time.sleep(60)
    os.kill(pid, signal.SIGTERM)
    print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), c.alive("n1"), c.directory.exists())
"""
    process = start(code, temporary)
    assert process.communicate(timeout=30) == ("-15 True True\n", "")


def test_a_node_inside_the_process_stops_cleanly(tmp_path: Path) -> None:
    """Only a clean stop writes the end of the log into META."""
    code = f"""
ring = dkv.Ring([dkv.Member("n1", address="127.0.0.1:1")], replication=1)
node = dkv.Node("n1", ring, data={str(tmp_path / "n1")!r}, listen="127.0.0.1:0")
print(flush=True)
time.sleep(60)
"""
    process = start(code, tmp_path)
    assert process.stdout and process.stdout.readline()
    signal_when_asleep(process, signal.SIGTERM)
    assert process.communicate(timeout=30) == ("", "")
    assert process.returncode == -signal.SIGTERM
    assert any((tmp_path / "n1" / "meta").read_bytes()[32:40])
