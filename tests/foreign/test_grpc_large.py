"""A gRPC client that does not ask for `any_size`, like those of 0.2.0, meets large collections."""

import grpc
import pytest

from dkv._client import encoding

ITEMS = [b"%01000d" % i for i in range(1000)]


def reads(kv, d, key, **options):
    """Calls that return the type and the value."""
    listing = d.ListKeysRequest(prefix=key, with_values=True, any_type=True, **options)
    return (
        lambda: kv.Get(d.GetRequest(key=key, any_type=True, **options)),
        lambda: kv.Wait(d.WaitRequest(key=key, **options)),
        lambda: kv.ListKeys(listing).keys[0],
    )


def test_a_tree_of_up_to_a_mib_is_flat(kv, stubs, client3):
    client3.list("small").extend(ITEMS)
    for read in reads(kv, stubs.dkv, b"small"):
        reply = read()
        assert (reply.type, reply.value) == (stubs.dkv.TYPE_LIST, encoding.encode(4, ITEMS))


@pytest.mark.parametrize("key", [b"large", b"stream"])
def test_other_values_need_any_size(key, kv, stubs, client3):
    d = stubs.dkv
    if key == b"large":
        client3.list(key).extend(ITEMS + ITEMS[:100])
    else:
        client3.command("XADD", key, "*", "a", 1)
    kind = d.TYPE_LIST if key == b"large" else d.TYPE_STREAM
    for read in reads(kv, d, key):
        with pytest.raises(grpc.RpcError, match=r"1 MiB, a hash with .*, a stream") as caught:
            read()
        assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    for read in reads(kv, d, key, any_size=True):
        reply = read()
        assert (reply.type, reply.value) == (kind, b"")
    assert kv.Wait(d.WaitRequest(key=key, omits_value=True)).type == kind
    assert kv.ListKeys(d.ListKeysRequest(prefix=key)).keys[0].type == kind
