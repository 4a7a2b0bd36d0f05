"""Lets unconditional writes race increments on a healthy cluster."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor


def delay_links(cluster):
    """As between zones. Otherwise one write usually ends before the other begins."""
    for pair in itertools.combinations(cluster.nodes, 2):
        cluster.slow_link(*pair, latency=0.001)


def race(client, keys, write, written):
    """Calls `write(key)` while `client` increments that new key, and checks that each took effect
    once. `written` is the number that it stores, or None if it deletes. Returns its results."""
    gate, results = threading.Barrier(2), []

    def run(call, key):
        gate.wait()
        return call(key)

    after = (written or 0) + 1
    with ThreadPoolExecutor(2) as pool:
        for key in keys:
            result, count = pool.map(run, (write, client.increment), (key, key))
            value = client.get(key, None, read="quorum")
            assert (count, value and int(value)) in ((1, written), (after, after)), key
            results.append(result)
    return results
