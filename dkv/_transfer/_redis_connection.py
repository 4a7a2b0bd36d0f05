"""The connection to the Redis that `dkv import` reads, or `dkv export` writes.

A cursor of SCAN means something only to the process that returned it: another one orders its keys
differently, so a scan that goes on there skips keys without an error. A client with a pool would
reconnect unnoticed. So this module uses one connection, and compares the run_id of INFO after it
has reconnected. It does so after each page, too, because a proxy may keep a connection open while
the Redis behind it changes.
"""

import contextlib
import os
import re
import socket
from collections.abc import Iterable, Iterator
from typing import Any, TypeAlias
from urllib.parse import urlsplit

from dkv import errors

Command: TypeAlias = tuple[str | bytes | int, ...]


class Connection:
    """Talks to one process of Redis, or raises an error."""

    def __init__(self, name: str, options: dict[str, Any], kind: type, job: str) -> None:
        import redis

        self.name = name
        self.host: str = options.get("host", "localhost")
        self.named_database: int | None = options.get("db")
        """The database in the address."""

        self.info: dict[str, str] = {}
        """The latest answer to INFO. Empty if the user lacks the right."""

        self._redis, self._job = redis, job
        self._database = self.named_database or 0
        self._options = options
        self._socket = kind(**options)

    def open(self) -> None:
        """Connects for the first time."""
        self._socket.connect()
        self._read_info()

    def close(self) -> None:
        """Closes the connection."""
        self._socket.disconnect()

    @contextlib.contextmanager
    def another(self) -> Iterator[socket.socket]:
        """A second connection to the same process, after its login, for the caller's own use."""
        other = Connection(self.name, self._options, type(self._socket), self._job)
        other.info = self.info
        try:
            other.open()
            yield other._socket._sock
        finally:
            other.close()

    @contextlib.contextmanager
    def neighbour(self, host: str, port: int) -> Iterator["Connection"]:
        """A connection to another server, with the same login and TLS settings."""
        options = self._options | {"host": host, "port": port, "db": 0}
        kind = self._redis.Connection if options.pop("path", None) else type(self._socket)
        other = Connection(f"Redis at {host}:{port}", options, kind, self._job)
        with contextlib.closing(other):
            other.open()
            yield other

    def reopen(self) -> None:
        """Connects again. Raises an error if INFO shows another process."""
        self._socket.disconnect()
        self._socket.db = self._database
        self._socket.connect()
        self._read_info()

    def _exchange(self, commands: list[Command]) -> list[Any]:
        # The health check of redis-py would reconnect.
        self._socket.send_packed_command(self._socket.pack_commands(commands), check_health=False)
        answers = []
        for _ in commands:
            try:
                answers.append(self._socket.read_response())
            except self._redis.ResponseError as error:
                answers.append(error)
        return answers

    def _read_info(self) -> None:
        self._take_info(*self._exchange([("INFO",)]))

    def _take_info(self, answer: Any) -> None:
        if self.info and isinstance(answer, Exception):
            raise answer
        text = answer.decode(errors="replace") if isinstance(answer, bytes) else ""
        info = dict(re.findall(r"^(\w+):(.*?)\r?$", text, re.MULTILINE))
        if any(info.get(name) != self.info[name] for name in self.info.keys() & ("run_id", "role")):
            raise self._incomplete("has restarted or failed over")
        if self._job == "import" and info.get("master_link_status", "up") != "up":
            self._check_replica(info)
        if info.get("role") == "slave" and not self._has_same_history(info):
            raise self._incomplete("has loaded the keys of a restarted or different primary")
        self.info = info

    def _has_same_history(self, info: dict[str, str]) -> bool:
        """After a failover that kept its keys, a replica has the previous id as its second one."""
        known = self.info.get("master_replid")
        return known in (None, info.get("master_replid"), info.get("master_replid2"))

    def _check_replica(self, info: dict[str, str]) -> None:
        # For "never", Redis answers -1, and its earlier versions the seconds since 1970.
        down_s = int(info.get("master_link_down_since_seconds", -1))
        if info.get("master_sync_in_progress") == "1":
            state = "is still copying the keys of its primary"
        elif not 0 <= down_s < 10**9:
            state = "has never synchronised with its primary"
        else:
            return
        raise errors.PreconditionError(
            f"{self.name} is a replica that {state}, so it may lack keys: import the primary, or "
            "wait; if the primary is lost, send REPLICAOF NO ONE to the replica first"
        )

    def _incomplete(self, event: str) -> errors.Error:
        return errors.UnavailableError(
            f"{self.name} {event} during the {self._job}, so keys may be missing: check that it "
            f"still has all its keys, and {self._job} again"
        )

    def ask(self, commands: Iterable[Command]) -> list[Any]:
        """The answers or errors of commands that may be repeated."""
        if not (listed := list(commands)):
            return []
        try:
            return self._exchange(listed)
        except self._redis.ConnectionError as error:
            if "run_id" not in self.info:  # nothing could prove that the process is the same
                raise self._incomplete(f"has closed the connection ({error})") from None
        self.reopen()
        return self._exchange(listed)

    def one(self, *command: str | bytes | int) -> Any:
        """The answer to a command. Raises its error."""
        (answer,) = self.ask([command])
        if isinstance(answer, Exception):
            raise answer
        return answer

    def select(self, database: int) -> None:
        """Chooses the database of the next commands."""
        if database != self._database:
            self.one("SELECT", database)
            self._database = database

    def check(self) -> None:
        """Raises an error if the answers since the last check may have lacked keys."""
        if self.info:
            self._take_info(*self.ask([("INFO",)]))


def lacks_command(answer: Any) -> bool:
    """Whether a Redis, a proxy or an older dkv has answered that it lacks the command."""
    words = r"(unknown|unsupported) command|not supported|dkv upgrade finish"
    return isinstance(answer, Exception) and bool(re.search(words, str(answer), re.IGNORECASE))


def _connection_to(url: str, timeout: float, job: str) -> Connection:
    import redis

    try:
        parts = urlsplit(url)
        if parts.scheme == "unix":
            place, is_valid = parts.path, not parts.hostname and "@" not in parts.path
        else:
            place = parts.netloc.rpartition("@")[2]
            is_valid = bool(parts.hostname and re.fullmatch(r"/?[0-9]*", parts.path))
        if not place or not is_valid:
            raise ValueError
        if "#" in url or "@" in parts.query:  # the host would be a part of the password
            raise ValueError
        pool: Any = redis.ConnectionPool.from_url(
            url,
            password=os.environ.get("REDISCLI_AUTH"),
            protocol=2,
            socket_timeout=timeout,
            socket_connect_timeout=timeout,
        )
        options = pool.connection_kwargs | {"decode_responses": False, "protocol": 2}
        return Connection(f"Redis at {place}", options, pool.connection_class, job)
    except (ValueError, TypeError, redis.RedisError):
        raise errors.InvalidArgumentError(
            "write the address of Redis as redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE] or "
            "unix:///PATH[?db=DATABASE], with options that redis-py knows; percent-encode / ? # "
            "and @ in a password"
        ) from None


@contextlib.contextmanager
def connected(url: str, timeout: float, job: str = "import") -> Iterator[Connection]:
    """Connects, and turns the errors of redis-py into those of dkv. No message has the password."""
    try:
        import redis
    except ImportError:
        raise errors.PreconditionError(
            f"this {job} needs redis-py, the extra `redis` of dkv: pip install redis"
        ) from None
    connection = _connection_to(url, timeout, job)
    name = connection.name
    try:
        connection.open()
        yield connection
    except redis.AuthenticationError as error:
        raise errors.UnauthenticatedError(
            f"{name} refuses the login: {error} (set REDISCLI_AUTH to its password)"
        ) from None
    except (redis.ConnectionError, redis.TimeoutError) as error:
        raise errors.UnavailableError(f"{name} does not answer: {error}") from None
    except redis.RedisError as error:
        raise errors.PreconditionError(f"{name} answers with an error: {error}") from None
    finally:
        connection.close()
