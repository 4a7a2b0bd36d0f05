"""Conditional writes, increments and counters, through the client of a real cluster."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from typing import Any

import pytest

import dkv


@pytest.fixture(scope="module")
def cluster() -> Iterator[dkv.Cluster]:
    with dkv.Cluster(nodes=3, replication=3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster: dkv.Cluster) -> Iterator[dkv.Client]:
    with cluster.client() as client:
        yield client


def test_only_one_of_many_clients_creates_a_key(cluster: dkv.Cluster) -> None:
    created: list[int] = []

    def create(number: int) -> None:
        with cluster.client() as own:
            try:
                own.put("leader", str(number), if_absent=True)
                created.append(number)
            except dkv.ConditionError as error:
                assert error.outcome == "not applied" and error.version is not None

    threads = [threading.Thread(target=create, args=(number,)) for number in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    with cluster.client() as own:
        assert [str(number).encode() for number in created] == [own.get("leader", read="quorum")]


def test_a_version_fits_until_the_key_changes(client: dkv.Client) -> None:
    first = client.put("plan", b"1")
    second = client.put("plan", b"2", if_version=first.version)
    assert client.get_versioned("plan").version == second.version
    with pytest.raises(dkv.ConditionError) as error:
        client.put("plan", b"3", if_version=first.version)
    assert error.value.version == second.version
    with pytest.raises(dkv.ConditionError):
        client.delete("plan", if_version=first.version)
    client.put("plan", b"4")  # without a condition
    latest = client.get_versioned("plan")
    assert latest.value == b"4"
    client.delete("plan", if_version=latest.version)
    assert "plan" not in client


def test_each_increment_counts_once(client: dkv.Client) -> None:
    counter = client.counter("visits")

    def visit() -> None:
        for _ in range(50):
            counter.add()

    threads = [threading.Thread(target=visit) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert counter.value() == 300
    assert client.increment("visits", by=-301) == -1


def test_an_increment_needs_a_number_of_64_bits(client: dkv.Client) -> None:
    client.put("name", "Ada")
    with pytest.raises(dkv.InvalidArgumentError, match="not a whole number"):
        client.increment("name")
    client.put("most", str(2**63 - 1))
    with pytest.raises(dkv.InvalidArgumentError, match="outside the range"):
        client.increment("most")
    with pytest.raises(dkv.InvalidArgumentError):
        client.increment("most", by=2**63)
    assert client.get("most") == str(2**63 - 1).encode()


def test_conditions_exclude_each_other(client: dkv.Client) -> None:
    version = client.put("both", b"1").version
    with pytest.raises(dkv.InvalidArgumentError):
        client.put("both", b"2", if_absent=True, if_version=version)


def test_a_result_in_place_of_its_version_is_named(client):
    with pytest.raises(TypeError, match=r"`result\.version`, not PutResult"):
        client.delete("mistaken", if_version=client.put("mistaken", b"1"))


def test_asyncio_has_the_same_calls(cluster: dkv.Cluster) -> None:
    async def work() -> None:
        async with dkv.aio.connect(list(cluster.addresses.values())) as db:
            put = await db.put("task", b"1", if_absent=True)
            with pytest.raises(dkv.ConditionError):
                await db.put("task", b"2", if_absent=True)
            await db.delete("task", if_version=put.version)
            sums = await asyncio.gather(*(db.increment("sum", 2) for _ in range(20)))
            assert sorted(sums) == list(range(2, 42, 2))
            assert await db.counter("sum").add(1) == 41
            assert await db.counter("sum").value() == 41

    asyncio.run(work())


def test_a_lock_has_one_owner_at_a_time(cluster: dkv.Cluster) -> None:
    inside = 0
    tokens: list[int] = []

    def work() -> None:
        nonlocal inside
        with cluster.client() as own, own.lock("door", ttl=30) as lock:
            inside += 1
            assert inside == 1
            tokens.append(lock.token)
            inside -= 1

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(tokens) == 4 and tokens == sorted(set(tokens))


def test_a_lock_ends_by_itself_unless_it_is_renewed(client: dkv.Client) -> None:
    first, second = client.lock("seat", ttl=0.2), client.lock("seat", ttl=30)
    assert first.acquire()
    while not second.acquire():
        pass
    assert not first.release()
    with pytest.raises(dkv.InvalidArgumentError):
        first.renew()  # it is not held any more
    token = second.token
    second.renew()
    assert second.token > token
    assert second.release()
    assert "seat" not in client


def test_a_lock_that_has_ended_can_be_released(client: dkv.Client) -> None:
    lock = client.lock("ended", ttl=30)
    assert lock.acquire()
    client.delete("ended")
    with pytest.raises(dkv.ConditionError):
        lock.renew()
    assert not lock.release()
    with pytest.raises(dkv.InvalidArgumentError):
        lock.release()


def test_a_lock_object_has_one_owner(client: dkv.Client) -> None:
    lock = client.lock("room", ttl=30)
    assert lock.acquire()
    with pytest.raises(dkv.InvalidArgumentError, match="object of its own"):
        lock.acquire()
    assert lock.token and lock.release()


class Meddler:
    """A client of a lock. The lock gets a new version before each of the first two deletions, and
    the first one is not answered."""

    def __init__(self, client: dkv.Client) -> None:
        self.client, self.late = client, 2

    def __getattr__(self, name: str) -> Any:
        return getattr(self.client, name)

    def delete(self, key: str, **options: Any) -> Any:
        value = self.client.get(key)
        if self.late > 0:
            self.late -= 1
            self.client.put(key, value, ttl=30)
        if self.late == 1:
            raise dkv.UnavailableError("no answer", outcome="unknown")
        return self.client.delete(key, **options)


def test_a_lock_is_released_although_its_version_has_changed(client: dkv.Client) -> None:
    lock = client.lock("gate", ttl=30)
    lock._client = Meddler(client)  # type: ignore[assignment]
    assert lock.acquire() and lock.release()
    assert "gate" not in client


class Interrupted:
    """A client of a lock. Its first put succeeds, but is not answered. The next one is refused."""

    def __init__(self, client: dkv.Client) -> None:
        self.client, self.is_first = client, True

    def __getattr__(self, name: str) -> Any:
        return getattr(self.client, name)

    def put(self, *args: Any, **options: Any) -> None:
        if not self.is_first:
            raise dkv.UnavailableError("refused", outcome="not applied")
        self.is_first = False
        self.client.put(*args, **options)
        raise dkv.UnavailableError("no answer", outcome="unknown")


def test_a_lock_that_may_have_been_taken_is_given_back(client: dkv.Client) -> None:
    lock = client.lock("hatch", ttl=30)
    lock._client = Interrupted(client)  # type: ignore[assignment]
    with pytest.raises(dkv.UnavailableError) as error:
        lock.acquire()
    assert error.value.outcome == "unknown"
    assert "hatch" not in client


def test_asyncio_has_locks(cluster: dkv.Cluster) -> None:
    async def work() -> None:
        async with dkv.aio.connect(list(cluster.addresses.values())) as db:
            async with db.lock("desk", ttl=30) as lock:
                assert lock.token and not await db.lock("desk", ttl=30).acquire()
                await lock.renew()
            assert await db.lock("desk", ttl=30).acquire()

    asyncio.run(work())


def test_a_cancelled_task_leaves_no_lock_behind(cluster: dkv.Cluster) -> None:
    """Wherever the end of the task finds it: taking the lock, holding it, or releasing it."""

    async def hold(db: dkv.aio.Client, name: str) -> None:
        async with db.lock(name, ttl=60):
            await asyncio.sleep(0.001)

    async def work() -> None:
        names = [f"cancelled {i}" for i in range(60)]
        async with dkv.aio.connect(list(cluster.addresses.values())) as db:
            for i, name in enumerate(names):
                task = asyncio.create_task(hold(db, name))
                await asyncio.sleep(i / 10_000)
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await task
            assert [name for name in names if not await db.lock(name, ttl=60).acquire()] == []

    asyncio.run(work())
