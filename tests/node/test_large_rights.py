"""A request needs the same permissions whatever its size."""

import pytest
import redis

import dkv

USERS = {
    "writer": {"password": "open sesame", "read": ["own:"], "write": [""], "scripts": True},
    "reader": {"password": "open sesame", "read": [""]},
}
SIZES = [1, pytest.param(2 << 20, id="2 MiB")]


@pytest.fixture(scope="module")
def users():
    with dkv.Cluster(1, tls=True, users=USERS) as cluster:
        writer, reader = (
            redis.from_url(
                f"rediss://{cluster.plain_address('n1')}",
                username=name,
                password="open sesame",
                ssl_ca_certs=str(cluster.tls / "authority.pem"),
                socket_timeout=60,
            )
            for name in USERS
        )
        with writer, reader:
            yield writer, reader


@pytest.mark.parametrize("size", SIZES)
def test_replacing_a_value_needs_no_permission_to_read(users, size):
    writer, reader = users
    writes = [
        lambda value: writer.set("a", value),
        lambda value: writer.set("a", value, ex=600),
        lambda value: writer.execute_command("SETEX", "a", 600, value),
        lambda value: writer.mset({"a": value, "b": ""}),
        lambda value: writer.pipeline().set("a", value).execute(),
        lambda value: writer.pipeline().set("a", value).set("b", "").execute(),
        lambda value: writer.pipeline().set("a", value).eval("return 1", 1, "own:k").execute(),
    ]
    for i, write in enumerate(writes):
        value = b"%d" % i * size
        assert write(value) and reader.get("a") == value
    assert reader.mget("a", "b") == reader.pipeline().get("a").get("b").execute() == [value, b""]
    assert writer.set("a", "short") and reader.get("a") == b"short"


@pytest.mark.parametrize("size", SIZES)
def test_a_set_that_depends_on_the_old_value_needs_both(users, size):
    writer, reader = users
    for options in ("GET", "NX", "XX", "KEEPTTL", "NX GET", "EX 600 GET"):
        with pytest.raises(redis.exceptions.NoPermissionError):
            writer.execute_command("SET", "a", bytes(size), *options.split())
    with pytest.raises(redis.exceptions.NoPermissionError):
        reader.set("a", bytes(size))


def test_such_writes_can_be_atomic(users):
    with users[0].pipeline() as pipe:
        pipe.watch("own:k")
        pipe.multi()
        assert pipe.set("a", 1).set("b", 2).execute() == [True, True]


def test_a_watch_needs_no_permission_to_write(users):
    writer, reader = users
    with reader.pipeline() as pipe:
        pipe.watch("a")
        writer.set("a", 1)
        pipe.multi()
        with pytest.raises(redis.WatchError):
            pipe.get("a").execute()
        pipe.watch("a")
        pipe.multi()
        assert pipe.get("a").execute() == [b"1"]


@pytest.mark.parametrize("length", [1, 500])
def test_a_multi_fails_whole_if_its_script_may_not_list(users, length):
    writer, _ = users
    script, key = "return redis.call('KEYS', ARGV[1])", "own:" + "l" * length
    assert writer.pipeline().set(key, 1).eval(script, 0, key).execute()[1] == [key.encode()]
    with pytest.raises(redis.ResponseError, match="may not"):
        writer.pipeline().delete(key).eval(script, 0, "l" * length).execute()
    assert writer.delete(key) == 1
