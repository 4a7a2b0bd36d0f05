"""Sockets to the client ports of simulated nodes; see csrc/simulator/sim/port.h."""

import errno
import gc
import time
from collections import OrderedDict
from typing import TYPE_CHECKING, Any

from dkv._client.client_port import Connection
from dkv._client.cuts import Cuts
from dkv._client.drivers import Driver

if TYPE_CHECKING:
    from dkv.sim.world import World

CONNECTS, IS_OPEN, HAS_ENDED, IS_REFUSED = range(4)
"""As in `dkv_socket_phase`."""


_phases = OrderedDict.fromkeys(("start", "stop"))
"""Those of the garbage collector, with the latest one last. The callback is compiled code, because
one in Python would swallow each Ctrl-C that comes during a collection."""
gc.callbacks.append(_phases.move_to_end)  # type: ignore[arg-type]


def _is_collecting() -> bool:
    """The collector runs at other moments in each run. So the sockets that it closes stay open for
    the world."""
    return next(reversed(_phases)) == "start"


class Socket:
    """Like a `socket.socket` that never blocks. It is its own descriptor for `Driver.ready`."""

    def __init__(self, world: "World", client: int, node: str) -> None:
        """Begins to connect."""
        self._scheduler, self._native = world._scheduler, world._native
        self._scheduler.check()
        self._number: int | None = self._native.connect(client, world._index[node])
        self._phase, self._received = CONNECTS, bytearray()

    def fileno(self) -> "Socket":
        """See `is_ready`."""
        return self

    def is_ready(self, writes: bool) -> bool:
        """Whether the connection is decided, or else whether `recv` has something to say."""
        if self._number is None:
            return True
        self._phase, more = self._native.receive(self._number)
        self._received += more
        return self._phase != CONNECTS if writes else self._phase > IS_OPEN or bool(self._received)

    def finish_connecting(self) -> None:
        """Raises an error, and closes the socket, unless the node has accepted it by now."""
        if self._phase in (IS_OPEN, HAS_ENDED):
            return
        self.close()
        if self._phase == IS_REFUSED:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        raise TimeoutError("no answer in time")

    def send(self, data: bytes | memoryview) -> int:
        """There is always room for all bytes."""
        self._scheduler.check()
        if self._number is None:
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")
        self._native.send(self._number, bytes(data))
        self._scheduler.sends += 1
        return len(data)

    def recv(self, most: int) -> bytes:
        """Empty at the end of the connection."""
        if not self.is_ready(writes=False):
            raise BlockingIOError(errno.EAGAIN, "nothing has come")
        data = bytes(self._received[:most])
        del self._received[:most]
        return data

    def close(self) -> None:
        """Also ends a wait for it."""
        number, self._number = self._number, None
        is_foreign = self._scheduler.has_host and not self._scheduler.is_inside
        if number is not None and not (_is_collecting() or is_foreign):
            self._native.disconnect(number)


class _Connection(Connection):
    def interrupt(self) -> None:
        self.close()


async def connect(
    world: "World", client: int, node: str, driver: Driver, deadline: float
) -> Connection:
    """A connection for dkv's own client. The world has the cuts of its path."""
    socket: Any = Socket(world, client, node)
    connection = _Connection(driver, node, socket, Cuts())
    try:
        await driver.ready(socket, True, deadline - time.monotonic())
    except BaseException:
        connection.close()
        raise
    socket.finish_connecting()
    return connection
