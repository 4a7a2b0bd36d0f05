"""The processes of a cluster on this machine: starting and ending them, and their ports."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from dkv import node_program
from dkv._cluster import interrupts
from dkv._cluster.runner import POLL_S, STOP_TIMEOUT_S, Runner, State, check_is_node
from dkv.errors import PreconditionError, UnavailableError

HOST = "127.0.0.1"

_pipes: set[int] = set()
"""The writing ends of the pipes: a node is killed when its pipe closes."""


def _close_pipes() -> None:
    """Closes the pipes in a child made by os.fork(), which would keep the nodes alive."""
    for pipe in _pipes:
        os.close(pipe)
    _pipes.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_pipes)


def open_pipe() -> tuple[int, int]:
    """A pipe whose writing end, the second number, only this process holds."""
    reader, writer = os.pipe()
    _pipes.add(writer)
    return reader, writer


def close_pipe(writer: int) -> None:
    if writer in _pipes:
        _pipes.discard(writer)
        os.close(writer)


class Process(Runner):
    """A node on this machine.

    Clients of the Redis protocol use the port of `reserved_plain`, if there is one.
    """

    def __init__(
        self,
        id: str,
        directory: Path,
        reserved_port: socket.socket,
        reserved_plain: socket.socket | None,
    ) -> None:
        plain_port = reserved_plain.getsockname()[1] if reserved_plain else 0
        super().__init__(id, directory, HOST, reserved_port.getsockname()[1], plain_port)
        self.log = directory / f"{id}.log"
        self.data = directory / id
        self.data_name, self.tls_name = id, "tls"
        self._faults = directory / f"{id}.faults"
        self._program: Path | None = None
        self._staged: Path | None = None
        self._former: Path | None = None
        self._reserved = [one for one in (reserved_port, reserved_plain) if one]
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe = -1

    @property
    def pid(self) -> int | None:
        if self._process is None or self.exit_status is not None:
            return None
        return self._process.pid

    @property
    def exit_status(self) -> int | None:
        """Ctrl-C in `Popen.poll` can leave its lock held, so this avoids it while the node runs."""
        if (process := self._process) is None:
            return None
        is_running = process.returncode is None and not _wait_for_change(process.pid, os.WNOHANG)
        return None if is_running else process.poll()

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
        return self._process is not None and self.exit_status != 0 and self.state != "paused"

    def rejoins(self) -> bool:
        return (self.data / "rejoin").exists()  # see node/rejoin.h

    def is_in_use(self) -> bool:
        return self.pid is not None or is_locked(self.data / "lock")

    def version(self) -> str:
        program = self._program or node_program.path()
        return subprocess.check_output([program, "--version"], text=True).split()[1]

    def stage(self, program: Path) -> None:
        try:
            done = subprocess.run([program, "--version"], capture_output=True, check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            raise PreconditionError(f"{program} cannot run on this machine: {error}") from None
        check_is_node(program, done.stdout.decode(errors="replace"))
        self._staged = program

    def switch(self) -> None:
        self._former, self._program = self._program, self._staged

    def switch_back(self) -> None:
        self._program = self._former

    def drop_former(self) -> None:
        self._former = None

    def read_faults(self) -> str:
        try:
            return self._faults.read_text()
        except FileNotFoundError:
            return ""

    def write_faults(self, text: str) -> None:
        if not text:
            self._faults.unlink(missing_ok=True)
            return
        unfinished = self._faults.with_suffix(".faults-new")
        unfinished.write_text(text)
        unfinished.replace(self._faults)

    def has_data(self) -> bool:
        return self.data.exists()

    def remove_data(self) -> None:
        shutil.rmtree(self.data, ignore_errors=True)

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
        program = self._program = self._program or program
        reader, self._pipe = open_pipe()
        try:
            with self.log.open("ab") as log, interrupts.deferring_signals():
                self._process = subprocess.Popen(
                    [program, "--config", self.configuration],
                    env=os.environ | {"DKV_NODE_FAULTS": str(self._faults)},
                    stdin=reader,
                    stdout=log,
                    stderr=log,
                    start_new_session=True,  # Ctrl-C must reach only this process
                )
                _kill_when_pipe_closes(reader, self._process.pid)
        finally:
            os.close(reader)

    def log_length(self) -> int:
        return self.log.stat().st_size if self.log.exists() else 0

    def send(self, number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send_signal(number)

    def pause(self) -> None:
        self.send(signal.SIGSTOP)
        if self._process is not None:
            _wait_for_change(self._process.pid, os.WSTOPPED)

    def wait_end(self) -> bool:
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
        close_pipe(self._pipe)
        self._pipe = -1

    def discard(self, *, keep: bool) -> None:
        self.send_end(signal.SIGINT)
        self.wait_end()
        self.release_ports()
        if not keep:
            self.remove_data()

    def release_ports(self) -> None:
        for reserved in self._reserved:
            reserved.close()


class Remover:
    """A process that removes a directory when this process ends, even if it is killed.

    For clusters without a signal handler: see interrupts.py.
    """

    def __init__(self, directory: Path) -> None:
        reader, self._pipe = open_pipe()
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
        close_pipe(self._pipe)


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


def is_locked(file: Path) -> bool:
    import fcntl  # Windows lacks it

    try:
        with file.open() as opened:
            fcntl.flock(opened, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return False
    return False


def _kill_when_pipe_closes(reader: int, pid: int) -> None:
    """Asks the kernel to send SIGKILL to `pid` when the other end of the pipe is closed."""
    import fcntl  # Windows lacks it

    fcntl.fcntl(reader, fcntl.F_SETOWN, pid)
    fcntl.fcntl(reader, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(reader, fcntl.F_SETFL, os.O_ASYNC)
