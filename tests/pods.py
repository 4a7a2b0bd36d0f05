"""Nodes with their own IP addresses, a name server and forwarded ports, in a `machines.Network`.

Their processes and threads end with the test's own process, in `machines.run_in_network`.
"""

import contextlib
import socket
import subprocess
import sys
import threading

from machines import Machine
from processes import wait_until

from dkv import node_program

HUB = "10.0.0.100"


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


class NameServer:
    """The only one of the network, and of the pods that are made later."""

    def __init__(self, network, addresses):
        self.addresses = addresses
        """By the first label of the name."""
        self.delay_s, self.state = 0, "answers"  # or "fails", or "silent"
        files = {
            "resolv.conf": f"nameserver {HUB}\noptions timeout:30\n",
            "nsswitch.conf": "hosts: files dns\n",
        }
        for name, text in files.items():
            (network.directory / name).write_text(text)
            network.shell(f"mount --bind {network.directory / name} /etc/{name}")
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((HUB, 53))
        in_background(self._serve)

    def _serve(self):
        while True:
            query, sender = self._socket.recvfrom(512)
            ip = self.addresses.get(query[13 : 13 + query[12]].decode())
            code = 2 if self.state == "fails" else 0 if ip else 3
            has_record = not code and query[-4:-2] == b"\0\1"
            reply = query[:2] + bytes([0x85, 0x80 | code, 0, 1, 0, has_record, 0, 0, 0, 0])
            reply += query[12:]
            if has_record:
                reply += bytes.fromhex("c00c000100010000001e0004") + socket.inet_aton(ip)
            if self.state != "silent":
                threading.Timer(self.delay_s, self._socket.sendto, (reply, sender)).start()


class Pod(Machine):
    """A machine whose node is configured like that of the image, by these variables."""

    def __init__(self, network, ip, **variables):
        super().__init__(network.directory / ip, network)
        self.variables = {"DATA": "data", "LISTEN": "0.0.0.0", **variables}
        self.start(ip)

    def start(self, ip=None):
        if ip:
            self.ip = ip
            self.connect(ip)
        settings = [f"DKV_NODE_{name}={value}" for name, value in self.variables.items()]
        insecure = [] if "TLS" in self.variables else ["--insecure"]
        self._node = subprocess.Popen([*self.enter, *settings, node_program.path(), *insecure])
        wait_until(self._listens, "the node listens")

    def _listens(self):
        assert self._node.poll() is None
        with contextlib.suppress(OSError), socket.create_connection((self.ip, 8001), 1):
            return True
        return False

    def stop(self):
        self._node.terminate()
        assert self._node.wait() == 0

    def close(self):
        self._node.kill()
        self._node.wait()
        super().close()


def forward(port, ip, to_port):
    """Like `ssh -L` or `docker run -p`. Returns a list that gets an item for each connection."""
    connections = []

    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)

    def join(near):
        with contextlib.suppress(OSError), near, socket.create_connection((ip, to_port)) as far:
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            in_background(copy, near, far)
            copy(far, near)

    def serve(listener):
        while True:
            near, source = listener.accept()
            connections.append(source)
            in_background(join, near)

    in_background(serve, socket.create_server(("127.0.0.1", port)))
    return connections


PROGRAM = """
import ast, asyncio, sys, dkv
for line in sys.stdin:
    exec(ast.literal_eval(line))
    print(flush=True)
"""


@contextlib.contextmanager
def programs(portable):
    """Two programs: one with the C client, one with the portable package at this path.

    Yields a function that runs code in both. Their variables stay between its calls.
    """

    def run(code):
        for program in both:
            print(repr(code), file=program.stdin, flush=True)
            assert program.stdout.readline(), f"{program.args[1]} failed in:\n{code}"

    def start(path):
        command = ["env", f"PYTHONPATH={path}", sys.executable, "-c", PROGRAM]
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    with start("") as native, start(portable) as in_python:
        both = native, in_python
        yield run
