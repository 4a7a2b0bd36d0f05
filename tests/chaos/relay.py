"""A relay between the nodes and clients of a cluster that can break every connection.

For each pair (`a`, `b`) in which `a` connects to `b`, the relay listens on an address of its own.
`a` uses this address instead of that of `b`. What `a` sends to `b` is handled according to the
*mode* of the pair, no matter which of them has opened the connection:

    pass     data is delivered
    drop     data is held back and delivered when the mode is "pass" again, as TCP would do it; the
             sender gets no error. Attempts to connect get no answer
    refuse   existing connections are reset, and so is every new one

A relay can also delay all data, in each direction by the same time.

A new connection needs both directions, so the worse of the two modes applies to it.

The relay is a separate process, so that the load of a test does not slow it down. `Relay` starts it
and sends it commands as lines of JSON. It ends with the test.
"""

import asyncio
import contextlib
import json
import selectors
import socket
import struct
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Iterable, Mapping

HOST = "127.0.0.1"
CHUNK_BYTES = 1 << 16
BACKLOG = 100

Pair = tuple[str, str]
"""Sender and receiver."""


class Relay:
    """Starts and controls the relay process; a context manager. Any thread may use it."""

    def __init__(self, ports: Mapping[Pair, int], delay_s: float = 0.0):
        """`ports` has an entry for each pair (a, b): the port on which b listens."""
        links = [[*pair, port] for pair, port in ports.items()]
        self._process = subprocess.Popen(
            [sys.executable, __file__, str(delay_s)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C is meant for the test
        )
        self._lock = threading.Lock()
        self._ports = dict(zip(ports, self._request(links), strict=True))

    def address(self, a: str, b: str) -> str:
        """The address at which `a` reaches `b`."""
        return f"{HOST}:{self._ports[a, b]}"

    def set(self, modes: Mapping[Pair, str]) -> None:
        """Changes the modes of some pairs. They are in force when this returns."""
        self._request({"modes": [[*pair, mode] for pair, mode in modes.items()], "reset": []})

    def reset(self, pairs: Iterable[Pair]) -> None:
        """Resets all existing connections of these pairs."""
        self._request({"modes": [], "reset": list(pairs)})

    def _request(self, message):
        with self._lock:
            self._process.stdin.write(json.dumps(message).encode() + b"\n")
            self._process.stdin.flush()
            answer = self._process.stdout.readline()
        assert answer, "the relay has ended"
        return json.loads(answer)

    def __enter__(self) -> "Relay":
        return self

    def __exit__(self, *_) -> None:
        self._process.kill()
        self._process.wait()
        self._process.stdin.close()
        self._process.stdout.close()


# ---- the process ----


class Direction:
    """The mode for data from one sender to one receiver."""

    def __init__(self, delay_s):
        self.delay_s = delay_s
        self.mode = "pass"
        self.is_open = asyncio.Event()
        self.is_open.set()

    def change(self, mode):
        self.mode = mode
        if mode == "drop":
            self.is_open.clear()
        else:
            self.is_open.set()


class Link:
    """Listens for connections from one end to another and relays them."""

    def __init__(self, to_port, forward: Direction, backward: Direction):
        self.to_port, self.forward, self.backward = to_port, forward, backward
        self.writers = set()
        self.tasks = set()
        self.fillers = []
        self.filler_names = set()
        self.listener = socket.create_server((HOST, 0), backlog=BACKLOG)
        self.listener.setblocking(False)
        self.port = self.listener.getsockname()[1]
        self.listen()

    def listen(self):
        """Accepts new connections, or leaves them without an answer if a direction is dropped."""
        loop = asyncio.get_running_loop()
        modes = {self.forward.mode, self.backward.mode}
        loop.remove_reader(self.listener)
        if modes == {"pass"} or "refuse" in modes:
            self.empty_queue()
            loop.add_reader(self.listener, self.accept)
        else:
            self.fill_queue()

    def fill_queue(self):
        """Fills the listener's queue: then the kernel ignores further attempts to connect."""
        self.listener.listen(0)
        for _ in range(3 - len(self.fillers)):
            filler = socket.socket()
            filler.setblocking(False)
            filler.connect_ex((HOST, self.port))
            self.fillers.append(filler)
        self.filler_names = {filler.getsockname() for filler in self.fillers}

    def empty_queue(self):
        self.listener.listen(BACKLOG)
        for filler in self.fillers:
            filler.close()
        self.fillers = []

    def accept(self):
        with contextlib.suppress(OSError):
            accepted, name = self.listener.accept()
            if name in self.filler_names:
                accepted.close()
                return
            task = asyncio.create_task(self.connect(accepted))
            self.tasks.add(task)  # asyncio itself keeps only a weak reference
            task.add_done_callback(self.tasks.discard)

    async def connect(self, accepted):
        """Relays one connection until both ends have closed it."""
        near_in, near = await asyncio.open_connection(sock=accepted)
        self.writers.add(near)
        try:
            far_in, far = await asyncio.open_connection(HOST, self.to_port)
            self.writers.add(far)
            if "refuse" in (self.forward.mode, self.backward.mode):
                self.reset()
            await asyncio.gather(
                copy(near_in, far, self.forward), copy(far_in, near, self.backward)
            )
            far.close()
            self.writers.remove(far)
        except OSError:
            abort(near)
        near.close()
        self.writers.remove(near)

    def reset(self):
        for writer in self.writers:
            abort(writer)


async def copy(reader, writer, direction):
    """Copies data and the end of one direction, but only while that is open."""
    is_open, delay_s = direction.is_open, direction.delay_s
    try:
        while chunk := await reader.read(CHUNK_BYTES):
            await is_open.wait()
            if delay_s:
                asyncio.get_running_loop().call_later(delay_s, writer.write, chunk)
            else:
                writer.write(chunk)
            await writer.drain()
        if delay_s:
            await asyncio.sleep(delay_s)
        await is_open.wait()
        writer.write_eof()
    except OSError:
        await is_open.wait()
        abort(writer)


def abort(writer):
    """Closes the connection with a TCP reset."""
    with contextlib.suppress(OSError):
        linger = struct.pack("ii", 1, 0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
    writer.transport.abort()


def execute(command, directions, links):
    """Executes a command of the test."""
    for a, b, mode in command["modes"]:
        directions[a, b].change(mode)
        for pair in ((a, b), (b, a)):
            if pair in links:
                links[pair].listen()
                if mode == "refuse":
                    links[pair].reset()
    for a, b in command["reset"]:
        if (a, b) in links:
            links[a, b].reset()


async def serve(delay_s):
    """Reads the list of links from the first line, then a command from each further line."""
    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(commands), sys.stdin
    )
    directions = defaultdict(lambda: Direction(delay_s))
    links = {
        (a, b): Link(port, directions[a, b], directions[b, a])
        for a, b, port in json.loads(await commands.readline())
    }
    print(json.dumps([link.port for link in links.values()]), flush=True)
    while line := await commands.readline():
        execute(json.loads(line), directions, links)
        print("null", flush=True)


if __name__ == "__main__":
    delay = float(sys.argv[1])
    # epoll rounds each wait up to whole milliseconds.
    selector = selectors.SelectSelector() if delay else selectors.DefaultSelector()
    asyncio.SelectorEventLoop(selector).run_until_complete(serve(delay))
