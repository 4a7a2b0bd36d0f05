"""dkv without compiled code, as on Windows, with real nodes."""

import re
import shutil
import subprocess
import sys
import urllib.request
import zipfile

import portable_site
import pytest
import redis
from bills import versions_in
from processes import PATIENCE_S, free_ports, killing_after_request, wait_for_unread

import dkv
import support

pytestmark = pytest.mark.xdist_group("portable")

IMPORT_ALL = """
import importlib, pkgutil, sys, dkv
names = [one.name for one in pkgutil.walk_packages(dkv.__path__, "dkv.")]
for name in names:
    if not name.endswith("__main__"):
        importlib.import_module(name)
print(len(names), sys.modules["dkv._net"].Client.__module__)
"""

USE_BOTH_CLIENTS = """
import asyncio, sys, dkv

async def main():
    async with dkv.aio.connect(sys.argv[1]) as db, db.subscribe("news") as messages:
        await asyncio.gather(*(db.put(f"key {i}", i) for i in range(100)))
        await db.publish("news", "hello")
        async for message in messages:
            print(await db.get("key 7"), message.value)
            break

asyncio.run(main())
with dkv.connect(sys.argv[1]) as client:
    keys = list(client.keys("key "))
    print(len(keys), client.verify().converged, "<svg" in client.ring._repr_svg_())
"""

HEAR_EVENTS = """
import asyncio, sys, dkv

async def main(client):
    async with dkv.aio.connect(sys.argv[1], timeout=60) as db, db.events("a*") as events:
        client.put("a*1", "value", ttl=0.05)
        print(*await anext(events))

with dkv.connect(sys.argv[1], timeout=60) as client:
    client.enable_events("expired")
    with client.events("a*") as events:
        asyncio.run(main(client))
        print(*next(events))
"""

CLOSE_DURING_CALLS = """
import concurrent.futures, sys, dkv

client = dkv.connect(sys.argv[1])
client.get("key", None)
print(flush=True), input()
with concurrent.futures.ThreadPoolExecutor(2) as threads:
    sent = threads.submit(client.put, "key", bytes(20_000), write="quorum", timeout=60)
    input()
    client.close()
    print(type(sent.exception()).__name__, sent.exception().outcome)
"""

READ_FRESH = """
import sys, dkv

with dkv.connect(sys.argv[1], write="quorum", timeout=60) as client:
    print(client.get("key"), client.get_many(["key", "absent"]))
"""

WRITE_ONCE = """
import sys, dkv

with dkv.connect(sys.argv[1], write="quorum") as client:
    client.put("key", "before")
    print(flush=True), input()
    try:
        client.put("key", bytes(20_000), write="one", timeout=60)
    except dkv.UnavailableError as error:
        print(error.outcome, client.get("key", read="quorum"), len(client.put("key", "").replicas))
"""


class Portable:
    def __init__(self, directory):
        self.environment = portable_site.build(directory, like_windows=True, runs_nodes=False)
        self.directory = directory

    def start(self, *arguments, **variables):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        command, environment = [sys.executable, "-W", "error", *arguments], self.environment
        return subprocess.Popen(
            command, cwd=self.directory, env=environment | variables, text=True, **pipes
        )

    def run(self, *arguments, **variables):
        return finish(self.start(*arguments, **variables))


def finish(process):
    """Its exit status, and both outputs."""
    try:
        output = "".join(process.communicate("\n", PATIENCE_S))
    finally:
        process.kill()
    return process.returncode, output


@pytest.fixture(scope="module")
def portable(tmp_path_factory):
    return Portable(tmp_path_factory.mktemp("portable"))


@pytest.mark.slow
def test_every_module_can_be_imported(portable):
    status, output = portable.run("-c", IMPORT_ALL)
    assert status == 0, output
    assert int(output.split()[0]) > 100 and output.split()[1] == "dkv._portable.client"


@pytest.mark.long
def test_both_clients_get_events(portable, dkv_cluster):
    assert portable.run("-c", HEAR_EVENTS, dkv_cluster.address("n1")) == (0, "expired b'a*1'\n" * 2)


def test_both_clients_work_with_tls_at_both_ports(portable):
    with dkv.Cluster(2, 2, tls=True) as cluster, cluster.client() as native:
        certificates = native._files[2].rpartition("/")[0]
        for address in (cluster.address("n1"), cluster.plain_address("n2")):
            done = portable.run("-c", USE_BOTH_CLIENTS, address, DKV_TLS=certificates)
            assert done == (0, "b'7' b'hello'\n100 True True\n")
        status, output = portable.run("-m", "dkv", "get", "key 7", "--connect", address)
        assert status == 5 and "set DKV_TLS" in output


@pytest.mark.release
@pytest.mark.parametrize(
    "arguments",
    [
        "-m dkv up",
        "-m dkv demo",
        "-m dkv bench",
        "-m dkv certificates certs --config dkv.yaml",
        "-m dkv get key --connect etcd://",
        "-c import dkv; dkv.Cluster(3)",
        "-c import dkv; dkv.sim.World(3, 3)",
        "-c import dkv; dkv.sim.campaign(1)",
        "-c import dkv; dkv.node_program.main()",
        "-c import dkv._net; dkv._net.Node()",
    ],
)
def test_what_needs_linux_names_the_container(portable, arguments):
    status, output = portable.run(*arguments.split(" ", 1 if arguments[1] == "c" else -1))
    assert status != 0 and re.search(r"needs dkv's wheel for Linux.*container.*docker run", output)
    assert arguments[1] == "c" or "Traceback" not in output


@pytest.mark.release
@pytest.mark.parametrize("command", ["status", "ls", "verify", "du", "cache", "ring"])
def test_commands_talk_to_a_cluster(portable, cluster3, client3, command):
    client3.put("key", b"value")
    status, output = portable.run("-m", "dkv", command, "--connect", cluster3.address("n1"))
    assert status == 0 and output, output


@pytest.mark.release
def test_dkv_play_serves_the_page(tmp_path):
    page, portable = support.make_page(), Portable(tmp_path)
    _, place = portable.run("-c", "import dkv.play; print(dkv.play.PAGE, end='')")
    assert place.startswith(str(tmp_path))
    shutil.copy(page, place)
    with portable.start("-m", "dkv", "play", BROWSER="true") as play:
        try:
            with urllib.request.urlopen(play.stdout.readline().split()[-1]) as reply:
                assert reply.read() == page.read_bytes()
        finally:
            play.kill()


@pytest.mark.release
def test_a_user_needs_the_password_and_the_right(portable):
    users = {"web": {"password": "open sesame", "read": ["app:"], "write": ["app:"]}}
    with dkv.Cluster(1, users=users) as cluster:
        login = {
            "DKV_CONNECT": cluster.address("n1"),
            "DKV_TLS": str(cluster.tls),
            "DKV_USER": "web",
        }

        def put(key, password):
            return portable.run("-m", "dkv", "put", key, "1", DKV_PASSWORD=password, **login)

        assert put("app:1", "open sesame") == (0, "")
        status, output = put("other", "open sesame")
        assert status == 5 and "may not" in output
        status, output = put("app:1", "barley")
        assert status == 5 and "password" in output and "barley" not in output


@pytest.mark.release
def test_the_error_names_the_client_port_if_a_node_has_none(portable, tmp_path):
    with free_ports(1) as (port,):
        ring = dkv.Ring([dkv.Member("n1", address=f"127.0.0.1:{port}")], 1)
        with dkv.Node("n1", ring, data=tmp_path) as node:
            status, output = portable.run("-m", "dkv", "get", "key", "--connect", node.address)
    assert status == 3 and "nodes need a client port (`plain`)" in output


def test_a_write_at_one_whose_node_dies_is_unknown_and_is_not_repeated(portable):
    with dkv.Cluster(3, 3) as cluster:
        program, owner = (
            portable.start("-c", WRITE_ONCE, cluster.address("n1")),
            cluster.ring.owner("key"),
        )
        assert program.stdout.readline() == "\n", finish(program)
        with killing_after_request(cluster, owner):
            assert finish(program) == (0, "unknown b'before' 2\n")


@pytest.mark.release
def test_a_node_that_is_cut_off_answers_only_as_the_last_one(portable):
    with dkv.Cluster(3) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        owner = cluster.ring.owner("key")
        others = [node for node in cluster.nodes if node != owner]
        client.put("key", "old")
        cluster.partition([owner], others)
        with redis.from_url(f"redis://{cluster.plain_address(others[0])}") as writer:
            writer.set("key", "new")
        arguments = "-c", READ_FRESH, cluster.address(owner)
        assert portable.run(*arguments) == (0, "b'new' [b'new', None]\n")
        for node in others:
            cluster.kill(node)
        assert portable.run(*arguments) == (0, "b'old' [b'old', None]\n")


@pytest.mark.release
def test_close_ends_a_call_in_another_thread(portable):
    with dkv.Cluster(1) as cluster:
        program = portable.start("-c", CLOSE_DURING_CALLS, cluster.address("n1"))
        assert program.stdout.readline() == "\n", finish(program)
        cluster.pause("n1")
        print(file=program.stdin, flush=True)
        wait_for_unread(cluster, 20_000)
        assert finish(program) == (0, "CancelledError unknown\n")


# ---- the wheel ----


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    directory = tmp_path_factory.mktemp("wheel")
    support.make_wheels(directory, "wheel-portable")
    (found,) = directory.iterdir()
    return found


@pytest.mark.release
def test_the_wheel_has_the_page_and_no_compiled_code(wheel):
    assert wheel.name == f"dkv-{dkv.__version__}-py3-none-any.whl"
    with zipfile.ZipFile(wheel) as files:
        names = set(files.namelist())
        assert not [name for name in names if files.read(name).startswith(b"\x7fELF")]
    wanted = "page.html widget/picture.js files/dkv.proto _portable/tables.json licenses/wasi-libc"
    assert {f"dkv/{name}" for name in (*wanted.split(), "_net.py", "_net.pyi")} <= names
    assert set(versions_in(wheel)) == {"protobuf-c", "xxhash", "ziglang"}


@pytest.mark.release
@pytest.mark.parametrize(
    ("platform", "python", "chosen"),
    [
        ("manylinux_2_28_x86_64", "3.13", "cp311-abi3-manylinux_2_28_x86_64"),
        ("manylinux_2_28_aarch64", "3.10", "cp310-cp310-manylinux_2_28_aarch64"),
        ("manylinux2014_x86_64", "3.11", "py3-none-any"),
        ("musllinux_1_2_x86_64", "3.12", "py3-none-any"),
        ("macosx_14_0_arm64", "3.13", "py3-none-any"),
        ("win_amd64", "3.10", "py3-none-any"),
    ],
)
def test_pip_takes_it_only_where_no_other_wheel_fits(wheel, tmp_path, platform, python, chosen):
    """pip chooses by the names, so copies stand for the wheels for Linux."""
    (links := tmp_path / "links").mkdir()
    abis, processors = ("cp310-cp310", "cp311-abi3"), ("x86_64", "aarch64")
    for tag in ("py3-none-any", *(f"{a}-manylinux_2_28_{p}" for a in abis for p in processors)):
        (links / wheel.name.replace("py3-none-any", tag)).write_bytes(wheel.read_bytes())
    command = [sys.executable, "-m", "pip", "download", "-q", "--no-deps", "--no-index", "dkv"]
    command += ["--find-links", links, "--platform", platform, "--python-version", python]
    subprocess.run([*command, "--dest", tmp_path], check=True)
    assert [one.name for one in tmp_path.glob("*.whl")] == [f"dkv-{dkv.__version__}-{chosen}.whl"]
