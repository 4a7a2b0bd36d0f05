"""A cache keeps the keys that were read lately, across restarts and changes of real nodes."""

import itertools

import pytest
from processes import PATIENCE_S, wait_until

import dkv

SESSIONS = [f"session:{i}" for i in range(100)]


def grow_and_drop_the_first_team(cluster):
    cluster.resize(6)
    cluster._membership.change(remove=["n1", "n2", "n3"])


@pytest.mark.parametrize(
    ("nodes", "disturb"),
    [
        pytest.param(1, lambda cluster: cluster.restart("n1"), marks=pytest.mark.slow, id="alone"),
        pytest.param(3, grow_and_drop_the_first_team, marks=pytest.mark.slow),
        pytest.param(3, dkv.Cluster.rolling_restart, marks=pytest.mark.release),
    ],
)
def test_unread_keys_go_first(nodes, disturb):
    numbers = itertools.count()

    def has_replaced_pages():
        if cache.caches()[0].used < 1.15 * (2 << 20):
            cache.put_many({f"new:{next(numbers)}": bytes(2000) for _ in range(20)})
        return len(list(cache.keys("page:"))) < 700

    with dkv.Cluster(nodes, teams=nodes > 1) as cluster:
        with cluster.client(timeout=PATIENCE_S, database=1) as cache:
            cache.set_cache(1, "2MiB")
            cache.put_many(dict.fromkeys(SESSIONS, b"data"))
            cache.put_many({f"page:{i}": bytes(2000) for i in range(900)})
            cache.set_cache(1, "2MiB")  # takes a second, so the reads are clearly later
            cache.get_many(SESSIONS)
        disturb(cluster)
        with cluster.client(timeout=PATIENCE_S, database=1) as cache:
            wait_until(has_replaced_pages, "old pages are evicted")
            assert len(list(cache.keys("session:"))) >= 95
