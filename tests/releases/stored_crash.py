"""A cluster for stored.py that was killed in the middle of transactions.

Each *bank* has its own keys, and a client that makes one numbered transfer after the other.
So the number of its transfers determines all keys of a bank. The cluster is made again until its
logs contain each of the `STAGES`. In a *large* cluster, each transfer also adds an item to a large
collection of each type, and the logs contain each of the `LARGE_STAGES`.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import os
import shutil
import signal
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import stored_log
import stored_types
from isolation import PATIENCE_S, BrokenError, wait_until_met
from stored_log import COMMIT, LOCK, ROOT_LOCK
from stored_types import ADD, MIB, TEN_YEARS_S

import dkv

NODES = 4  # with only as many nodes as copies, one sync unlocks all keys of an attempt
COPIES = 3
BANKS = 24
DATABASES = (0, 1, 15)
ACCOUNTS = ("a", "b", "c")
OPENING = 1000  # in each account
TRIES = 200
STAGES = ("locked, not decided", "committed, all locked", "committed, not all locked")
ROOT_STAGES = ("roots staged, not decided", "committed, roots still staged")
LARGE_STAGES = (*ROOT_STAGES, "committed, not all locked")
LARGE_BANKS = 9
FIRST_ITEMS = 12  # in a large collection, before the first transfer

Connect = Callable[..., "dkv.Client"]

# ---- a bank ----


def mark(bank: int, number: int) -> bytes:
    """A value that only this transfer writes."""
    return b"<transfer %d of bank %d>" % (number, bank)


def changes(number: int) -> dict[str, int]:
    """One account pays the two others."""
    payer = ACCOUNTS[number % len(ACCOUNTS)]
    return {name: -2 * number if name == payer else number for name in ACCOUNTS}


def names(numbers: Iterable[int]) -> list[bytes]:
    """Items of large collections. They are so long that most transfers make new pages."""
    return [(b"%d" % number).ljust(600, b".") for number in numbers]


def add_items(target: Any, bank: int, numbers: Iterable[int]) -> None:
    """Adds to the large collections of a bank, with a client or in a transaction."""
    for name in names(numbers):
        target.command("XADD", f"{bank}:stream", "1-*", "item", name)
        for kind, command in ADD.items():
            words = stored_types.words(kind, stored_types.items_of(kind, [name]))
            target.command(command, f"{bank}:{kind}", *words)


def check_items(client: "dkv.Client", bank: int, last: int) -> None:
    """Each large collection has the items of all transfers up to this one, and no others."""
    wanted = names(range(-FIRST_ITEMS, last + 1))
    entries = client.command("XRANGE", f"{bank}:stream", "-", "+")
    wrong = ["stream"] if [name for _, (_, name) in entries] != wanted else []
    for kind in ADD:
        items = [stored_types.items_of(kind, [name])[0] for name in wanted]
        found = stored_types.read(client, kind, f"{bank}:{kind}".encode())
        wrong += [kind] if found != stored_types.in_order(kind, items) else []
    if wrong:
        raise BrokenError(f"bank {bank} has half a transfer in {wrong}")


def transfer(client: "dkv.Client", bank: int, number: int, result: str, *, large: bool) -> str:
    """Returns the `result` of the call that has made this transfer."""

    def run(tx: Any) -> str:
        for name, change in changes(number).items():
            tx.command("INCRBY", f"{bank}:{name}", change if number else OPENING)
        tx.command("RPUSH", f"{bank}:journal", number)
        tx.command("HINCRBY", f"{bank}:totals", "paid", 2 * number)
        tx.put(f"{bank}:mark", mark(bank, number))
        add_items(tx, bank, [number] if large else [])
        return result

    return client.transaction(run, id=f"{bank}:{number}", remember=TEN_YEARS_S)


def last_transfer(client: "dkv.Client", bank: int, *, large: bool) -> int:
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
    if large:
        check_items(client, bank, len(journal) - 1)
    return len(journal) - 1


@contextlib.contextmanager
def clients_of_banks(connect: Connect, banks: int) -> Iterator[list["dkv.Client"]]:
    """The client of each bank."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(database=number)) for number in DATABASES]
        yield [clients[bank % len(clients)] for bank in range(banks)]


# ---- making it ----


def left_over(directory: Path, confirmed: list[int]) -> dict[str, Any]:
    """The attempts in each stage, and the numbers that the last transfer of each bank may have."""
    stores = [stored_log.newest_records(path.parent) for path in directory.glob("*/meta")]
    copies = collections.Counter(itertools.chain(*stores))
    newest = {(one.database, one.key): one for one in sorted(copies)}
    chosen = [one for one in newest.values() if copies[one] > COPIES // 2]
    locks = collections.Counter(one.value[:16] for one in chosen if one.type in (LOCK, ROOT_LOCK))
    staged = {one.value[:16] for one in chosen if stored_log.is_staged(one)}
    commits = {one.key[1:]: one for one in chosen if one.type == COMMIT}
    undecided = {id for id in locks if not any(key == b"d" + id for _, key in newest)}
    keys = {id: stored_log.count_changes(one) for id, one in commits.items()}
    counts = [len(undecided), sum(0 < locks[id] == keys[id] for id in commits)]
    counts.append(sum(0 < locks[id] < keys[id] for id in commits))
    counts += [len(staged & undecided), len(staged & commits.keys())]
    possible = []
    for bank, number in enumerate(confirmed):
        following = mark(bank, number + 1)
        if any(following in one.value for one in commits.values()):
            possible.append([number + 1])
        elif any(following in one.value for one in copies):
            possible.append([number, number + 1])
        else:
            possible.append([number])
    stages = dict(zip(STAGES + ROOT_STAGES, counts, strict=True))
    return {"left over": stages, "last transfers": possible}


def crash(directory: Path, *, large: bool) -> dict[str, Any]:
    """Kills all nodes of a new cluster while each bank is busy."""
    banks, port = (LARGE_BANKS, 27031) if large else (BANKS, 27021)
    confirmed, limits = [-1] * banks, {"segment": 4 * MIB}

    def work(client: "dkv.Client", bank: int) -> None:
        with contextlib.suppress(dkv.Error):
            while True:
                transfer(client, bank, confirmed[bank] + 1, "before the crash", large=large)
                confirmed[bank] += 1

    with (
        dkv.Cluster(NODES, COPIES, directory=directory, port=port, limits=limits) as cluster,
        clients_of_banks(partial(cluster.client, timeout=2), banks) as clients,
        concurrent.futures.ThreadPoolExecutor(banks) as pool,
    ):
        for bank, client in enumerate(clients if large else ()):
            client.transaction(partial(add_items, bank=bank, numbers=range(-FIRST_ITEMS, 0)))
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


def make(directory: Path, *, large: bool) -> dict[str, Any]:
    """Returns what to expect."""
    stages = LARGE_STAGES if large else STAGES
    for _ in range(TRIES):
        expected = crash(directory, large=large) | {"large": large}
        if all(expected["left over"][stage] for stage in stages):
            print(f"transactions left over: {expected['left over']}")
            return expected | {"receipts until": time.time() + TEN_YEARS_S - 86400}
        shutil.rmtree(directory)
    raise BrokenError(f"no crash has left transactions in each of these stages: {stages}")


# ---- checking it ----


def check(connect: Connect, expected: dict[str, Any]) -> None:
    """Each transfer has happened as a whole or not at all, as decided, and counts only once."""
    banks, large = len(expected["last transfers"]), expected.get("large", False)

    def check_bank(client: "dkv.Client", bank: int, possible: list[int]) -> None:
        last = last_transfer(client, bank, large=large)
        if last not in possible:
            raise BrokenError(f"bank {bank} has {last} transfers, not one of {possible}")
        if time.time() < expected["receipts until"]:
            results = [
                transfer(client, bank, number, "after it", large=large)
                for number in (last, last + 1)
            ]
            if results != ["before the crash", "after it"]:
                raise BrokenError(f"the receipts of bank {bank} do not fit its keys: {results}")
            if last_transfer(client, bank, large=large) != last + 1:
                raise BrokenError(f"bank {bank} has not made exactly one more transfer")

    with (
        clients_of_banks(partial(connect, timeout=PATIENCE_S), banks) as clients,
        concurrent.futures.ThreadPoolExecutor(banks) as pool,
    ):
        wait_until_met(clients[0])
        list(pool.map(check_bank, clients, range(banks), expected["last transfers"]))
        if not sum(one.transaction_takeovers for one in clients[0].status().values() if one):
            raise BrokenError("no node has found a transaction that had not ended")
        if not clients[0].verify(timeout=PATIENCE_S).converged:
            raise BrokenError("the replicas differ")
