"""Every value that was put comes back, at the limits of sizes, copies, calls and faults.

In the full table, clients have the default timeout, which many of these jobs outlast.
"""

import itertools

import pytest
from loads import MIB, differing, in_threads, slow_down, values
from processes import PATIENCE_S

import dkv

COPIES = (1, 3, 5)
CALLS = ("single", "concurrent", "bulk")
STATES = ("healthy", "slow disk", "one replica left")
THREADS = 32

# The number of values of each size.
FULL = {0: 10_000, 100: 10_000, 200_000: 500, MIB: 250}
BRIEF = {0: 2000, 100: 2000, 200_000: 20, MIB: 60}  # more than a node queues for a client
ONE_BY_ONE = 100
"""Single calls get only so many values of each small size, because each waits for the disks."""

QUICK = ((1, "bulk", "healthy"), (3, "concurrent", "one replica left"))
LONG = ((1, "single", "healthy"), (3, "bulk", "slow disk"), (5, "bulk", "one replica left"))


def rows():
    for row in QUICK:
        yield pytest.param(*row, BRIEF, id="-".join(map(str, (*row, "brief"))))
    for row in itertools.product(COPIES, CALLS, STATES):
        if row[::2] != (1, "one replica left"):  # that is a healthy cluster
            tier = pytest.mark.long if row in LONG else pytest.mark.release
            yield pytest.param(
                *row, FULL, id="-".join(map(str, row)), marks=[tier, pytest.mark.alone]
            )


def put(client, calls, items):
    if calls == "bulk":
        return client.put_many(items)
    threads = THREADS if calls == "concurrent" else 1
    return in_threads(lambda part: [*map(client.put, part, part.values())], items, threads)


def wrong_keys(client, calls, items, level):
    def one_by_one(part):
        return differing(part, (client.get(key, read=level) for key in part))

    if calls == "bulk":
        return differing(items, client.get_many(items, read=level))
    return in_threads(one_by_one, items, THREADS if calls == "concurrent" else 1)


@pytest.mark.parametrize(("copies", "calls", "state", "counts"), [*rows()])
def test_what_was_put_comes_back(copies, calls, state, counts):
    items = {}
    for size, count in counts.items():
        is_cut = size <= 100 and calls != "bulk"
        most = ONE_BY_ONE * (THREADS // 4 if calls == "concurrent" else 1)
        items |= values(f"{size}:", size, min(count, most) if is_cut else count)
    timeout = PATIENCE_S if counts is BRIEF else 5
    with dkv.Cluster(copies, copies) as cluster, cluster.client(timeout=timeout) as client:
        if state == "slow disk":
            slow_down(cluster)
        assert {len(result.replicas) for result in put(client, calls, items)} == {copies}
        levels = ["one", "quorum", "all"]
        if state == "one replica left":
            levels = ["one"]
            for node in cluster.nodes[1:]:
                cluster.kill(node)
        for level in levels:
            assert wrong_keys(client, calls, items, level) == [], level
