"""No call of a client uses a first node that has lost its disk, and is a cluster of one again."""

import asyncio
import shutil

import pytest

import dkv


@pytest.mark.slow
def test_no_call_reaches_a_node_that_lacks_members(launch):
    with dkv.Cluster(1) as cluster:
        file = cluster.configuration("n1")
        first = shutil.copy(file, file.with_name("first.yaml"))
        cluster.add()
        cluster.add()
        key = next(key for key in map(str, range(100)) if cluster.ring.owner(key) == "n1")
        with cluster.client() as client:

            async def increment():
                async with dkv.aio.connect(cluster) as db:
                    lose_disk()
                    pipe = db.pipeline()
                    pipe.increment(key)
                    await pipe.execute()

            def lose_disk():
                for node in cluster.nodes:
                    cluster.kill(node)
                cluster.wipe("n1")
                launch("--config", first).await_log("listening")

            with pytest.raises(dkv.UnavailableError, match="lacks members"):
                asyncio.run(increment())
            for call in (
                lambda: client.get(key),
                lambda: client.put(key, b"value", write="one"),
                lambda: client.increment(key),
                lambda: client.command("DBSIZE"),
                lambda: next(client.keys()),
                client.snapshot,
            ):
                with pytest.raises(dkv.UnavailableError) as caught:
                    call()
                assert caught.value.outcome != "unknown"
        with dkv.connect(cluster.address("n1")) as client:
            assert not list(client.keys())
