"""The clusters of `make bench-scale`. Both keep three synced copies of each key."""

import shutil
from collections.abc import Iterable
from pathlib import Path

import redis
from peers import HOST, DkvPlain, Peer
from redis.crc import REDIS_CLUSTER_HASH_SLOTS as SLOTS
from redis.crc import key_slot

ID = "@@@@@@"  # in a key, it stands for a number; see scale_load.c


def with_id(text: str, number: int) -> str:
    return text.replace(ID, f"{number:06}")


def connect(address: str, tls: Path | None = None) -> redis.Redis:
    """`tls` is a directory of `dkv tls`."""
    if not tls:
        return redis.Redis.from_url(f"redis://{address}", socket_timeout=60, protocol=2)
    files = {"ca_certs": "authority.pem", "certfile": "client.pem", "keyfile": "client.key"}
    paths = {f"ssl_{name}": str(tls / file) for name, file in files.items()}
    return redis.Redis.from_url(f"rediss://{address}", socket_timeout=60, protocol=2, **paths)


class DkvCluster(DkvPlain):
    """Its Redis clients send any key to any node."""

    after_writes = ()
    queue = f"bull:q{ID}"

    def ids_by_address(self, key: str, ids: Iterable[int]) -> dict[str, list[int]]:
        return {address: list(ids) for address in self.addresses}


class RedisCluster(Peer):
    """Its clients send each key to its primary, and wait for both replicas after a write."""

    after_writes = ("WAIT", "2", "0")
    queue = f"{{q{ID}}}"

    def __init__(self, name: str, directory: Path, nodes: int) -> None:
        super().__init__(name, directory)
        self._nodes = nodes

    def start(self) -> None:
        # redis-tools has the server under another name, and comes without a system service.
        (self.directory / "redis-server").symlink_to(shutil.which("redis-check-rdb"))
        servers = [self._start_server() for _ in range(self._nodes)]
        addresses = [f"{HOST}:{port}" for port, _ in servers]
        n = self._nodes // 3
        self.addresses, replicas = addresses[:n], addresses[n:]
        for i, primary in enumerate(self.addresses):
            first, end = (-(-SLOTS * k // n) for k in (i, i + 1))
            self._insist(primary, f"CLUSTER ADDSLOTSRANGE {first} {end - 1}")
        for i, address in enumerate(addresses):
            for port, bus in servers[: min(i, n)]:
                self._insist(address, f"CLUSTER MEET {HOST} {port} {bus}")
        for replica, primary in zip(replicas, self.addresses * 2, strict=True):
            self._insist(replica, f"CLUSTER REPLICATE {self._ask(primary, 'CLUSTER MYID')}")
        for replica in replicas:
            self._insist(replica, "INFO replication", "master_link_status:up")
            self._insist(replica, "INFO persistence", "aof_rewrite_in_progress:0")
        for primary in self.addresses:
            self._insist(primary, "CLUSTER INFO", "cluster_state:ok")
        for primary, ids in self.ids_by_address(ID, range(1000)).items():
            with connect(primary) as client:  # replicas get writes only after their first report
                client.pipeline(transaction=False).set(with_id(ID, ids[0]), "").wait(2, 0).execute()

    def ids_by_address(self, key: str, ids: Iterable[int]) -> dict[str, list[int]]:
        found: dict[str, list[int]] = {}
        for i in ids:
            slot = key_slot(with_id(key, i).encode())
            found.setdefault(self.addresses[slot * len(self.addresses) // SLOTS], []).append(i)
        return found

    def _start_server(self) -> tuple[int, int]:
        """Returns its ports for clients and for the cluster bus."""
        port, bus = self.port(), self.port()
        data = self.directory / str(port)
        data.mkdir()
        options = f"--bind {HOST} --port {port} --cluster-port {bus} --cluster-enabled yes "
        options += "--appendonly yes --appendfsync always --auto-aof-rewrite-percentage 0 "
        options += "--repl-diskless-sync-delay 0 --shutdown-on-sigterm now"
        self.spawn(self.directory / "redis-server", *options.split(), "--dir", data, "--save", "")
        return port, bus

    def _insist(self, address: str, command: str, expected: str = "OK") -> None:
        self.wait_until(lambda: expected in self._ask(address, command))

    @staticmethod
    def _ask(address: str, command: str) -> str:
        """The reply as text, or "" after an error."""
        with connect(address) as client:
            client.response_callbacks.clear()
            try:
                return client.execute_command(*command.split()).decode()
            except redis.RedisError:
                return ""


Store = DkvCluster | RedisCluster
