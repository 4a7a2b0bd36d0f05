"""A user's program for test_wheel.py. Its argument is the dkv-node of 0.3.0."""

import contextlib
import itertools
import os
import sys
import threading
import time

import dkv

THREE = ["db1", "db2", "db3"]


@contextlib.contextmanager
def writing(cluster):
    """A client writes during the block. Afterwards, each confirmed write must be there."""
    confirmed, failures, is_over = [], [], threading.Event()

    def write():
        for i in itertools.takewhile(lambda _: not is_over.wait(0.005), itertools.count()):
            try:
                client.put(f"key {i}", b"%d" % i)
                confirmed.append(i)
            except dkv.Error as error:
                failures.append(error)

    def await_writes():
        wanted = len(confirmed) + 20
        while len(confirmed) < wanted:
            assert writer.is_alive()
            time.sleep(0.01)

    with cluster.client(write="quorum", read="quorum", timeout=60) as client:
        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        await_writes()
        yield failures
        await_writes()
        is_over.set()
        writer.join()
        assert [i for i in confirmed if client.get(f"key {i}") != b"%d" % i] == []
        assert client.verify(timeout=60).converged
    print(len(confirmed), "writes,", len(failures), "failed")


def versions(cluster):
    return {status.version for status in cluster.status().values()}


assert os.getuid() != 0 and dkv.__file__.startswith(sys.prefix)

with dkv.Cluster(machines=THREE) as cluster, writing(cluster):
    cluster.kill("n2")
    assert cluster.replace("n2", machine="db4") == "n4"
    assert [cluster.machine(node) for node in cluster] == ["db1", "db3", "db4"]

os.environ["DKV_NODE"] = sys.argv[1]
with dkv.Cluster(machines=THREE, directory="prod") as cluster:
    assert versions(cluster) == {"0.3.0"}
del os.environ["DKV_NODE"]

with dkv.Cluster(directory="prod") as cluster:
    with writing(cluster) as failures:
        cluster.upgrade(finish=True)
    assert failures == []
    assert versions(cluster) == {dkv.__version__}
    assert all(status.feature_level > 3 for status in cluster.status().values())
    cluster.destroy()
