"""A cluster for stored.py that was killed in the middle of transactions.

Each *bank* has its own keys, and a client that makes one numbered transfer after the other.
So the number of its transfers determines all keys of a bank. The cluster is made again until its
logs contain each of the `STAGES`.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import os
import shutil
import signal
import struct
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from isolation import PATIENCE_S, BrokenError, wait_until_met
from stored_types import MIB, TEN_YEARS_S

import dkv

NODES = 4  # with only as many nodes as copies, one sync unlocks all keys of an attempt
COPIES = 3
BANKS = 24
DATABASES = (0, 1, 15)
ACCOUNTS = ("a", "b", "c")
OPENING = 1000  # in each account
TRIES = 200
STAGES = ("locked, not decided", "committed, all locked", "committed, not all locked")
KEYS = len(ACCOUNTS) + 4  # of a transfer: also the journal, the totals, the mark and the receipt
LOCK, COMMIT = 126, 127  # see csrc/model/record.h

Connect = Callable[..., "dkv.Client"]

# ---- a bank ----


def mark(bank: int, number: int) -> bytes:
    """A value that only this transfer writes."""
    return b"<transfer %d of bank %d>" % (number, bank)


def changes(number: int) -> dict[str, int]:
    """One account pays the two others."""
    payer = ACCOUNTS[number % len(ACCOUNTS)]
    return {name: -2 * number if name == payer else number for name in ACCOUNTS}


def transfer(client: "dkv.Client", bank: int, number: int, result: str) -> str:
    """Returns the `result` of the call that has made this transfer."""

    def run(tx: Any) -> str:
        for name, change in changes(number).items():
            tx.command("INCRBY", f"{bank}:{name}", change if number else OPENING)
        tx.command("RPUSH", f"{bank}:journal", number)
        tx.command("HINCRBY", f"{bank}:totals", "paid", 2 * number)
        tx.put(f"{bank}:mark", mark(bank, number))
        return result

    return client.transaction(run, id=f"{bank}:{number}", remember=TEN_YEARS_S)


def last_transfer(client: "dkv.Client", bank: int) -> int:
    """Its number. All keys of the bank must agree on it."""
    journal = client.command("LRANGE", f"{bank}:journal", 0, -1)
    numbers = range(len(journal))
    balances = [OPENING + sum(changes(n)[name] for n in numbers) for name in ACCOUNTS]
    found = client.get_many([f"{bank}:{name}" for name in (*ACCOUNTS, "mark")], read="one")
    found += [client.command("HGET", f"{bank}:totals", "paid"), *journal]
    wanted = [*(b"%d" % one for one in balances), mark(bank, len(journal) - 1)]
    wanted += [b"%d" % one for one in (2 * sum(numbers), *numbers)]
    if found != wanted:
        raise BrokenError(f"bank {bank} has half a transfer: {found[:5]}, not {wanted[:5]}")
    return len(journal) - 1


@contextlib.contextmanager
def clients_of_banks(connect: Connect) -> Iterator[list["dkv.Client"]]:
    """The client of each bank."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(database=number)) for number in DATABASES]
        yield [clients[bank % len(clients)] for bank in range(BANKS)]


# ---- making it ----


def newest_records(data: Path) -> set[tuple[Any, ...]]:
    """Database, key, version, type and value of each key of a store; see csrc/store/log.h."""
    newest: dict[tuple[int, bytes], tuple[Any, ...]] = {}
    for file in data.glob("*.seg"):
        log, at = file.read_bytes(), 256
        while log[at + 36 : at + 40] == b"dkvr":
            hlc, origin, length, _, key_length, _, flags = struct.unpack_from(
                "<QQIIHBB", log, at + 8
            )
            start = at + 40 + key_length
            key, rest = log[at + 40 : start], log[start + 8 * (flags & 1) : start + length]
            kind, rest = (rest[0], rest[1:]) if flags & 2 else (0, rest)
            database, rest = (rest[0], rest[1:]) if flags & 4 else (0, rest)
            record = (database, key, (hlc, origin), kind, rest)
            newest[database, key] = max(record, newest.get((database, key), record))
            at = (start + length + 7) // 8 * 8
    return set(newest.values())


def left_over(directory: Path, confirmed: list[int]) -> dict[str, Any]:
    """The attempts in each stage, and the numbers that the last transfer of each bank may have."""
    stores = [newest_records(path.parent) for path in directory.glob("*/meta")]
    copies = collections.Counter(itertools.chain(*stores))
    chosen = [record for record, count in copies.items() if count > COPIES // 2]
    locks = collections.Counter(value[:16] for *_, kind, value in chosen if kind == LOCK)
    commits = {key[1:]: value for _, key, _, kind, value in chosen if kind == COMMIT}
    undecided = [id for id in locks if not any(key == b"d" + id for _, key, *_ in copies)]
    keys = {id: KEYS * value.count(b"<transfer ") for id, value in commits.items()}
    counts = [len(undecided), sum(0 < locks[id] == keys[id] for id in commits)]
    counts.append(sum(0 < locks[id] < keys[id] for id in commits))
    possible = []
    for bank, number in enumerate(confirmed):
        following = mark(bank, number + 1)
        if any(following in value for value in commits.values()):
            possible.append([number + 1])
        elif any(following in value for *_, value in copies):
            possible.append([number, number + 1])
        else:
            possible.append([number])
    return {"left over": dict(zip(STAGES, counts, strict=True)), "last transfers": possible}


def crash(directory: Path) -> dict[str, Any]:
    """Kills all nodes of a new cluster while each bank is busy."""
    confirmed, limits = [-1] * BANKS, {"segment": 4 * MIB}

    def work(client: "dkv.Client", bank: int) -> None:
        with contextlib.suppress(dkv.Error):
            while True:
                transfer(client, bank, confirmed[bank] + 1, "before the crash")
                confirmed[bank] += 1

    with (
        dkv.Cluster(NODES, COPIES, directory=directory, port=27021, limits=limits) as cluster,
        clients_of_banks(partial(cluster.client, timeout=2)) as clients,
        concurrent.futures.ThreadPoolExecutor(BANKS) as pool,
    ):
        workers = [pool.submit(work, client, bank) for bank, client in enumerate(clients)]
        deadline = time.monotonic() + PATIENCE_S
        while min(confirmed) < 2 and time.monotonic() < deadline:
            time.sleep(0.001)
        for node in cluster.nodes:
            os.kill(cluster.pid(node), signal.SIGSTOP)
        for node in cluster.nodes:
            cluster.kill(node)
        for worker in workers:
            worker.result()
        if min(confirmed) < 2:
            raise BrokenError(f"some banks make no transfers: {confirmed}")
        return {"addresses": cluster.addresses, **left_over(directory, confirmed)}


def make(directory: Path) -> dict[str, Any]:
    """Returns what to expect."""
    for _ in range(TRIES):
        expected = crash(directory)
        if all(expected["left over"].values()):
            print(f"transactions left over: {expected['left over']}")
            return expected | {"receipts until": time.time() + TEN_YEARS_S - 86400}
        shutil.rmtree(directory)
    raise BrokenError(f"no crash has left transactions in each of these stages: {STAGES}")


# ---- checking it ----


def check(connect: Connect, expected: dict[str, Any]) -> None:
    """Each transfer has happened as a whole or not at all, as decided, and counts only once."""

    def check_bank(client: "dkv.Client", bank: int, possible: list[int]) -> None:
        last = last_transfer(client, bank)
        if last not in possible:
            raise BrokenError(f"bank {bank} has {last} transfers, not one of {possible}")
        if time.time() < expected["receipts until"]:
            results = [transfer(client, bank, number, "after it") for number in (last, last + 1)]
            if results != ["before the crash", "after it"]:
                raise BrokenError(f"the receipts of bank {bank} do not fit its keys: {results}")
            if last_transfer(client, bank) != last + 1:
                raise BrokenError(f"bank {bank} has not made exactly one more transfer")

    with (
        clients_of_banks(partial(connect, timeout=PATIENCE_S)) as clients,
        concurrent.futures.ThreadPoolExecutor(BANKS) as pool,
    ):
        wait_until_met(clients[0])
        list(pool.map(check_bank, clients, range(BANKS), expected["last transfers"]))
        if not sum(one.transaction_takeovers for one in clients[0].status().values() if one):
            raise BrokenError("no node has found a transaction that had not ended")
        if not clients[0].verify(timeout=PATIENCE_S).converged:
            raise BrokenError("the replicas differ")
