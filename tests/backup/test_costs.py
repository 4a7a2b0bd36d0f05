"""A restore needs few requests, and temporary space only for the keys that it restores."""

import os

import pytest
from archives import chains, flip_a_bit, moments, new_key, running, save, step_files, strings
from processes import wait_until

from dkv import backup
from dkv._backup import files, spool

SPAN = 4


@pytest.fixture(autouse=True)
def small_packs(monkeypatch):
    monkeypatch.setattr("dkv._backup.chains.SPAN", SPAN)


def test_readers_and_a_new_process_take_packs_instead_of_small_files(client, url, reads):
    large = os.urandom(2 * files.SMALL)
    client.put("large", large)
    times = moments(client, url, 2 * SPAN)
    reads.clear()
    assert strings(url) == {b"n": b"7", b"large": large}
    assert len(reads) == 4 + 1 + 2  # packs, the large file, and the ninth step
    assert [int(strings(url, at=one)[b"n"]) for one in times] == [*range(2 * SPAN)]
    reads.clear()
    save(client, url)
    assert "chain-00000001/0000000003.list" not in reads
    assert chains(url) == [1] and not [*url.glob("*/0000000010*.data")]  # its ledger was complete


@pytest.mark.slow
def test_a_running_backup_packs_without_downloads_or_the_secret_key(client, url, reads, tmp_path):
    with running(client, url, encrypt_to=new_key(tmp_path / "key")):
        wait_until(lambda: client.increment("n") and len([*url.glob("*/pack-*")]) >= 4, "packs")
    assert len([name for name in reads if name.endswith(".data")]) <= 1  # tests If-None-Match
    assert strings(url, identity=tmp_path / "key") == dict(client.scan())


@pytest.mark.slow
@pytest.mark.parametrize("damage", [flip_a_bit, os.unlink])
def test_packs_are_only_copies_and_go_with_their_chain(client, url, damage):
    moments(client, url, SPAN)
    for pack in (packs := {*url.glob("*/pack-*")}):
        damage(pack)
    assert len(packs) == 2 and strings(url) == {b"n": b"3"}
    save(client, url)
    assert (chains(url), {*url.glob("*/pack-*")}) == ([1], packs)
    moments(client, url, 2, keep=0.001)
    assert not (url / "chain-00000001").exists()


@pytest.mark.slow
def test_a_lost_file_is_noticed_despite_its_pack(client, url):
    moments(client, url, SPAN)
    step_files(url, 3)["data"].unlink()
    save(client, url)
    assert chains(url) == [1, 2]


@pytest.mark.slow
def test_one_key_needs_only_its_own_data_files(cluster3, client, url, reads, monkeypatch):
    monkeypatch.setattr("dkv._backup.chains.SPAN", 100)
    items = [os.urandom(100) for _ in range(400)]
    with cluster3.client(database=1) as other:
        for half in (items[:200], items[200:]):
            other.list("k").extend(half)
            client.put("k", half[0])
            times = moments(client, url, 3)
        reads.clear()
        assert strings(url, match="n", at=times[1]) == {b"n": b"1"}
        assert sum(name.endswith(".data") for name in reads) == 2  # with that of the settings
        assert strings(url, match="absent") == {}
        for one in (client, other):
            one.delete("k")
        assert backup.restore(client, url, match="k").created == 2
        assert (client.get("k"), list(other.list("k"))) == (items[200], items)


def test_some_keys_need_temporary_space_only_for_themselves(client, url, tmp_path, monkeypatch):
    items = [os.urandom(100) for _ in range(400)]
    client.put_many({f"other:{n}": os.urandom(1000) for n in range(500)})
    client.list("other").extend(os.urandom(1000) for _ in range(500))
    for half in (items[:200], items[200:]):
        client.list("wanted").extend(half)
        save(client, url)
    client.delete("wanted")
    sizes, close = {}, spool.Spool.close
    monkeypatch.setattr(
        spool.Spool, "close", lambda one: sizes.update({one: one._ends[-1]}) or close(one)
    )
    assert backup.restore(client, url, match="want*", missing=True).created == 1
    assert backup.export(url, tmp_path / "export", match="want*").created == 1
    assert backup.export(url, tmp_path / "export", database=1).created == 0
    with backup.open(url, match="want*") as moment:
        assert moment.read("wanted") == items == list(client.list("wanted"))
        assert len(moment) == 1
    assert 40_000 < sum(sizes.values()) < 300_000
