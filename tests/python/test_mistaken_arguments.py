"""Arguments that look right: a NumPy number as a key, and a Cluster in the place of addresses."""

import asyncio
import warnings

import numpy as np
import pytest
from processes import PATIENCE_S

import dkv
from dkv.sim import World

KEY = np.int64(64)
WARNING = "numpy.int64 stands for its raw bytes"

CALLS = {
    "put": lambda client: client.put(KEY, "x"),
    "get": lambda client: client.get(KEY, None),
    "in": lambda client: KEY in client,
    "delete": lambda client: client.delete(KEY),
    "put_many": lambda client: client.put_many({KEY: "x"}),
    "get_many": lambda client: client.get_many(np.array([KEY])),
    "transaction": lambda client: client.transaction(lambda tx: tx.get(KEY, None)),
    "hash": lambda client: client.hash(KEY),
    "ring": lambda client: client.ring.replicas(KEY),
    "owners": lambda client: client.ring.owners([KEY]),
    "world": lambda client: World(3, seed=1).put(KEY, "x"),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_numpy_number_as_a_key_gives_a_warning_at_the_callers_line(client3, call):
    with pytest.warns(UserWarning, match=WARNING) as heard:
        call(client3)
    assert {one.filename for one in heard} == {__file__}


def test_the_key_remains_its_bytes_and_a_loop_warns_once(client3):
    with warnings.catch_warnings(record=True) as heard:
        warnings.simplefilter("default")
        for key in np.arange(700, 703):
            client3.put(key, "x")
    assert len(heard) == 1 and client3.get(np.int64(701).tobytes()) == b"x"


@pytest.mark.filterwarnings("error")
def test_a_warning_that_is_an_error_writes_nothing(client3):
    with pytest.raises(UserWarning, match="float32"):
        client3.put_many({"before the number": "x", np.float32(1): "x"})
    assert "before the number" not in client3


@pytest.mark.filterwarnings("error")
def test_other_keys_and_numbers_as_values_give_no_warning(client3):
    for key in (np.str_("text"), np.bytes_(b"bytes"), np.arange(3), bytearray(b"array")):
        client3.put(key, KEY)
        assert client3.transaction(lambda tx, key=key: tx.get(key)) == b"64"


def test_an_error_names_the_bytes_of_the_key(client3):
    with pytest.warns(UserWarning, match="raw"), pytest.raises(dkv.NotFoundError, match="'A'"):
        client3.get(np.uint8(65))


def test_asyncio_takes_a_cluster_and_warns_too(cluster3):
    async def main():
        async with dkv.aio.connect(cluster3, timeout=PATIENCE_S) as client:
            with pytest.warns(UserWarning, match=WARNING):
                await client.put(KEY, "x")
            with pytest.warns(UserWarning, match=WARNING):
                assert await client.get_many([KEY]) == [b"x"]

    asyncio.run(main())


def test_connect_takes_a_cluster_with_its_certificates(monkeypatch):
    monkeypatch.setenv("DKV_TLS", "/nowhere")
    with dkv.Cluster(1, tls=True) as cluster:
        with dkv.connect(cluster, database=2, timeout=PATIENCE_S) as client:
            client.put("key", "value")
            assert client.database == 2 and client.get("key") == b"value"
        with pytest.raises(dkv.InvalidArgumentError, match="either by seeds, or by host"):
            dkv.connect(cluster, port=7001)
        with pytest.raises(TypeError, match=r"dkv.connect\(cluster\)"):
            dkv.Client(cluster)
