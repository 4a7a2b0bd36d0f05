"""Databases in the clients, the command line and backups."""

import asyncio
import json
import signal

import pytest
from click.testing import CliRunner

import dkv
from dkv import cli


@pytest.fixture
def run(dkv_cluster):
    """Runs `dkv ...` in this process; returns the exit status and the output."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGHUP)}

    def run(*words):
        done = CliRunner().invoke(cli.main, list(map(str, words)), catch_exceptions=False)
        return done.exit_code, done.output

    yield run
    for number, handler in handlers.items():
        signal.signal(number, handler)


def contents(cluster):
    found = {}
    for database in range(16):
        with cluster.client(database=database) as client:
            found |= {(database, key): client.command("TYPE", key) for key in client.keys(b"")}
    return found


def test_a_client_uses_only_its_database(cluster3, client3):
    url = f"redis://{cluster3.plain_address('n1')}/15"
    keys = [b"key %d" % i for i in range(20)]
    client3.put("key 0", "zero")

    async def main():
        async with dkv.aio.connect(cluster3.address("n1"), database=15) as db:
            assert db.database == 15 and await db.get("key 0") == b"fifteen"
            assert await db.list("list").copy() == [b"item"]
            assert len([key async for key in db.keys("key")]) == len(keys)

    with dkv.connect(url) as other, cluster3.client(database=15) as same:
        other.put_many(dict.fromkeys(keys, "fifteen"))
        other.list("list").append("item")
        assert (client3.database, other.database) == (0, 15) and same["key 0"] == b"fifteen"
        assert dict(client3.scan()) == {b"key 0": b"zero"} and "list" not in client3
        listed = list(other.keys("key"))
        assert sorted(listed) == sorted(keys)
        assert list(other.keys("key", after=listed[6])) == listed[7:]
    asyncio.run(main())
    assert client3.status()["n1"].databases == (0, 15)
    with pytest.raises(TypeError, match="whole number"):
        cluster3.client(database="1")


def test_commands_of_the_shell_take_a_database(run, dkv_cluster):
    url = f"dkv://{dkv_cluster.address('n1')}/2"
    assert run("put", "key", 5, "--database", 1, "--connect", url) == (0, "")
    assert run("incr", "key", "--database", 1) == (0, "6\n")
    assert run("incr", "key", "--connect", url) == (0, "1\n")
    assert run("get", "key")[0] == 1 and run("get", "key", "--database", 1) == (0, "6")
    assert run("ttl", "key", "--database", 1) == (0, "never\n")
    assert run("del", "key", "--database", 1) == run("ls", "--database", 1) == (0, "")
    assert run("ls", "--connect", url) == (0, "key\n") and run("ls", "--database", 16)[0] == 2


def test_the_ring_names_the_nodes_of_a_key_in_a_database(run):
    with dkv.Cluster(3, 1) as cluster, cluster.client(database=7) as client:
        for key in "abcdef":
            (node,) = client.put(key, "").replicas
            shown = run("ring", key, "--database", 7, "--connect", cluster.address("n1"))
            assert shown == (0, f"{key}: {node}\n")


def test_a_backup_has_all_databases(run, dkv_cluster, tmp_path):
    for database in (0, 1, 15):
        with dkv_cluster.client(database=database) as client:
            client["key"] = database
            client.set(f"set {database}").add("member")
    before = contents(dkv_cluster)
    url = f"dkv://{dkv_cluster.address('n1')}/1"
    for form in ((), ("--json",), ("--csv",)):
        file = tmp_path / "backup"
        assert run("export", file, *form, "--connect", url) == (0, "6 keys exported\n")
        with dkv.Cluster(1) as other:
            address = other.address("n1")
            status, output = run("import", file, "--connect", f"dkv://{address}/3")
            assert status == 2 and "would be mixed in database 3" in output
            assert run("import", file, "--connect", f"dkv://{address}/0") == (
                0,
                "6 keys imported\n",
            )
            assert contents(other) == before
            assert run("get", "key", "--database", 15, "--connect", address) == (0, "15")
    assert run("export", file, "--database", 15) == (0, "2 keys exported\n")
    assert run("import", file, "--database", 4) == (0, "2 keys imported\n")
    assert contents(dkv_cluster) == before | {(4, b"key"): "string", (4, b"set 15"): "set"}
    file.write_text(
        "\n".join(json.dumps({"key": "k", "value": 1, "database": n}) for n in (5, 6, 5))
    )
    assert run("import", file)[1].startswith("2 keys imported\n")
    dkv_cluster.kill("n3")  # it may have been the only one with keys of a database
    assert run("export", file, "--connect", url) == (0, "10 keys exported\n")
