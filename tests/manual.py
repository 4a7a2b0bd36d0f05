"""Finds the examples of the manual, and runs those for the shell.

The machine 10.0.0.N of the examples is the loopback address 127.0.7.N here, and the ports 7001 and
8001 are free ones.
"""

import contextlib
import getpass
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

from click.testing import CliRunner
from processes import PATIENCE_S, Running, free_ports

import dkv
import support
from dkv import cli, new_config

BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
# These have run before any test, or have their own in tests/packaging.
INSTALLS = ("make ", ". .venv/", "pip install ", "DKV_PORTABLE=1 pip install ")
VARIABLES = ("DKV_CONNECT", "DKV_TLS", "DKV_USER", "DKV_PASSWORD", "DKV_PASSWORD_FILE")


def blocks(page, language):
    found = BLOCK.findall((support.ROOT / page).read_text())
    return [text for written_in, text in found if written_in == language]


class Shell:
    """Runs examples in a directory. Each node gets another directory, as if it had a machine."""

    def __init__(self, directory, port, patch):
        self.directory = directory
        self.port = port
        self.patch = patch
        self.nodes = {}
        patch.chdir(directory)
        patch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
        patch.setenv("USER", getpass.getuser())
        patch.setenv("XDG_STATE_HOME", str(directory))
        for name in VARIABLES:
            patch.delenv(name, raising=False)

    def here(self, text):
        """`text` with addresses and paths of this test."""
        text = text.replace("10.0.0.", "127.0.7.").replace("/var/lib/dkv", "var")
        ports = {"7001": self.port, "8001": self.port + new_config.PLAIN_DISTANCE}
        return re.sub(r"\b[78]001\b", lambda found: str(ports[found[0]]), text)

    def machine(self, node):
        """Copies the files that the manual names to the machine of a node."""
        machine = self.directory / f"machine-{node}"
        (machine / "certs").mkdir(parents=True, exist_ok=True)
        for name in ("authority.pem", f"{node}.pem", f"{node}.key"):
            shutil.copy(self.directory / "certs" / name, machine / "certs")
        file = (self.directory / "dkv.yaml").read_text()
        (machine / "dkv.yaml").write_text(file.replace("/var/lib/dkv", "var"))
        return machine

    def start(self, command):
        """Starts a command `dkv-node ...`, which runs until the test ends."""
        node = re.search(r"--node (\w+)", command)[1]
        machine = self.machine(node)
        self.nodes[node] = running = Running(machine / "log", *command.split()[1:], cwd=machine)
        if "--join" not in command:
            running.await_log("listening")

    def call(self, command):
        """Runs a command `dkv ...` in this process, which saves the start of another Python."""
        handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGHUP)}
        try:
            done = CliRunner().invoke(cli.main, shlex.split(command)[1:], catch_exceptions=False)
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
        assert done.exit_code == 0, f"{command}\n{done.output}"
        return done.output

    def spawn(self, command, directory):
        """Runs a command in a real shell."""
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_S,
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def run(self, block, on=None):
        """Runs each line of an example, on the machine of the node `on`; returns the output."""
        output = ""
        for line in self.here(block).splitlines():
            command = line.partition("  #")[0].strip().removeprefix("sudo ")
            uses_ssh = "--machines" in command or command.startswith("dkv deploy")
            assert not uses_ssh, "ssh may run only in the namespaces of machines.py"
            if command.startswith("export "):
                for pair in command.split()[1:]:
                    self.patch.setenv(*pair.split("="))
            elif command.startswith("dkv-node ") and "--check" not in command:
                self.start(command)
            elif re.fullmatch("dkv [^<>|$]*", command):
                output += self.call(command)
            elif not line.startswith(INSTALLS):
                output += self.spawn(command, self.machine(on) if on else self.directory)
        return output

    def connect(self):
        return dkv.connect(self.here("10.0.0.1:7001"), tls=self.directory / "certs")


@contextlib.contextmanager
def free_pair_of_ports():
    """Reserves a port, and the client port that `dkv new-config` derives from it."""
    while True:
        with free_ports(1) as (port,), socket.socket() as holder:
            try:
                holder.bind(("127.0.0.1", port + new_config.PLAIN_DISTANCE))
            except (OSError, OverflowError):
                continue
            yield port
            return
