"""HSCAN, SSCAN and ZSCAN return compact collections whole, and the others in parts of COUNT."""

import pytest
import real_redis
import redis
from redis_clients import connect

ADD = {
    "HSCAN": lambda client, key, names: client.hset(key, mapping=dict.fromkeys(names, 1)),
    "SSCAN": lambda client, key, names: client.sadd(key, *names),
    "ZSCAN": lambda client, key, names: client.zadd(key, dict.fromkeys(names, 1)),
}
REMOVE = {"HSCAN": "HDEL", "SSCAN": "SREM", "ZSCAN": "ZREM"}
each_scan = pytest.mark.parametrize("scan", ADD)


@pytest.fixture
def client(cluster3):
    with connect(cluster3) as client:
        yield client
        client.delete("scanned")


def part(client, scan, cursor, *options):
    cursor, items = client.execute_command(scan, "scanned", cursor, *options)
    return cursor, [item[0] if scan == "ZSCAN" else item for item in items]


def parts(client, scan, *options):
    cursor = None
    while cursor != 0:
        cursor, names = part(client, scan, cursor or 0, *options)
        yield names


@pytest.mark.slow
@real_redis.needs_7_4
@each_scan
def test_count_counts_where_it_does_in_redis(scan, client, tmp_path):
    with (
        real_redis.running(tmp_path, server=real_redis.REDIS_7_4) as port,
        redis.Redis("127.0.0.1", port) as real,
    ):
        for n in 100, 128, 129, 512, 513, 2000:
            for form in "{}", "m{}", "{:064}", "{:065}":
                names = [form.format(i) for i in range(n)]
                for server in client, real:
                    server.delete("scanned")
                    ADD[scan](server, "scanned", names)
                assert (
                    client.object("ENCODING", "scanned")
                    == real.object("ENCODING", "scanned").decode()
                )
                found = list(parts(client, scan, "COUNT", 40))
                assert sorted(name for each in found for name in each) == sorted(names)
                is_whole = part(real, scan, 0, "COUNT", 40)[0] == 0
                assert {len(each) for each in found[:-1]} == (set() if is_whole else {40})
                assert len(part(client, scan, 0)[1]) == (n if is_whole else 10)
                assert part(client, scan, 0, "COUNT", n)[0] == 0


@each_scan
@pytest.mark.parametrize("grows", [True, False])
def test_a_scan_has_each_item_once_while_the_representation_changes(scan, grows, client):
    """The collection goes from flat to a tree, or from a tree to flat and compact."""
    staying, others = [str(i) for i in range(40)], [f"{i:070}" for i in range(600)]
    ADD[scan](client, "scanned", staying + others[: 1 if grows else None])
    found = []
    for number, names in enumerate(parts(client, scan, "COUNT", 15)):
        found += names
        if number == 0 and grows:
            ADD[scan](client, "scanned", others)
        elif number in (4, 5) and not grows:
            client.execute_command(REMOVE[scan], "scanned", *others[number == 4 :])
    assert number > 5 and len(found) == len(set(found)) and set(staying) <= set(found)


def test_python_still_iterates_over_one_moment(cluster3, client):
    client.sadd("scanned", *range(6000))
    assert len(part(client, "SSCAN", 0, "COUNT", 4096)[1]) == 4096
    with cluster3.client() as own:
        assert len(own.command("SSCAN", "scanned", 0, "COUNT", 7)[1]) == 7
        members = iter(own.set("scanned"))
        next(members)
        client.delete("scanned")
        assert len(list(members)) == 5999


def test_below_level_4_scans_are_those_of_0_3_0_with_the_same_cursors(level_3, client):
    names = [f"{i:0500}" for i in range(2500)]
    with connect(level_3) as former:
        former.sadd("scanned", *names[:1500])
        assert [len(each) for each in parts(former, "SSCAN", "COUNT", 5)] == [1500]
        former.sadd("scanned", *names[1500:])
        cursor, first = part(former, "SSCAN", 0, "COUNT", 5)
    client.sadd("scanned", *names)
    cursor, rest = part(client, "SSCAN", cursor, "COUNT", 1500)
    assert (cursor, len(first), sorted(first + rest)) == (0, 1000, names)
