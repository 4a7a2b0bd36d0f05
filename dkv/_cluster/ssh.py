"""Runs scripts on another machine, through the system's ssh and one POSIX shell that stays open.

The login shell sees only a fixed command. Scripts and their values go through the standard input of
that shell, so no value is ever part of a command line. The shell prints a random mark before each
script, and the mark and the exit status after it.
"""

import contextlib
import os
import re
import secrets
import selectors
import shlex
import subprocess
import tempfile
import threading
import time
import weakref
from typing import IO

from dkv._cluster.process import close_pipe, open_pipe
from dkv._warn import warn
from dkv.errors import InputOutputError, PreconditionError, UnavailableError

SILENCE_S = 120.0
CLOSE_S = 5.0
JUMPS_MAX = 8
PAUSE_FACTOR = 5
"""After a failed attempt, questions fail at once for this many times as long as it took."""

OPTIONS = (
    "BatchMode=yes",  # ssh has no terminal, so that Ctrl-C does not reach it
    "ConnectTimeout=15",
    "ServerAliveInterval=10",
    "ControlMaster=no",  # the end of one connection must not end another
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
)

# Both give the shell SSH_CONNECTION as $1, because sudo removes the variable.
_AS_USER = """sh -c 'exec sh -s "$SSH_CONNECTION"'"""
_AS_ROOT = (
    """sh -c 'test "$(id -u)" = 0 || exec sudo -n sh -s "$SSH_CONNECTION"; """
    """exec sh -s "$SSH_CONNECTION"'"""
)

_NEEDS_USER = "Host key|Permission denied"
_ADVICE = {
    "sudo": "systemd=True needs root, or sudo without a password",
    _NEEDS_USER: "`ssh {}` must work without a question, so try that first",
}


class Shell:
    """A shell on the machine `destination`. It connects when necessary; threads may share it.

    `config` is a file for `ssh -F`. `last_words` is a script that the shell runs if this program
    ends, or the connection breaks, before `close`. Such a shell avoids a shared connection
    (ControlPath), which would end with its master, such as the user's terminal.
    """

    def __init__(
        self, destination: str, config: str | None, *, as_root: bool = False, last_words: str = ""
    ) -> None:
        self.destination = destination
        self.config = config
        self._command = _AS_ROOT if as_root else _AS_USER
        self._last_words = last_words
        self._lock = threading.RLock()
        self._connection: _Connection | None = None
        self._failure, self._pause_until = "", 0.0

    @property
    def is_connected(self) -> bool:
        return self._connection is not None

    def host_name(self) -> str:
        """The name or address that the user's configuration of ssh gives this machine."""
        return self._setting(self.destination, "hostname")

    def _setting(self, destination: str, name: str) -> str:
        try:
            command = self._ssh(destination, "-G")
            done = subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL)
        except OSError:  # connecting reports it
            return ""
        found = re.search(rf"(?m)^{name} (.+)$", os.fsdecode(done.stdout))
        return found[1] if found else ""

    def _ssh(self, destination: str, *words: str) -> list[str]:
        config = ["-F", self.config] if self.config else []
        patience = f"ServerAliveCountMax={60 if self._last_words else 3}"
        options = (f"-o{one}" for one in (*OPTIONS, patience))
        return ["ssh", *config, *words, *options, "--", destination]

    def _unshared(self, destination: str, jumps: str = "", depth: int = 0) -> list[str]:
        """The options for a connection of its own, all the way to `destination`.

        ssh passes no options on to its `jumps`, so this spells out their commands.
        """
        jumps = jumps or self._setting(destination, "proxyjump")
        if jumps in ("", "none") or depth == JUMPS_MAX:
            return ["-oControlPath=none"]
        earlier, _, last = jumps.rpartition(",")
        jump = f"ssh://{last.removeprefix('ssh://')}"
        _, *words = self._ssh(jump, *self._unshared(jump, earlier, depth + 1))
        rest = shlex.join(words).replace("%", "%%")
        return ["-oControlPath=none", f"-oProxyCommand=ssh -W '[%h]:%p' {rest}"]

    def ask(self, script: str) -> str:
        """Like `run`, but it does not wait again and again for a machine that is down."""
        with self._lock:  # another thread may just be finding that out
            if time.monotonic() < self._pause_until:
                raise UnavailableError(self._failure)
            return self.run(script)

    def run(self, script: str, data: bytes | None = None) -> str:
        """Runs `script` with `set -e`, and returns both of its outputs.

        It must read all of `data` from its standard input, or fail. Raises `UnavailableError` if
        the connection fails, and `InputOutputError` if the script fails.
        """
        with self._lock:
            began = time.monotonic()
            try:
                output, status = self._exchange(script, data)
            except EOFError as error:
                self._failure = self._explained(str(error))
                now = time.monotonic()
                self._pause_until = now + PAUSE_FACTOR * min(now - began, 15)
                raise UnavailableError(self._failure) from None
            self._pause_until = 0.0
        if status:
            said = output.strip() or f"a command ended with status {status}"
            raise InputOutputError(f"machine {self.destination}: {said}")
        return output

    def _exchange(self, script: str, data: bytes | None) -> tuple[str, int]:
        mark = secrets.token_hex(16)
        # One compound command: the shell has read all of it before it prints the first mark.
        redirect, after = ("</dev/null", "") if data is None else ("", "[ $s = 0 ] || exit; ")
        text = (
            f"{{ echo {mark}; ( set -e; umask 077\n{script}\n) {redirect} 2>&1; "
            f"s=$?; echo {mark} $s; {after}}}\n"  # after a failure, data must not run as commands
        )
        try:
            connection = self._begin(text, mark)
            connection.write(data or b"")
            found = connection.read_until(rf"{mark} (\d+)\n")
        except BaseException:
            self._drop()
            raise
        if data is not None and int(found[1]):
            self._drop()
        return found.string[: found.start()].decode(errors="replace"), int(found[1])

    def _begin(self, text: str, mark: str) -> "_Connection":
        """Sends a script, and waits until it begins. An idle connection may have broken."""
        if connection := self._connection:
            with contextlib.suppress(EOFError):
                connection.write(os.fsencode(text))
                connection.read_until(f"{mark}\n")
                return connection
            self._drop()
        if not self._last_words:
            return self._connect(text, mark)
        try:
            return self._connect(text, mark, *self._unshared(self.destination))
        except EOFError as error:
            if not re.search(_NEEDS_USER, str(error)):
                raise
        self._drop()
        connection = self._connect(text, mark)
        warn(
            f"ssh cannot log in to {self.destination} without a question, so the experiment shares "
            "your open connection (ControlMaster): closing that ends its nodes, and deletes their "
            "data unless keep=True"
        )
        return connection

    def _connect(self, text: str, mark: str, *options: str) -> "_Connection":
        command = [*self._ssh(self.destination, "-T", *options), self._command]
        connection = self._connection = _Connection(command)
        first = "PATH=$PATH:/usr/sbin:/sbin; export LC_ALL=C\n"
        if self._last_words:
            words = shlex.quote(f"exec >/dev/null 2>&1\n{self._last_words}")
            first += f"trap {words} EXIT; trap exit HUP PIPE TERM\n"
        connection.write(os.fsencode(first + text))
        connection.read_until(f"{mark}\n")
        return connection

    def _explained(self, said: str) -> str:
        found = (advice for pattern, advice in _ADVICE.items() if re.search(pattern, said))
        advice = next(found, "").format(shlex.quote(self.destination))
        return f"machine {self.destination}: {said}{f' ({advice})' if advice else ''}"

    def _drop(self) -> None:
        if self._connection:
            self._connection.close(0)
        self._connection = None

    def hang_up(self) -> None:
        """Lets the shell end, with its last words. Takes no lock."""
        if self._connection:
            self._connection.hang_up()

    def close(self) -> None:
        """Lets the shell end without its last words."""
        with self._lock:
            if self._connection:
                self._connection.write(b"trap - EXIT\n")
                self._connection.close(CLOSE_S)
            self._connection = None


class _Connection:
    """A process of ssh. Raises `EOFError` with its message when it has ended."""

    def __init__(self, command: list[str]) -> None:
        self._errors: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115
        reader, self._input = open_pipe()
        self._output, writer = os.pipe()
        self._close_output = weakref.finalize(self, os.close, self._output)
        self._close_output.atexit = False  # clusters close later
        self._received = bytearray()
        try:
            self._process = subprocess.Popen(
                command, stdin=reader, stdout=writer, stderr=self._errors, start_new_session=True
            )
        except OSError as error:
            self.hang_up()
            self._errors.close()
            raise PreconditionError(
                f"ssh cannot be started: {error.strerror}; install OpenSSH's client"
            ) from None
        finally:
            os.close(reader)
            os.close(writer)

    def write(self, data: bytes) -> None:
        rest = memoryview(data)
        with contextlib.suppress(OSError):  # `read_until` reports the cause
            while rest:
                rest = rest[os.write(self._input, rest) :]

    def read_until(self, pattern: str) -> "re.Match[bytes]":
        """Takes the output up to the end of `pattern`, which is shorter than 100 bytes."""
        wanted, searched = re.compile(pattern.encode()), 0
        while not wanted.search(self._received, searched):
            searched = max(0, len(self._received) - 100)
            with selectors.DefaultSelector() as readable:  # macOS may lack poll
                readable.register(self._output, selectors.EVENT_READ)
                is_silent = not readable.select(SILENCE_S)
            if is_silent:
                raise EOFError(f"no answer for {SILENCE_S:.0f} s")
            if not (more := os.read(self._output, 1 << 16)):
                raise EOFError(self._last_message())
            self._received += more
        found = wanted.search(bytes(self._received), searched)
        assert found
        del self._received[: found.end()]
        return found

    def _last_message(self) -> str:
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(CLOSE_S)
        self._errors.seek(0)
        said = (self._received[-500:] + self._errors.read()).decode(errors="replace")
        lines = [line.strip() for line in said.splitlines() if line.strip()]
        return " ".join(lines[-3:]) or "the connection has ended"

    def hang_up(self) -> None:
        writer, self._input = self._input, -1
        close_pipe(writer)

    def close(self, patience_s: float) -> None:
        self.hang_up()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(patience_s)
        self._process.kill()
        self._process.wait()
        self._errors.close()
        self._close_output()


def assignments(**values: object) -> str:
    """Lines for the head of a script, which set variables. The values stay text."""
    return "".join(f"{name}={shlex.quote(str(value))}\n" for name, value in values.items())
