"""Machines for tests: namespaces with their own network, mounts and /etc/hosts.

They need no privileges, reach nothing outside, and change no file of the real machine.
"""

import subprocess
import sys
import textwrap

import pytest
from processes import PATIENCE_S


class Machine:
    """A machine with only a loopback interface; a context manager.

    With a `switch`, which is another machine, it can also `connect` to the other machines of that.
    """

    def __init__(self, directory, switch=None):
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self._switch = switch
        outside = [*switch.enter, "unshare"] if switch else ["unshare", "--user", "--map-root-user"]
        self._holder = subprocess.Popen(
            [*outside, "--mount", "--net", "sh", "-c", "echo; exec cat"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        if not self._holder.stdout.readline():
            self.close()
            pytest.skip("this system allows no namespaces")
        kinds = ["--user", "--mount", "--net", "--preserve-credentials"]
        self.enter = ["nsenter", f"--target={self._holder.pid}", *kinds, "env", "-C", directory]
        """What to write before a command to run it on this machine, in its directory."""
        self.set_hosts({})
        self.shell(f"mount --bind {directory}/hosts /etc/hosts; ip link set lo up")

    def set_hosts(self, addresses):
        """Lets these names, and no others but localhost, resolve to their addresses."""
        lines = [f"{ip} {name}\n" for name, ip in {"localhost": "127.0.0.1", **addresses}.items()]
        (self.directory / "hosts").write_text("".join(lines))

    def connect(self, ip):
        """Gives the machine this address, instead of a former one, in the network of its switch."""
        port = f"to{self._holder.pid}"
        self._switch.shell(
            "ip link show hub || ip link add name hub up type bridge\n"
            f"ip link show {port} && exit\n"
            f"ip link add name {port} up master hub type veth peer eth0 netns {self._holder.pid}"
        )
        self.shell(f"ip addr flush dev eth0; ip addr add {ip}/24 dev eth0; ip link set eth0 up")

    def run(self, *command, **options):
        """Runs a command to its end; returns the result of subprocess, with both outputs."""
        return subprocess.run(
            [*self.enter, *command], capture_output=True, text=True, timeout=PATIENCE_S, **options
        )

    def _succeed(self, *command):
        done = self.run(*command)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def shell(self, script):
        """Runs a script, which must succeed; returns its output."""
        return self._succeed("sh", "-ec", f"PATH=$PATH:/usr/sbin\n{script}")

    def python(self, code):
        """Runs Python code, which must succeed, with `dkv` and the helpers that wait."""
        head = (
            f"import sys; sys.path.append({__file__.rpartition('/')[0]!r})\n"
            "import dkv; from processes import wait_for_success, wait_until\n"
        )
        return self._succeed(sys.executable, "-c", head + textwrap.dedent(code))

    def close(self):
        self._holder.communicate()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
