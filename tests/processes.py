"""Runs the programs dkv-node, dkv and Python as a user would, and waits for their effects."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dkv
from dkv import node_program

PATIENCE_S = 60  # limit for steps that take well under a second on an idle machine


def command_environment(cluster):
    """For `dkv` as a client of `cluster`. Other tests that run meanwhile have other plans."""
    return os.environ | {
        "DKV_CONNECT": ",".join(cluster.addresses.values()),
        "XDG_STATE_HOME": str(cluster.directory / "state"),
    }


def run_dkv(cluster, *arguments, timeout=2 * PATIENCE_S):
    """Runs `dkv ...` as a client of `cluster`; returns its exit status and output."""
    done = subprocess.run(
        [sys.executable, "-m", "dkv", *arguments],
        env=command_environment(cluster),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=timeout,
    )
    return done.returncode, done.stdout


def run_python(code, *arguments):
    """Runs Python code in a new process; returns the result of subprocess, with both outputs."""
    command = [sys.executable, "-c", code, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)


def _state(pid):
    """The letter for the state of the main thread, as in `ps`; "Z" if the process has ended."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return "Z"


def is_running(pid):
    """Whether the process exists and is not a zombie."""
    return _state(pid) != "Z"


def signal_when_asleep(process, number):
    """Sends a signal to a Python program as soon as it waits.

    If a signal comes in the instant before a wait begins, Python runs its handler only after it.
    """
    wait_until(lambda: _state(process.pid) == "S", "the program waits")
    process.send_signal(number)


def wait_until(condition, description, timeout_s=PATIENCE_S):
    """Waits until `condition()` is true; returns its value.

    `description` is the text of the error at a timeout, or a function that returns it.
    """
    deadline = time.monotonic() + timeout_s
    while not (value := condition()):
        if time.monotonic() > deadline:
            text = description() if callable(description) else description
            raise AssertionError(f"timed out after {timeout_s} s: {text}")
        time.sleep(0.02)
    return value


def wait_for_success(call):
    """Repeats a call until it raises no `dkv.Error`: nodes may need a moment to connect."""

    def succeeds():
        with contextlib.suppress(dkv.Error):
            call()
            return True
        return False

    wait_until(succeeds, "the call succeeds")


def wait_for_status(client, node, condition, timeout_s=PATIENCE_S):
    """Waits until `node` answers and its status fulfils `condition`; returns this status."""

    def status():
        found = client.status()[node]
        return found if found and condition(found) else None

    return wait_until(status, lambda: f"status of {node}: {client.status()[node]}", timeout_s)


def wait_for_unread(cluster, size):
    """Waits until `size` bytes wait in connections to the nodes of `cluster`, which are paused."""
    addresses = [*cluster.addresses.values(), *map(cluster.plain_address, cluster.nodes)]
    ports = tuple(f":{int(address.rpartition(':')[2]):04X}" for address in addresses)

    def unread():
        tables = [Path("/proc/net", name) for name in ("tcp", "tcp6")]
        text = "".join(table.read_text() for table in tables if table.exists())
        rows = [line.split() for line in text.splitlines()]
        queues = {row[2]: row[4] for row in rows if row[1].endswith(ports)}
        return sum(int(queue.partition(":")[2], 16) for queue in queues.values())

    wait_until(lambda: unread() >= size, lambda: f"{size} unread bytes, not {unread()}")


@contextlib.contextmanager
def killing_after_request(cluster, node):
    """Pauses `node` and yields a value. Kills the node when a request with this value is there."""
    value = bytes(20_000)  # much more than the messages of the other nodes

    def kill():
        wait_for_unread(cluster, len(value))
        cluster.kill(node)

    cluster.pause(node)
    with ThreadPoolExecutor(1) as pool:
        killed = pool.submit(kill)
        yield value
        killed.result()


class Recorder:
    """Stands for the native part of a client, and notes the name and the arguments of each call."""

    def __init__(self, native):
        self._native = native
        self.calls = []

    def __getattr__(self, name):
        def call(*arguments):
            self.calls.append((name, arguments))
            return member(*arguments)

        member = getattr(self._native, name)
        return call if callable(member) else member


@contextlib.contextmanager
def free_ports(count):
    """Reserves ports: the sockets are bound but do not listen, so no other process gets them."""
    with contextlib.ExitStack() as stack:
        ports = []
        for _ in range(count):
            holder = stack.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", 0))
            ports.append(holder.getsockname()[1])
        yield ports


class Running:
    """A dkv-node process that writes its log to a file. `enter` is a command that runs it."""

    def __init__(self, log, *arguments, enter=(), **options):
        self.log_file = log
        with log.open("wb") as stderr:
            self.process = subprocess.Popen(
                [*enter, node_program.path(), *arguments], stderr=stderr, **options
            )
        self.pid = self.process.pid

    @property
    def log(self):
        return self.log_file.read_text()

    def await_log(self, *texts):
        """Waits until the log contains all of `texts`; returns the log."""
        self.await_that(lambda: all(text in self.log for text in texts), f"{texts} in the log")
        return self.log

    def await_new_members(self, count):
        """Waits until so many new nodes have met the others. Listening alone is not enough."""
        self.await_that(lambda: self.log.count("it is in sync") >= count, "all nodes in sync")

    def await_that(self, condition, description):
        """Waits until `condition()` is true; if it never is, the error contains the log."""
        wait_until(condition, lambda: f"{description}\n{self.log}")

    def stop(self, number):
        """Sends the signal, waits for the process to end and returns its exit status."""
        self.process.send_signal(number)
        return self.process.wait(PATIENCE_S)

    def close(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()


class Background:
    """A command `dkv ...` that runs until it is stopped, with its own state directory."""

    def __init__(self, state, ready, *arguments):
        self.env = os.environ | {
            "XDG_STATE_HOME": str(state),
            "TMPDIR": str(state),
            "DKV_CONNECT": "",
            "PYTHONUNBUFFERED": "1",
        }
        self.process = subprocess.Popen(
            [sys.executable, "-m", "dkv", *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=self.env,
            text=True,
        )
        self.text = ""
        self.limit = threading.Timer(60, self.process.kill)  # so that read_until always returns
        self.limit.start()
        self.read_until(ready)

    def read_until(self, text):
        """Reads the output until a line contains `text`; returns this line."""
        for line in self.process.stdout:
            self.text += line
            if text in line:
                return line
        raise AssertionError(f"the command ended before it printed {text!r}:\n{self.text}")

    def run(self, *arguments):
        """Runs another command `dkv ...` beside this one."""
        command = [sys.executable, "-m", "dkv", *arguments]
        return subprocess.run(command, env=self.env, capture_output=True, timeout=60)

    def end(self, number=signal.SIGINT):
        """Sends a signal and returns the exit status."""
        self.process.send_signal(number)
        self.text += self.process.stdout.read()
        return self.process.wait(timeout=60)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.limit.cancel()
        if self.process.poll() is None:
            self.end()
        self.process.stdout.close()


class Up(Background):
    """A running `dkv up`."""

    def __init__(self, state, *arguments):
        super().__init__(state, "Ctrl-C stops the cluster.", "up", *arguments)

    def column(self, node, number):
        """A column of the table of nodes."""
        return re.search(rf"^{node} .*$", self.text, re.MULTILINE)[0].split()[number]

    def address(self, node):
        """Its address."""
        return self.column(node, 1)

    def pid(self, node):
        """Its process."""
        return int(self.column(node, 2))


def peak_mib(pid: int) -> int:
    """The most memory that the process has had so far."""
    found = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert found
    return int(found[1]) >> 10


@contextlib.contextmanager
def repeating(work):
    """Calls `work` again and again in another thread, and raises its error at the end."""
    stop = threading.Event()

    def loop():
        while not stop.wait(0.01):
            work()

    with ThreadPoolExecutor(1) as thread:
        future = thread.submit(loop)
        try:
            yield
        finally:
            stop.set()
            future.result()
