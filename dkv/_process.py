"""The processes of a cluster on this machine: starting and ending them, and their ports."""

import contextlib
import fcntl
import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Literal

from dkv import _interrupts
from dkv.errors import TimeoutError, UnavailableError
from dkv.ring import Member

HOST = "127.0.0.1"
STOP_TIMEOUT_S = 20.0
POLL_S = 0.01
LISTEN_POLL_MAX_S = 0.05

State = Literal["running", "paused", "ended"]
"""The state of a node's process."""


_pipes: set[int] = set()
"""The writing ends of the pipes: a node is killed when its pipe closes."""


def _close_pipes() -> None:
    """Closes the pipes in a child made by os.fork(), which would keep the nodes alive."""
    for pipe in _pipes:
        os.close(pipe)
    _pipes.clear()


os.register_at_fork(after_in_child=_close_pipes)


class Process:
    """One node: its files, its ports, and its process if it is running.

    Clients of the Redis protocol use the port of `reserved_plain`, if there is one.
    """

    def __init__(
        self,
        id: str,
        directory: Path,
        reserved_port: socket.socket,
        reserved_plain: socket.socket | None,
    ) -> None:
        self.id = id
        self.configuration = directory / f"{id}.yaml"
        self.log = directory / f"{id}.log"
        self.data = directory / id
        self._reserved = [one for one in (reserved_port, reserved_plain) if one]
        self.port: int = reserved_port.getsockname()[1]
        self.address = f"{HOST}:{self.port}"
        self.plain_port: int = reserved_plain.getsockname()[1] if reserved_plain else 0
        self.plain = f"{HOST}:{self.plain_port}" if reserved_plain else ""
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe = -1

    def described(self, member: Member) -> Member:
        """The member with the addresses of this process."""
        return replace(member, address=self.address, plain=self.plain)

    @property
    def pid(self) -> int | None:
        if self._process is None or self._process.poll() is not None:
            return None
        return self._process.pid

    @property
    def exit_status(self) -> int | None:
        return None if self._process is None else self._process.poll()

    @property
    def state(self) -> State:
        pid = self.pid
        if pid is None:
            return "ended"
        with contextlib.suppress(OSError):
            if Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "Tt":
                return "paused"
        return "running"

    @property
    def should_answer(self) -> bool:
        """Whether the node should answer: started, neither stopped nor paused, and still a member.

        A node that leaves the cluster ends with exit status 0.
        """
        return self._process is not None and self.exit_status != 0 and self.state != "paused"

    def read_log(self) -> str:
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def check(
        self, program: Path, configuration: Callable[[Path, Path | None], str], tls: Path | None
    ) -> None:
        """Raises `UnavailableError` if the node would not start. Changes nothing in its directory.

        `configuration` returns the text of its file for a data directory and one of certificates.
        """
        with tempfile.TemporaryDirectory(prefix="dkv-check-") as name:
            # The file names links, because YAML cannot express every path.
            place = Path(name)
            (place / "data").symlink_to(self.data)
            if tls:
                (place / "tls").symlink_to(tls)
            file = place / "check.yaml"
            file.write_text(configuration(Path("data"), Path("tls") if tls else None))
            done = subprocess.run([program, "--config", file, "--check"], capture_output=True)
        if done.returncode:
            said = os.fsdecode(done.stderr).strip().replace(f"{place}/data", str(self.data))
            said = said.replace(str(file), str(self.configuration))
            said = said.replace(f"{place}/tls", str(tls))
            raise UnavailableError(f"node {self.id} did not start: {said}", nodes=(self.id,))

    def start(self, program: Path) -> None:
        self._forget()
        reader, self._pipe = os.pipe()
        _pipes.add(self._pipe)
        try:
            with self.log.open("ab") as log, _interrupts.deferring_signals():
                self._process = subprocess.Popen(
                    [program, "--config", self.configuration],
                    stdin=reader,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,  # Ctrl-C must reach only this process
                )
                _kill_when_pipe_closes(reader, self._process.pid)
        finally:
            os.close(reader)

    def listens(self) -> bool:
        """Whether the node listens on its port. Raises `UnavailableError` if it did not start."""
        with contextlib.suppress(OSError):
            socket.create_connection((HOST, self.port), timeout=1).close()
            return True
        if self.pid is None and self.exit_status != 0:  # 0: it has left the cluster
            raise UnavailableError(
                f"node {self.id} did not start; its log ends with:\n{self.log_end()}",
                nodes=(self.id,),
            )
        return False

    def await_plain_port(self) -> None:
        """A node opens this port a moment after the other one, unless its file was edited."""
        deadline = time.monotonic() + 1
        while self.plain_port and self.pid is not None and time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                socket.create_connection((HOST, self.plain_port), timeout=1).close()
                return
            time.sleep(POLL_S)

    def log_length(self) -> int:
        return self.log.stat().st_size if self.log.exists() else 0

    def log_end(self) -> str:
        return "\n".join(self.read_log().splitlines()[-5:]) or "(nothing)"

    def send(self, number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send_signal(number)

    def pause(self) -> None:
        """Returns when the process is paused or has ended."""
        self.send(signal.SIGSTOP)
        if self._process is not None:
            _wait_for_change(self._process.pid, os.WSTOPPED)

    def end(self, number: signal.Signals) -> None:
        """Sends a signal that ends the process, and waits until the process has ended.

        Kills the process if this takes too long, and raises `TimeoutError`.
        """
        self.send_end(number)
        if not self.wait_end():
            raise TimeoutError(
                f"node {self.id} did not stop within {STOP_TIMEOUT_S:.0f} s and was killed",
                nodes=(self.id,),
            )

    def send_end(self, number: signal.Signals) -> None:
        self.send(number)
        self.send(signal.SIGCONT)  # a paused process handles no signal but SIGKILL

    def wait_end(self) -> bool:
        """Waits until the process has ended. Returns False if it had to be killed."""
        in_time = True
        if self._process is not None:
            try:
                self._process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                in_time = False
        self.end_now()
        return in_time

    def wait_exit(self, deadline: float) -> None:
        """Waits until the process has ended, or kills it. Needs no lock of `Popen`."""
        process = self._process
        if process is None or process.returncode is not None:
            return
        while not _wait_for_change(process.pid, os.WNOHANG):
            if time.monotonic() > deadline:
                self.send(signal.SIGKILL)
                _wait_for_change(process.pid)
            time.sleep(POLL_S)

    def end_now(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        self._forget()

    def _forget(self) -> None:
        self._process = None
        if self._pipe >= 0:
            _pipes.discard(self._pipe)
            os.close(self._pipe)
            self._pipe = -1

    def release_ports(self) -> None:
        for reserved in self._reserved:
            reserved.close()


class Remover:
    """A process that removes a directory when this process ends, even if it is killed.

    For clusters without a signal handler: see _interrupts.py.
    """

    def __init__(self, directory: Path) -> None:
        reader, self._pipe = os.pipe()
        _pipes.add(self._pipe)
        script = 'read -r _; for _ in 1 2 3 4 5; do rm -rf "$0" && break; sleep 0.2; done'
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", script, directory],
            stdin=reader,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # Ctrl-C must reach only this process
        )
        os.close(reader)

    def dismiss(self) -> None:
        self._process.kill()
        self._process.wait()
        _pipes.discard(self._pipe)
        os.close(self._pipe)


def _wait_for_change(pid: int, options: int = 0) -> bool:
    """Waits until a child has ended, or for another change that `options` names.

    Returns False if nothing has changed yet (WNOHANG). The exit status stays available for `Popen`.
    """
    try:
        return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT | options) is not None
    except ChildProcessError:  # another thread has already collected its status
        return True


def reserve_port(
    port: int, advice: str = "choose another port, or give none to use any free ports"
) -> socket.socket:
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        reserved.bind((HOST, port))
    except OSError as error:
        reserved.close()
        raise UnavailableError(
            f"port {port} cannot be used: {os.strerror(error.errno or 0)}; {advice}"
        ) from error
    return reserved


def reserve_port_or_any(port: int) -> socket.socket:
    try:
        return reserve_port(port if port < 1 << 16 else 0)
    except UnavailableError:
        return reserve_port(0)


def wait_listening(processes: Iterable[Process], timeout: float) -> None:
    """Waits for all nodes at once, so that a failed one is reported immediately.

    Gives up if a node does not listen and has logged nothing for `timeout` seconds.
    """
    pause = POLL_S
    progress: dict[str, tuple[int, float]] = {}  # the length of each log, and when it was reached
    while waiting := [one for one in processes if one.should_answer and not one.listens()]:
        now = time.monotonic()
        for process in waiting:
            length = process.log_length()
            if process.id not in progress or length > progress[process.id][0]:
                progress[process.id] = (length, now)
        stuck = [process for process in waiting if now - progress[process.id][1] > timeout]
        if stuck:
            raise TimeoutError(
                f"node {stuck[0].id} is not listening on {stuck[0].address}; its log ends with:\n"
                f"{stuck[0].log_end()}",
                nodes=[process.id for process in stuck],
            )
        time.sleep(pause)
        pause = min(2 * pause, LISTEN_POLL_MAX_S)
        processes = waiting


def _kill_when_pipe_closes(reader: int, pid: int) -> None:
    """Asks the kernel to send SIGKILL to `pid` when the other end of the pipe is closed."""
    fcntl.fcntl(reader, fcntl.F_SETOWN, pid)
    fcntl.fcntl(reader, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(reader, fcntl.F_SETFL, os.O_ASYNC)
