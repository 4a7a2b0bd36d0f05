"""Clients written in Go work with a real cluster: one made from proto/dkv.proto alone, and others
that use go-redis, redsync and rueidis.

Their code is in tests/foreign/go. Stubs and programs are built in a temporary directory. The
modules that go.mod pins come from Go's module cache or proxy.
"""

import contextlib
import itertools
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import client_caches
import failover
import pytest
import redis
import task_queues
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv
import support

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("go")]

SOURCE = Path(__file__).parent / "go"
PLUGINS = {
    "protoc-gen-go": "google.golang.org/protobuf/cmd/protoc-gen-go",
    "protoc-gen-go-grpc": "google.golang.org/grpc/cmd/protoc-gen-go-grpc",
}
STUBS = "dkv.example/foreign/dkvpb"


@pytest.fixture(scope="module")
def go(tmp_path_factory):
    """A copy of SOURCE and a function that runs `go` there. Skips the test if Go is unusable."""
    if not shutil.which("go"):
        pytest.skip("no Go toolchain is installed")
    directory = tmp_path_factory.mktemp("go")
    shutil.copytree(SOURCE, directory, dirs_exist_ok=True)
    env = os.environ | {"GOTOOLCHAIN": "local", "GOWORK": "off"}
    # The compiler is faster without optimisation, and if it collects its garbage less often.
    env |= {"GOFLAGS": "-mod=readonly '-gcflags=all=-N -l -dwarf=false'", "GOGC": "400"}

    def run(*arguments):
        return subprocess.run(
            ["go", *arguments],
            cwd=directory,
            env=env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    needed = re.search(r"^go ([\d.]+)$", (SOURCE / "go.mod").read_text(), re.MULTILINE)[1]
    found = run("env", "GOVERSION").stdout.strip().removeprefix("go")
    if numbers(found) < numbers(needed):
        pytest.skip(f"the Go toolchain is {found}, but {needed} is needed")
    download = run("mod", "download")
    assert download.returncode == 0, download.stdout
    return directory, run


def numbers(version):
    return [int(part) for part in re.findall(r"\d+", version)[:2]]


@pytest.fixture(scope="module")
def client(go) -> Path:
    """The path of the compiled client."""
    directory, run = go
    build = run("build", "-o", "bin/", *PLUGINS.values())
    assert build.returncode == 0, build.stdout
    (directory / "dkvpb").mkdir()
    options = [f"--plugin={name}={directory / 'bin' / name}" for name in PLUGINS]
    for language in ("go", "go-grpc"):
        options += [f"--{language}_out={directory / 'dkvpb'}"]
        options += [f"--{language}_opt=paths=source_relative,Mdkv.proto={STUBS}"]
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"--proto_path={support.ROOT / 'proto'}"]
    subprocess.run([*protoc, *options, "dkv.proto"], check=True)
    build = run("build", "-o", "bin/client", ".")
    assert build.returncode == 0, build.stdout
    return directory / "bin/client"


def test_a_go_client_stores_reads_and_deletes_through_every_node(client, cluster3):
    for address in cluster3.addresses.values():
        done = subprocess.run(
            [client, address], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        assert done.returncode == 0, done.stdout
        assert done.stdout.splitlines()[-1] == "ok health", done.stdout


@pytest.fixture(scope="module")
def go_redis(go) -> Path:
    directory, run = go
    build = run("build", "-o", "bin/redis", "./redis")
    assert build.returncode == 0, build.stdout
    return directory / "bin/redis"


def test_go_redis_works_with_one_node_and_as_a_cluster_client(go_redis, cluster3):
    addresses = [cluster3.plain_address(node) for node in cluster3.nodes]
    done = subprocess.run([go_redis, *addresses], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert done.returncode == 0, done.stdout.decode()


def test_go_redis_repeats_no_increment_while_a_node_is_down(go_redis):
    def knows_that_n3_is_dead():
        try:
            return not client.set("other", "value")
        except redis.ResponseError as error:
            return str(error).startswith("NOREPLICAS")

    with dkv.Cluster(3, listen={"plain_write": "set_all"}) as cluster:
        address = cluster.plain_address("n1")
        with redis.Redis.from_url(f"redis://{address}") as client:
            cluster.kill("n3")
            wait_until(knows_that_n3_is_dead, lambda: cluster.logs("n1"))
        done = subprocess.run([go_redis, address], env={"A_NODE_IS_DOWN": "1"}, capture_output=True)
        assert done.returncode == 0, done.stdout.decode()


@pytest.mark.parametrize("fault", failover.FAULTS)
@pytest.mark.parametrize("kind", failover.KINDS)
def test_go_redis_goes_on_without_its_node(n_nodes, go, tmp_path, kind, fault):
    directory, run = go
    build = run("build", "-o", "bin/failover", "./failover")
    assert build.returncode == 0, build.stdout
    failover.check(
        tmp_path, n_nodes, fault, [directory / "bin/failover", kind], failover.KINDS[kind]
    )


def test_redsync_excludes_clients_of_all_nodes(go, cluster3):
    directory, run = go
    build = run("build", "-o", "bin/redsync", "./redsync")
    assert build.returncode == 0, build.stdout
    command = [directory / "bin/redsync", *map(cluster3.plain_address, cluster3.nodes)]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def count_with_redis_py(address, sizes, keys, stop):
    """Does the same as go/counters. Returns how many INCRs were confirmed for each key."""
    confirmed = [0] * keys
    host, port = address.split(":")
    with redis.Redis(host, int(port)) as client:
        for size in itertools.takewhile(lambda _: not stop.wait(0.2), itertools.cycle(sizes)):
            pipeline = client.pipeline(transaction=False)
            for i in range(size):
                pipeline.incr(f"py{i * keys // size}")
            with contextlib.suppress(redis.ConnectionError):
                for i, answer in enumerate(pipeline.execute(raise_on_error=False)):
                    confirmed[i * keys // size] += isinstance(answer, int)
    return confirmed


def test_planned_restarts_repeat_no_pipeline(go, n_nodes):
    """Two of three restarts are of the clients' node. Each begins when a counter has changed."""
    directory, run = go
    build = run("build", "-o", "bin/counters", "./counters")
    assert build.returncode == 0, build.stdout
    sizes, keys, stop = [1, 30_000, 30, 3000, 300, 10_000], 3000, threading.Event()
    with dkv.Cluster(n_nodes) as cluster, cluster.client(read="quorum") as client:

        def counters(prefix, n=keys):
            return [int(value or 0) for value in client.get_many(f"{prefix}{i}" for i in range(n))]

        address = cluster.plain_address("n1")
        command = [directory / "bin/counters", address, str(keys), *map(str, sizes)]
        with (
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as go_client,
            ThreadPoolExecutor(1) as pool,
        ):
            python = pool.submit(count_with_redis_py, address, sizes, keys, stop)
            try:
                for turn in range(20):
                    prefix = ("py", "go")[turn % 2]
                    before = counters(prefix, 1)
                    wait_until(lambda p=prefix, b=before: counters(p, 1) != b, "nobody counts")
                    cluster.restart(("n1", "n1", "n2")[turn % 3])
            finally:
                stop.set()
                printed = go_client.communicate()[0]
            confirmed = {"py": python.result(), "go": [int(word) for word in printed.split()]}
        for prefix, counts in confirmed.items():
            print(f"{prefix}: {sum(counts)} INCRs were confirmed")
            assert counters(prefix) == counts and min(counts) > 0


@pytest.mark.usefixtures("go")
def test_asynq_runs_1000_tasks_that_are_due_at_once(cluster3, tmp_path, monkeypatch):
    monkeypatch.setenv("DELAY", "1s")
    with (
        redis.Redis.from_url(f"redis://{cluster3.plain_address('n3')}") as client,
        task_queues.Queue("asynq", tmp_path, cluster3.plain_address("n1")) as queue,
    ):
        queue.add(1000)
        queue.wait_added()
        scheduled = "asynq:{default}:scheduled"
        assert client.zcard(scheduled) == 1000
        due = client.zrange(scheduled, -1, -1, withscores=True)[0][1]
        wait_until(lambda: client.time()[0] > due, "all tasks are due")
        queue.start_worker(cluster3.plain_address("n2"))
        queue.start_worker(cluster3.plain_address("n3"))
        queue.wait_finished()
        assert set(queue.finished.values()) == {1} and "ERROR" not in queue.logs()


@pytest.fixture(scope="module")
def rueidis(go) -> Path:
    directory, run = go
    build = run("build", "-o", "bin/rueidis", "./rueidis")
    assert build.returncode == 0, build.stdout
    return directory / "bin/rueidis"


@pytest.mark.parametrize("mode", ["cluster", "standalone"])
def test_the_cache_of_rueidis_follows_writes_while_a_node_dies(n_nodes, rueidis, mode):
    client_caches.check(n_nodes, [rueidis, "cache"], {"plain_mode": mode})


def test_the_lock_of_rueidis_rests_and_is_handed_over(rueidis, n_nodes):
    def scripts():
        counts = [connect(cluster, node).info("commandstats") for node in ("n1", "n2")]
        return [each.get("cmdstat_eval", {"calls": 0})["calls"] for each in counts]

    def rests():
        before = scripts()
        time.sleep(0.3)
        return min(before) > 9 and scripts() == before  # both have seen renewals

    with dkv.Cluster(n_nodes, standalone=True) as cluster:
        command = [rueidis, "lock", cluster.plain_address("n1"), cluster.plain_address("n2")]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
            try:
                wait_until(rests, "the clients rest between two renewals")
                printed, _ = program.communicate(b"\n", PATIENCE_S)
            finally:
                program.kill()
    assert printed.split() == [b"locked", b"releasing", b"locked"]
