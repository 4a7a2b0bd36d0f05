"""A backup can leave out caches, and never takes keys that vanish by themselves for a mistake."""

import os
import random
import time

import pytest
import redis_clients
from archives import command, next_moment, process, running, save, strings
from processes import PATIENCE_S, wait_until

import dkv
from dkv import backup
from dkv._backup import files, writer
from dkv._backup.history import NOTED, History
from dkv._cluster import backup_service

WHOLE, VOLATILE, CHANGING = 1, 2, 15


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(4) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.set_cache(WHOLE, "1MiB")
        client.set_cache(VOLATILE, "1MiB", volatile=True)
        yield cluster


@pytest.fixture
def db(cluster):
    """A Redis client for each database."""
    clients = {n: redis_clients.connect(cluster, db=n) for n in (0, WHOLE, VOLATILE, CHANGING)}
    clients[0].flushall()
    yield clients
    for one in clients.values():
        one.close()


@pytest.fixture
def client(cluster, db):
    with cluster.client(timeout=PATIENCE_S) as client:
        yield client


def fill(r, count, name="key", size=1, **options):
    with r.pipeline(transaction=False) as pipe:
        for n in range(count):
            pipe.set(f"{name} {n}", os.urandom(size), **options)
        pipe.execute()


def falls(url):
    return [(one.keys_before, one.keys_after) for one in backup.status(url).falls]


def test_whole_caches_are_left_out_and_a_rewind_empties_them(cluster, client, db, url):
    fill(db[0], 3)
    fill(db[VOLATILE], 4, ex=1000)
    fill(db[WHOLE], 20, size=5000)
    assert command(cluster, "backup", "run", url, "--once", "--no-caches")[0] == 0
    db[WHOLE].rpush("with pages", *(os.urandom(100) for _ in range(2000)))
    save(client, url)
    found = backup.status(url)
    assert (found.keys, backup.verify(url).keys, found.caches) == (7, 7, False)
    assert found.size < 5000
    with pytest.raises(dkv.PreconditionError, match="left out the cache in database 1"):
        backup.open(url, database=WHOLE)
    db[WHOLE].set("later", 1)
    backup.restore(client, url, missing=True)
    backup.restore(client, url, rewind=True, database=0)
    assert len(db[WHOLE].keys()) == 22
    assert "left out database 1" in command(cluster, "restore", url, "--rewind", "--yes")[1]
    assert [len(one.keys()) for one in db.values()] == [3, 0, 4, 0]


@pytest.mark.slow
@pytest.mark.parametrize("has_pages", [False, True])
def test_it_is_suggested_when_caches_fill_most_of_the_archive(cluster, db, url, has_pages):
    def is_suggested(*options):
        logged = "--no-caches" in command(cluster, "backup", "run", url, "--once", *options)[1]
        assert ("--no-caches" in command(None, "backup", "status", url)[1]) == logged
        return logged

    fill(db[0], 20, size=5000)
    fill(db[WHOLE], 10, size=5000)
    assert not is_suggested()
    if has_pages:
        db[WHOLE].rpush("list", *(os.urandom(100) for _ in range(2000)))
    else:
        fill(db[WHOLE], 20, size=5000)
    assert is_suggested() and not is_suggested("--no-caches")
    assert backup.verify(url).keys == 20
    assert is_suggested("--caches") and backup.verify(url).keys > 30


@pytest.mark.slow
def test_a_database_that_becomes_a_cache_during_a_round_is_no_fall(client, db, url, monkeypatch):
    fill(db[CHANGING], 300)
    save(client, url, caches=False)
    run_round = writer.run_round

    def run_and_change(*arguments, **options):
        monkeypatch.setattr(writer, "run_round", run_round)
        outcome = run_round(*arguments, **options)
        client.set_cache(CHANGING, "1MiB", force=True)
        return outcome

    monkeypatch.setattr(writer, "run_round", run_and_change)
    try:
        save(client, url)
    finally:
        client.set_cache(CHANGING, None)
    assert backup.verify(url).keys == 0 and not falls(url)


@pytest.mark.slow
def test_moments_stay_exact_while_a_database_becomes_a_cache_and_back(client, db, url, monkeypatch):
    monkeypatch.setattr(writer, "DELETION_BYTES", 1024)
    chance, r = random.Random(1), db[CHANGING]
    db[0].set("kept", 1)
    with running(client, url, caches=False):
        for size in (None, "1MiB", None):
            client.set_cache(CHANGING, size, force=True)
            for _ in range(2):
                r.mset({chance.randrange(400): chance.random() for _ in range(300)})
                r.delete(*chance.sample(range(400), 20))
                next_moment(url)
                assert backup.verify(url).keys == 1 + (0 if size else len(r.keys()))
    names = r.keys()
    saved = strings(url, database=CHANGING)
    assert [saved[name.encode()].decode() for name in names] == r.mget(names)
    assert not falls(url)


@pytest.mark.slow
@pytest.mark.parametrize("keep", [1000, 0.001], ids=["same chain", "new chains"])
def test_only_deleted_keys_count_as_a_mistake(client, db, url, keep):
    fill(db[0], 20, ex=10_000)
    fill(db[VOLATILE], 10, "lasting")
    for cache in (db[WHOLE], db[VOLATILE]):
        fill(cache, 200, size=2000, ex=10_000)
    fill(db[0], 200, "brief", exat=(end := int(time.time()) + 3))
    save(client, url, keep=keep)
    for cache in (db[WHOLE], db[VOLATILE]):
        fill(cache, 40, "large", size=40_000, ex=10_000)
        wait_until(lambda cache=cache: len(cache.keys()) < 150, "eviction")
    wait_until(lambda: time.time() > end, "expiry")
    client.delete_many([f"brief {n}" for n in range(200)])  # as the stores do after some minutes
    save(client, url)
    assert not falls(url)
    db[WHOLE].flushdb()
    save(client, url)
    assert not falls(url)
    fill(db[WHOLE], 500)  # must not hide the mistake
    db[0].flushdb()
    save(client, url)
    assert falls(url) == [(30, 10)]


@pytest.mark.slow
def test_a_fall_during_a_round_that_is_no_moment_counts(client, db, url, monkeypatch):
    fill(db[0], 20)
    save(client, url)
    db[0].flushdb()
    run_round = writer.run_round

    def unfinished(*arguments, **options):
        monkeypatch.undo()
        return run_round(*arguments, **options)._replace(time_ms=None)

    monkeypatch.setattr(writer, "run_round", unfinished)
    save(client, url)
    assert falls(url) == [(20, 0)]


@pytest.mark.slow
def test_a_chain_without_labels_goes_on_until_caches_are_left_out(client, db, url, monkeypatch):
    encode = files.encode_list

    def like_0_5_0(head, entries, page_ids, _):
        history = History(*head.history[: -len(NOTED)])._replace(calm_keys=head.history.keys)
        return encode(head._replace(history=history), entries, page_ids, b"")

    fill(db[0], 5)
    fill(db[WHOLE], 50)
    with monkeypatch.context() as patch:
        patch.setattr(files, "encode_list", like_0_5_0)
        save(client, url)
    for caches, chains, keys in ((None, 1, 55), (False, 2, 5)):
        fill(db[WHOLE], 50)
        save(client, url, caches=caches)
        assert (len([*url.glob("chain-*")]), backup.verify(url).keys, falls(url)) == (
            chains,
            keys,
            [],
        )


@pytest.mark.slow
@pytest.mark.parametrize("exists", [False, True])
def test_a_deployed_service_leaves_caches_out_of_a_new_archive(cluster, client, url, exists):
    if exists:
        save(client, url)
    with process(cluster, url, "--next-to=n1"):
        next_moment(url)
    assert backup.status(url).caches == exists


def test_a_deployment_passes_only_an_explicit_choice_to_its_service():
    for caches, flags in ((None, []), (True, ['"--caches"']), (False, ['"--no-caches"'])):
        unit = backup_service._unit(backup_service.wanted("/mnt/b", None, [], caches), "n1", "", "")
        assert [word for word in unit.split() if "caches" in word] == flags
