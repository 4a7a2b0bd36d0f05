from asyncio import Future
from collections.abc import Callable, Sequence
from types import EllipsisType
from typing import Any, final

from dkv._client.requests import Proposal
from dkv.errors import Error
from dkv.results import GetResult, PutResult
from dkv.ring import Key
from dkv.version import Version

_Member = tuple[str, str, str, str, str, int, Sequence[int] | None, str]

# A command is a list or tuple of its arguments, with its name and its key. An answer is None, int,
# float, bytes, str (a status), an Error, a list, a set, a dict, or a list of pairs.
_Commands = Sequence[Sequence[Key]]
# `awaits_all` and a watch. With these options, a command returns its answers and a new watch.
_Options = tuple[bool, tuple[int, int, int, bool]]

def certificate_hosts(directory: str, name: str, /) -> str: ...
def command_wanted(commands: _Commands, /) -> tuple[int, int, int] | None: ...
def command_keys(commands: _Commands, database: int, /) -> tuple[list[tuple[int, bytes]], bool]: ...
def ending() -> None: ...
def issue_certificate(
    directory: str, name: str, hosts: str | None, is_node: bool, valid_days: int, /
) -> None: ...
def command_row(name: bytes, /) -> tuple[int, bool, bool, int, bool, bool, bool, bool] | None: ...
def metrics() -> list[tuple[str, str, str, str]]: ...

@final
class Client:
    def __new__(
        cls,
        seeds: str,
        timeout_ms: int,
        hedge_ms: int,
        tls: tuple[str | None, str | None, str | None],
        login: tuple[str | None, str | None],
        database: int = 0,
    ) -> Client: ...
    def get(self, key: Key, level: int, timeout_ms: int, /) -> bytes: ...
    def get_versioned(self, key: Key, level: int, timeout_ms: int, /) -> GetResult: ...
    # The last number is the type: 0 string, 1 hash, 2 set, 3 sorted set, 4 list.
    # Turns.start returns the same for the form 3.
    def get_record(
        self, key: Key, level: int, timeout_ms: int, /
    ) -> tuple[bytes, Version, int, int]: ...
    def transaction(
        self, proposal: Proposal, level: int, timeout_ms: int, awaits_all: bool, /
    ) -> tuple[list[Any], bool]: ...
    def command(
        self, key: Key, commands: _Commands, level: int, timeout_ms: int, options: _Options = ..., /
    ) -> Any: ...
    def cluster_command(
        self, key: Key, commands: _Commands, level: int, timeout_ms: int, /
    ) -> Any: ...
    def ttl(self, key: Key, level: int, timeout_ms: int, /) -> float | None: ...
    def put(
        self, key: Key, value: Key, level: int, timeout_ms: int, ttl_ms: int, /
    ) -> PutResult: ...
    def delete(self, key: Key, level: int, timeout_ms: int, /) -> PutResult: ...
    def write(
        self,
        op: int,
        key: Key,
        value: Key | None,
        condition: tuple[int, int, int, int, int, bool, bool],
        level: int,
        timeout_ms: int,
        /,
    ) -> Any: ...
    def get_many(
        self, keys: list[Key], level: int, timeout_ms: int, /
    ) -> list[bytes | Error | None]: ...
    def put_many(
        self,
        keys: list[Key],
        values: list[Key],
        level: int,
        timeout_ms: int,
        ttls_ms: list[int] | None,
        /,
    ) -> list[PutResult | Error]: ...
    def delete_many(
        self, keys: list[Key], level: int, timeout_ms: int, /
    ) -> list[PutResult | Error]: ...
    def map(
        self,
    ) -> tuple[
        str,
        int,
        int,
        list[_Member],
        int,
        list[_Member],
        list[_Member],
        tuple[int, list[_Member]],
        list[str],
        bool,
        int,
    ]: ...
    def has_users(self) -> bool: ...
    def epoch(self) -> int: ...
    def update(self, node: str, timeout_ms: int, /) -> None: ...
    def change(
        self,
        node: str,
        epoch: int,
        replication: int,
        members: Sequence[_Member],
        lost: tuple[str, ...],
        timeout_ms: int,
        /,
    ) -> None: ...
    def lose(self, node: str, lost: str, timeout_ms: int, /) -> None: ...
    def recover(self, node: str, epoch: int, lost: tuple[str, ...], timeout_ms: int, /) -> None: ...
    def cancel_change(self, node: str, timeout_ms: int, /) -> None: ...
    def upgrade(self, node: str, cancels: bool, timeout_ms: int, /) -> None: ...
    def last_seen(self) -> Version: ...
    def stats(self) -> tuple[int, int, int]: ...
    def keep_connections(self) -> None: ...
    def cut(self, requests: str, answers: str, /) -> None: ...  # both like " n1 n2 "
    def copy_many(
        self,
        keys: list[bytes],
        values: list[bytes],
        versions: list[tuple[int, int, int]] | list[tuple[int, int, int, int]],
        level: int,
        timeout_ms: int,
        database: int | EllipsisType | None = None,  # ...: that of receipts
        /,
    ) -> list[bool | PutResult | Error]: ...
    # Keys are (key, value, version, expires_ms, type, dump); see SnapshotRequest in dkv.proto.
    def snapshot(
        self,
        nodes: tuple[str, ...],
        action: int,
        handle: bytes,
        database: int,
        key: bytes,
        token: int,
        tag: int,
        with_values: bool,
        timeout_ms: int,
        /,
    ) -> list[tuple[list[Any], int, int, bool, bytes] | Error]: ...
    # Forms: 0 key, 1 (key, value), 2 (key, value, version, expires_ms), 3 the same with the type,
    # 4 (key, type), 5 (key, type, size, items, ttl_ms), 6 like 3 with the number of items, only for
    # `token`. With 1 and 2, a collection is an error. Gaps are pairs of native uint64.
    def list_keys(
        self,
        node: str,
        token: int,
        tag: int,
        prefix: Key,
        form: int,
        timeout_ms: int,
        database: int | None = None,
        with_gaps: bool = False,
        if_current: bool = False,
        /,
    ) -> tuple[list[Any], int, int, bool, bytes]: ...
    def status(
        self, nodes: tuple[str, ...], timeout_ms: int, /
    ) -> list[dict[str, Any] | Error]: ...
    def shares(
        self, nodes: tuple[str, ...], firsts: tuple[int, ...], differ: bool, timeout_ms: int, /
    ) -> list[dict[str, Any] | Error]: ...
    def spans(
        self, nodes: tuple[str, ...], bounds: bytes, timeout_ms: int, /
    ) -> list[dict[str, Any] | Error]: ...
    def top(self, nodes: tuple[str, ...], timeout_ms: int, /) -> list[dict[str, Any] | Error]: ...
    def compact(
        self, nodes: tuple[str, ...], begin: bool, timeout_ms: int, /
    ) -> list[dict[str, Any] | Error]: ...
    def activity(
        self,
        nodes: tuple[str, ...],
        last_notices: tuple[int, ...],
        key: Key | None,
        timeout_ms: int,
        /,
    ) -> list[dict[str, Any] | Error]: ...
    def declare_lost(
        self, nodes: tuple[str, ...], lost: str, timeout_ms: int, /
    ) -> list[dict[str, Any] | Error]: ...
    def close(self) -> None: ...

@final
class Turns:
    def __new__(
        cls,
        client: Client,
        create_future: Callable[[], Future[Any]],
        schedule: Callable[[float], None],
        explain: Callable[[bytes], str],
    ) -> Turns: ...
    def descriptors(self) -> tuple[int, int]: ...
    def turn(self, reason: int, /) -> None: ...
    def start(
        self,
        op: int,
        key: Key,
        value: Key | None,
        level: int,
        timeout_ms: int,
        form: int,
        default: Any = ...,
        /,
    ) -> Any: ...
    def write(
        self,
        op: int,
        key: Key,
        value: Key | None,
        condition: tuple[int, int, int, int, int, bool, bool],
        level: int,
        timeout_ms: int,
        /,
    ) -> Any: ...
    def transaction(
        self, proposal: Proposal, level: int, timeout_ms: int, awaits_all: bool, /
    ) -> Future[Any]: ...
    def command(
        self, key: Key, commands: _Commands, level: int, timeout_ms: int, options: _Options = ..., /
    ) -> Future[Any]: ...
    def wait(self, key: bytes, options: tuple[Any, bool, int], /) -> Future[Any]: ...
    def check(self, items: list[Key], what: str, /) -> None: ...
    def start_many(
        self,
        op: int,
        keys: list[Key],
        values: list[Key] | None,
        level: int,
        timeout_ms: int,
        ttls_ms: list[int] | None,
        began_ns: int,
        /,
    ) -> Future[list[Any]]: ...
    def abandon(self, future: Future[Any], /) -> None: ...
    def close(self) -> None: ...

@final
class Waits:
    def __new__(cls, client: Client, keys: tuple[bytes, ...]) -> Waits: ...
    def start(self, index: int, options: tuple[Any, bool, int], /) -> None: ...
    def take(self, wait_ms: int, /) -> list[tuple[int, Any]]: ...
    def close(self) -> None: ...

@final
class Load:
    def __new__(
        cls,
        client: Client,
        keys: int,
        size: int,
        outstanding: int,
        blocking: bool,
        read_share: float,
        zipfian: bool,
        if_absent: bool,
        missing: bool,
        transfer: bool,
        seed: int,
        write: int = 0,
        read: int = 0,
    ) -> Load: ...
    def fill(self, wait_ms: int, /) -> bool: ...
    def run(self, wait_ms: int, /) -> None: ...
    def drain(self, wait_ms: int, /) -> bool: ...
    def reset(self) -> None: ...
    def done(self) -> int: ...
    def result(
        self,
    ) -> tuple[int, int, dict[str, int], dict[int, int], dict[int, int], dict[str, int]]: ...
    def failures(self) -> tuple[dict[int, int], dict[int, int]]: ...

@final
class Node:
    def __new__(
        cls,
        id: str,
        data: str,
        cluster: str,
        cluster_id: int,
        replication: int,
        members: list[_Member],
        listen: str | None,
        insecure: bool,
        durability: tuple[int, int],
        limits: tuple[int, ...],
    ) -> Node: ...
    @property
    def port(self) -> int: ...
    @property
    def running(self) -> bool: ...
    def stop(self) -> None: ...
    def logs(self) -> list[tuple[str, str]]: ...
