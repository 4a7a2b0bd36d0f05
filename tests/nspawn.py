"""Machines with a real systemd, sshd and sudo: systemd-nspawn containers on a private network.

They need root. They see this system's /usr, read-only, and have everything else to themselves.
"""

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from machines import KEPT_IN_ETC, SSHD_CONFIG, USER, Network, make_key
from processes import PATIENCE_S, wait_until

from dkv import running

needed = pytest.mark.skipif(
    os.geteuid() != 0 or not (shutil.which("systemd-nspawn") and shutil.which("sudo")),
    reason="needs root, systemd-nspawn and sudo",
)

SSHD_UNIT = """
[Service]
RuntimeDirectory=sshd
ExecStartPre=ip address add {ip}/24 dev host0
ExecStartPre=ip link set host0 up
ExecStart=/usr/sbin/sshd -D -e -f /etc/sshd_config
"""
ETC = {
    "passwd": f"root:*:0:0::/:/bin/sh\n{USER}:*:1000:1000::/:/bin/sh\nsshd:*:100:1000::/:\n",
    "group": f"root:x:0:\n{USER}:x:1000:\n",
    "nsswitch.conf": "hosts: files\n",
    "sudoers": f"Defaults !fqdn\n{USER} ALL=(ALL) NOPASSWD: ALL\n",
    "pam.d/other": "".join(f"{x} required pam_permit.so\n" for x in ("auth", "account", "session")),
    "pip.conf": "[global]\nno-index = yes\nfind-links = /mnt/packages\n",
}
MASKED = ("getty.target", "timers.target", "systemd-logind.service", "ldconfig.service")


class Container:
    """Like `machines.Server`. All containers share the network's folder "shared" as /mnt."""

    def __init__(self, directory, network, ip):
        directory.mkdir()
        self.directory, self.ip, self.root = directory, ip, directory / "root"
        self._network, self._process = network, None
        self._group = Path("/sys/fs/cgroup", f"dkv-test-{secrets.token_hex(8)}")
        make_key(directory / "host_key")
        self._install()
        self.power_on()

    def _install(self):
        etc, units = self.root / "etc", self.root / "etc/systemd/system"
        for name in ("usr", "local/bin", "var/lib", "var/log/journal", "etc/pam.d"):
            (self.root / name).mkdir(parents=True, exist_ok=True)
        for name in ("bin", "sbin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        (units / "multi-user.target.wants").mkdir(parents=True)
        (units / "multi-user.target.wants/login.service").symlink_to("../login.service")
        (units / "login.service").write_text(SSHD_UNIT.format(ip=self.ip))
        for name in MASKED:
            (units / name).symlink_to("/dev/null")
        sshd = SSHD_CONFIG.format(directory="/etc", keys="/etc").partition("SetEnv")[0]
        for name, text in (
            ETC | {"sshd_config": sshd, "machine-id": secrets.token_hex(16)}
        ).items():
            (etc / name).write_text(text)
        keys = self.directory / "host_key", self._network.directory / "key.pub"
        kept = [f"/etc/{name}" for name in KEPT_IN_ETC]
        subprocess.run(["cp", "-a", *keys, *kept, "/usr/lib/os-release", etc], check=True)

    def power_on(self):
        self._group.mkdir()
        enter = 'echo $$ >"$1/cgroup.procs"; mount -o bind,ro /usr "$2/usr"; shift 2; exec "$@"'
        command = [
            *("unshare", "--mount", "sh", "-ec", enter, "sh", self._group, self.root),
            *("systemd-nspawn", "--boot", "--register=no", "--keep-unit", "--console=read-only"),
            *("--resolv-conf=off", "--timezone=off", "--link-journal=no", "--network-bridge=hub"),
            f"--directory={self.root}",
            f"--machine={self.directory.name}",
            f"--bind={self.root}/local:/usr/local",
            f"--bind={self._network.directory}/shared:/mnt",
        ]
        log = self.directory / "console.log"
        with log.open("w") as file:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )

        def has_booted():
            assert self._process.poll() is None, log.read_text()
            return running.listens(f"{self.ip}:2222")

        wait_until(has_booted, log.read_text, 2 * PATIENCE_S)

    def power_off(self):
        if not self._process:
            return
        pid = self._process.pid
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            os.kill(int(child), signal.SIGKILL)  # process 1, which takes all others along
        self._process.wait()
        self._process = None
        for group, _, _ in os.walk(self._group, topdown=False):
            Path(group).rmdir()

    def reinstall(self):
        """Starts again with a new system and an empty disk, but the same host key."""
        self.power_off()
        shutil.rmtree(self.root)
        self._install()
        self.power_on()

    def close(self):
        self.power_off()


def run(function, count, directory, *arguments):
    """Like `machines.run_in_network`, with containers."""
    file = Path(function.__code__.co_filename)
    code = (
        f"import sys; sys.path += {[str(Path(__file__).parent), str(file.parent)]}\n"
        f"import nspawn, {file.stem}; nspawn.inside({file.stem}.{function.__name__}, {count})"
    )
    prepare = (
        "mount -n -t tmpfs none /run; mount -t sysfs none /sys; ip link set lo up\n"
        'mount -t cgroup2 none /sys/fs/cgroup; "$@"; exit'
    )
    own = ["unshare", "--mount", "--net", "--cgroup", "--pid", "--kill-child", "--mount-proc"]
    subprocess.run(
        [*own, "sh", "-ec", prepare, "init", sys.executable, "-uWerror", "-c", code, *arguments],
        cwd=directory,
        env=os.environ | {"HOME": str(directory), "TMPDIR": str(directory)},
        check=True,
        timeout=20 * PATIENCE_S,
    )


def inside(function, count):
    Path("shared").mkdir(exist_ok=True)
    with contextlib.closing(Network(Path.cwd(), count, Container)) as network:
        function(network, *sys.argv[1:])
