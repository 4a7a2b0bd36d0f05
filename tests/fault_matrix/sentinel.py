"""Redis for comparison: a primary that fails, two replicas and three Sentinels."""

import contextlib
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import real_redis
import redis
from processes import free_ports, wait_until

FAULTS = ("dead", "hung")
HOST = "127.0.0.1"
DOWN_AFTER_MS = 1000  # the default is 30 seconds
SERVER = ('save ""', "appendonly yes", "appendfsync always", "repl-diskless-sync-delay 0")


class Servers:
    """A store for run.py. For each new connection, its clients ask a Sentinel for the primary."""

    entries = ("client 1", "client 2")
    victim = None
    timeout_s = 1  # only a timeout gets a client away from a hung server

    def __init__(self, fault, stack):
        self._fault, self._stack, self._processes = fault, stack, {}
        self._directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._primary, *ports = stack.enter_context(free_ports(6))
        self._start(self._primary, SERVER)
        replicas = [
            self._start(port, [*SERVER, f"replicaof {HOST} {self._primary}"]) for port in ports[:2]
        ]
        wait_until(
            lambda: all(one.info("replication")["master_link_status"] == "up" for one in replicas),
            "the replicas are in sync",
        )
        settings = [
            f"sentinel monitor mymaster {HOST} {self._primary} 2",
            f"sentinel down-after-milliseconds mymaster {DOWN_AFTER_MS}",
            "sentinel failover-timeout mymaster 5000",  # limits the pause after a split vote
        ]
        self._sentinels = [self._start(port, settings, "--sentinel") for port in ports[2:]]
        self.sentinels = [f"{HOST}:{port}" for port in ports[2:]]
        wait_until(self._have_met, "the Sentinels know all servers and each other")

    def _start(self, port, settings, *options):
        """Returns a client of the new process."""
        directory = self._directory / str(port)
        directory.mkdir(exist_ok=True)
        file, log = directory / "redis.conf", directory / "log"
        file.write_text("\n".join([f"port {port}", f"bind {HOST}", *settings, ""]))
        with log.open("w") as output:
            process = self._processes[port] = subprocess.Popen(
                ["redis-server", file, *options],
                executable=real_redis.SERVER,
                cwd=directory,
                stdout=output,
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        ready = "+monitor" if options else "Ready to accept"
        wait_until(lambda: ready in log.read_text(), log.read_text)
        return self._stack.enter_context(redis.Redis(HOST, port, protocol=2))

    def _have_met(self):
        known = [one.info("sentinel")["master0"] for one in self._sentinels]
        return all((one["slaves"], one["sentinels"]) == (2, 3) for one in known)

    def address(self, node=None):
        _, port = self._sentinels[0].execute_command(
            "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"
        )
        return HOST, int(port)

    def crashed(self):
        return [port for port, process in self._processes.items() if process.poll() is not None]

    @contextlib.contextmanager
    def fault(self):
        """Lasts at least until all clients have moved to the new primary."""
        process = self._processes[self._primary]
        process.send_signal(signal.SIGKILL if self._fault == "dead" else signal.SIGSTOP)
        yield
        wait_until(lambda: self.address()[1] != self._primary, "a replica takes over")
        time.sleep(self.timeout_s)
        if self._fault == "dead":
            process.wait()
            self._start(self._primary, SERVER)
        else:
            process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def running(fault):
    with contextlib.ExitStack() as stack:
        yield Servers(fault, stack)
