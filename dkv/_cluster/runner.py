"""What a cluster can do with one node, wherever that node runs."""

import contextlib
import signal
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Literal

from dkv.errors import PreconditionError, TimeoutError, UnavailableError
from dkv.ring import Member

STOP_TIMEOUT_S = 20.0
POLL_S = 0.01
LISTEN_POLL_MAX_S = 0.05

State = Literal["running", "paused", "ended", "unreachable"]
"""The state of a node's process. "unreachable": ssh does not reach its machine."""


def check_is_node(program: Path, said: str) -> None:
    """Judges `program` by what it has `said` to --version, before it takes the place of a node."""
    if not any(line.startswith("dkv-node ") for line in said.splitlines()):
        raise PreconditionError(f"{program} is no dkv-node: --version prints {said.strip()[:60]!r}")


class Runner(ABC):
    """One node: its files, its addresses, and its process if it is running.

    `directory` is that of the cluster. Without a client port, `plain_port` is 0.
    """

    data_name: str
    tls_name: str
    """The directories of the data and the certificates, as the node's file names them."""

    listen = ""
    """The IP address that the node binds, if that is not its own."""

    def __init__(self, id: str, directory: Path, host: str, port: int, plain_port: int) -> None:
        self.id = id
        self.configuration = directory / f"{id}.yaml"
        self.host, self.port, self.plain_port = host, port, plain_port
        written = f"[{host}]" if ":" in host else host
        self.address = f"{written}:{port}"
        self.plain = f"{written}:{plain_port}" if plain_port else ""

    def described(self, member: Member) -> Member:
        """The member with the addresses of this node."""
        return replace(member, address=self.address, plain=self.plain)

    # ---- files ----

    @abstractmethod
    def read_faults(self) -> str:
        """The text of the file that DKV_NODE_FAULTS names; "" if there is none."""

    @abstractmethod
    def write_faults(self, text: str) -> None:
        """Replaces that file in one step. "" removes it."""

    @abstractmethod
    def has_data(self) -> bool:
        """Whether the data directory exists, or may exist."""

    @abstractmethod
    def remove_data(self) -> None:
        """Removes the data directory."""

    @abstractmethod
    def read_log(self) -> str:
        """The whole log."""

    @abstractmethod
    def log_length(self) -> int:
        """A number that grows with the log."""

    def log_end(self) -> str:
        return "\n".join(self.read_log().splitlines()[-5:]) or "(nothing)"

    # ---- the process ----

    @property
    @abstractmethod
    def pid(self) -> int | None:
        """None if the node is not running."""

    @property
    @abstractmethod
    def exit_status(self) -> int | None:
        """None if the node is running, or if the cluster has ended it."""

    @property
    @abstractmethod
    def state(self) -> State:
        """What the process does."""

    @property
    @abstractmethod
    def should_answer(self) -> bool:
        """Whether the node should answer: started, neither stopped nor paused, and still a member.

        A node that leaves the cluster ends with exit status 0.
        """

    @abstractmethod
    def version(self) -> str:
        """The version of the dkv-node that was started last, such as "0.3.0"."""

    @abstractmethod
    def is_in_use(self) -> bool:
        """Whether a process runs on the node's data, also one of another program."""

    @abstractmethod
    def stage(self, program: Path) -> None:
        """Prepares another program. Raises `PreconditionError` if it cannot run there."""

    @abstractmethod
    def switch(self) -> None:
        """Makes the prepared program the one for the next start."""

    @abstractmethod
    def switch_back(self) -> None:
        """Undoes `switch`."""

    @abstractmethod
    def drop_former(self) -> None:
        """Gives up the program that `switch_back` would need."""

    @abstractmethod
    def send(self, number: signal.Signals) -> None:
        """Sends a signal, if the node is running."""

    @abstractmethod
    def pause(self) -> None:
        """Returns when the process is paused or has ended."""

    @abstractmethod
    def wait_end(self) -> bool:
        """Waits until the process has ended. Returns False if it had to be killed."""

    @abstractmethod
    def discard(self, *, keep: bool) -> None:
        """Ends the node for good, and removes its data unless `keep` is true."""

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

    def listens(self) -> bool:
        """Whether the node listens on its port. Raises `UnavailableError` if it did not start."""
        if self._accepts(self.port):
            return True
        if self.pid is None and self.exit_status != 0:  # 0: it has left the cluster
            raise UnavailableError(
                f"{self} did not start; its log ends with:\n{self.log_end()}", nodes=(self.id,)
            )
        return False

    def rejoins(self) -> bool:
        """Whether the node is known to have given up its store, and to wait until it is added."""
        return False

    def is_down(self) -> bool:
        """Whether the process has ended, or hangs before it listens."""
        return self.state == "ended" or not self._accepts(self.port)

    def await_plain_port(self) -> None:
        """A node opens this port a moment after the other one, unless its file was edited."""
        deadline = time.monotonic() + 1
        while self.plain_port and self.pid is not None and time.monotonic() < deadline:
            if self._serves(self.plain_port):
                return
            time.sleep(POLL_S)

    def _serves(self, port: int) -> bool:
        """The kernel accepts connections before the node is ready for them."""
        with (
            contextlib.suppress(OSError),
            socket.create_connection((self.host, port), timeout=1) as connection,
        ):
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
            return True
        return False

    def _accepts(self, port: int) -> bool:
        with contextlib.suppress(OSError):
            socket.create_connection((self.host, port), timeout=1).close()
            return True
        return False

    def __str__(self) -> str:
        return f"node {self.id}"


def wait_listening(
    processes: Iterable[Runner], timeout: float, unless: Callable[[Runner], bool] = lambda _: False
) -> None:
    """Waits for all nodes at once, so that a failed one is reported immediately.

    Gives up if a node does not listen and has logged nothing for `timeout` seconds.
    """
    pause = POLL_S
    progress: dict[str, tuple[int, float]] = {}  # the length of each log, and when it was reached
    while waiting := [
        one for one in processes if one.should_answer and not one.listens() and not unless(one)
    ]:
        now = time.monotonic()
        for process in waiting:
            length = process.log_length()
            if process.id not in progress or length > progress[process.id][0]:
                progress[process.id] = (length, now)
        stuck = [process for process in waiting if now - progress[process.id][1] > timeout]
        if stuck:
            raise TimeoutError(
                f"{stuck[0]} is not listening on {stuck[0].address}; its log ends with:\n"
                f"{stuck[0].log_end()}",
                nodes=[process.id for process in stuck],
            )
        time.sleep(pause)
        pause = min(2 * pause, LISTEN_POLL_MAX_S)
        processes = waiting
