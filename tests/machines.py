"""Machines for tests: namespaces with their own network, mounts and /etc/hosts.

They need no privileges, reach nothing outside, and change no file of the real machine.
"""

import os
import shutil
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from processes import PATIENCE_S, wait_until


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
        kinds = ["--mount", "--net"]
        if not isinstance(switch, Network):  # which is in the same namespace of users
            kinds += ["--user", "--preserve-credentials"]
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


# What sshd and the programs on a server need of /etc. The rest is hidden.
KEPT_IN_ETC = ("ld.so.cache", "alternatives")

SSHD_CONFIG = """
HostKey {directory}/host_key
AuthorizedKeysFile {keys}/key.pub
Port 2222
PidFile none
StrictModes no
UsePAM no
PasswordAuthentication no
KexAlgorithms curve25519-sha256
SetEnv PATH={directory}/bin
"""

SSH_CONFIG = """
Host *
    User {user}
    Port 2222
    IdentityFile {directory}/key
    IdentitiesOnly yes
    IdentityAgent none
    UserKnownHostsFile {directory}/known_hosts
    GlobalKnownHostsFile none
    StrictHostKeyChecking yes
"""

USER = "tester"
AS_USER = ["unshare", "--user", "--map-user=1000", "--map-group=1000"]
"""What to write before a command to run it as an ordinary user."""


def make_key(file):
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", file], check=True)


class Server(Machine):
    """A machine with sshd, an ordinary user, and no program but BusyBox.

    Its processes have their own namespace, so `power_off` ends all of them.
    """

    def __init__(self, directory, network, ip):
        super().__init__(directory, network)
        self.ip, self.home, self.bin = ip, directory / "home", directory / "bin"
        self.etc = directory / "etc"
        self._sshd = None
        for made in (self.home, self.bin, self.etc):
            made.mkdir()
        busybox = shutil.which("busybox")
        for name in {"busybox", *subprocess.check_output([busybox, "--list"], text=True).split()}:
            (self.bin / name).symlink_to(busybox)
        self.connect(ip)
        make_key(directory / "host_key")
        config = SSHD_CONFIG.format(directory=directory, keys=network.directory)
        (directory / "sshd_config").write_text(config)
        (self.etc / "passwd").write_text(f"{USER}:x:1000:1000::{self.home}:{self.bin}/sh\n")
        (self.etc / "group").write_text(f"{USER}:x:1000:\n")
        kept = " ".join(f"/etc/{name}" for name in KEPT_IN_ETC)
        self.shell(f"cp -a {kept} etc; mount --bind etc /etc")
        self.power_on()

    def power_on(self):
        init = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *AS_USER]
        sshd = ["/usr/sbin/sshd", "-D", "-e", "-f", self.directory / "sshd_config"]
        log = self.directory / "sshd.log"
        with log.open("wb") as file:
            self._sshd = subprocess.Popen([*self.enter, *init, *sshd], stderr=file)
        wait_until(lambda: "listening" in log.read_text() or self._sshd.poll(), "sshd starts")
        assert self._sshd.poll() is None, log.read_text()

    def power_off(self):
        if self._sshd:
            children = Path(f"/proc/{self._sshd.pid}/task/{self._sshd.pid}/children")
            for pid in children.read_text().split():
                os.kill(int(pid), signal.SIGKILL)  # process 1, which takes all others along
            self._sshd.wait()
        self._sshd = None

    def install(self, name, script):
        """Puts a shell script in the place of a program."""
        (self.bin / name).unlink(missing_ok=True)
        (self.bin / name).write_text(f"#!{self.bin}/sh\n{textwrap.dedent(script)}")
        (self.bin / name).chmod(0o755)

    def use_shell(self, shell):
        """Replaces BusyBox's shell by another one, and its tools by those of this system."""
        for link in self.bin.iterdir():
            if found := shutil.which(shell if link.name == "sh" else link.name, path=os.defpath):
                link.unlink()
                link.symlink_to(found)

    def ports(self):
        """The ports on which something other than sshd listens."""
        lines = self.shell("ss -Hltn").splitlines()
        return {int(line.split()[3].rpartition(":")[2]) for line in lines} - {2222}

    def files(self):
        """The files in the user's home directory. Unlike rglob, walk lets folders vanish."""
        return [Path(top, name) for top, _, names in os.walk(self.home) for name in names]


SYSTEMCTL = """
    # Stands in for systemd: runs the commands of the unit.
    for name; do :; done
    unit=/etc/systemd/system/$name.service slot=${name#dkv-node}
    [ "$(id -u)" = 0 ] || exit 4
    pid=$(cat "/run/pid$slot" 2>/dev/null) && [ -e "/proc/$pid" ] || pid=0
    case $* in
    *dkv-backup) exec backup-service "$@" ;;
    *MainPID*) echo "$pid" ;;
    *ExecMainCode*) echo 0 ;;
    *enable*) ln -sf "$unit" "/etc/enabled$slot" ;;
    *disable*) rm "/etc/enabled$slot" ;;
    "--no-block restart"*)
        shift 2
        echo "$*" >>/run/restarts
        for name; do systemctl restart "$name" >/dev/null 2>&1 & done ;;
    restart*)
        kill "$pid"; kill -CONT "$pid"
        while [ -e "/proc/$pid" ]; do sleep 0.05; done
        exec systemctl start "$name" ;;
    start*) exec flock -o "/run/starting$slot" systemctl launch "$name" ;;
    launch*)
        [ "$pid" = 0 ] || exit 0
        DKV_OPTIONS=$(sed -n s/^DKV_OPTIONS=//p "$(sed -n s/^EnvironmentFile=-//p $unit)")
        mkdir -p "/var/lib/$(sed -n s/^StateDirectory=//p $unit)"
        eval "$(sed -n s/^ExecStartPre=//p $unit)" >>"/run/journal$slot" 2>&1 || exit 1
        eval "exec setsid $(sed -n s/^ExecStart=//p $unit)" >>"/run/journal$slot" 2>&1 &
        echo $! >"/run/next$slot"; mv "/run/next$slot" "/run/pid$slot" ;;
    *stop*) [ "$pid" = 0 ] || kill "$pid" 2>/dev/null || : ;;
    esac
"""


def imitate_systemd(server):
    """Gives the server directories of its own for a service, and stand-ins for its programs."""
    server.power_off()
    (server.etc / "systemd/system").mkdir(parents=True)
    local = ("lib", "/usr/local/lib"), ("programs", "/usr/local/bin")
    for own, place in (("run", "/run"), ("state", "/var/lib"), *local):
        server.shell(f"mkdir {own}; mount --no-mtab --bind {own} {place}")
    (server.directory / "run/systemd/system").mkdir(parents=True)
    server.install("systemctl", SYSTEMCTL)
    server.install("flock", 'exec /usr/bin/flock "$@"')
    server.install("journalctl", 'for name; do :; done; cat "/run/journal${name#dkv-node}"')
    server.install("useradd", "echo dkv:x:0:0::/:/bin/false >> /etc/passwd")
    server.install("sudo", 'shift; unset SSH_CONNECTION; exec /usr/bin/unshare -r "$@"')
    server.power_on()


class Network:
    """The computer of a user, whose ssh reaches the `servers` db1, db2 and so on.

    These names are only in the file `ssh_config`. No program reads the real user's files of ssh.
    This process must have its own namespaces: see `in_network`.
    """

    enter = ()
    run, shell, _succeed = Machine.run, Machine.shell, Machine._succeed

    def __init__(self, directory, count, kind=Server):
        self.directory = directory
        self.servers = {}
        make_key(directory / "key")
        (directory / "passwd").write_text(
            f"root:x:0:0::{directory}:/bin/sh\n{USER}:x:1000:1000::{directory}:/bin/sh\n"
        )
        self.shell("ip link add name hub up type bridge; ip addr add 10.0.0.100/24 dev hub")
        self.shell("ip link set hub address 02:00:00:00:00:64; mount --bind passwd /etc/passwd")
        aliases = known = ""
        for i in range(1, count + 1):
            server = self.servers[f"db{i}"] = kind(directory / f"db{i}", self, f"10.0.0.{i}")
            aliases += f"Host db{i}\n    HostName {server.ip}\n"
            known += f"[{server.ip}]:2222 {(server.directory / 'host_key.pub').read_text()}"
        (directory / "known_hosts").write_text(known)
        self.ssh_config = directory / "ssh_config"
        self.ssh_config.write_text(aliases + SSH_CONFIG.format(user=USER, directory=directory))
        # The first ssh on the path, as if this were the user's configuration.
        (directory / "bin").mkdir()
        ssh = directory / "bin/ssh"
        ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {self.ssh_config} "$@"\n')
        ssh.chmod(0o755)
        os.environ["PATH"] = f"{directory}/bin:{os.environ['PATH']}"

    def is_clean(self):
        return not any(server.files() or server.ports() for server in self.servers.values())

    def close(self):
        for server in self.servers.values():
            server.power_off()
            server.close()


def in_network(count):
    """Runs a test in a new process with a `Network` of `count` servers, which is its argument.

    All processes that the test starts end with it.
    """

    def decorate(test):
        def outside(tmp_path):
            run_in_network(test, count, tmp_path)

        outside.__doc__, outside.inside = test.__doc__, test
        return outside

    return decorate


def run_in_network(function, count, directory, *arguments, timeout_s=5 * PATIENCE_S):
    """Calls `function(network, *arguments)` in such a process. The arguments become text."""
    if not (shutil.which("busybox") and Path("/usr/sbin/sshd").exists()):
        pytest.skip("sshd or busybox is not installed")
    file = Path(function.__code__.co_filename)
    code = (
        "import contextlib, pathlib, sys\n"
        f"sys.path += {[str(Path(__file__).parent), str(file.parent)]}\n"
        f"import machines; from {file.stem} import {function.__name__} as test\n"
        f"network = machines.Network(pathlib.Path.cwd(), {count})\n"
        "with contextlib.closing(network): getattr(test, 'inside', test)(network, *sys.argv[1:])"
    )
    own = [f"HOME={directory}", f"TMPDIR={directory}", "unshare", "--pid", "--kill-child"]
    python = [sys.executable, "-W", "error", "-c", code, *arguments]
    with Machine(directory) as computer:
        done = subprocess.run(
            [*computer.enter, *own, "--mount-proc", "sh", "-c", '"$@"; exit', "init", *python],
            capture_output=True,
            text=True,
            timeout=timeout_s,
        )
    assert done.returncode == 0 and "Warning" not in done.stderr, done.stdout + done.stderr
    print(done.stdout)


def run_as_user(network, *command):
    """Runs a command as an ordinary user. It must leave nothing on the servers."""
    subprocess.run([*AS_USER, "env", "-u", "DKV_NODE", *command], check=True)
    assert network.is_clean()
