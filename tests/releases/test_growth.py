"""A deployment of 0.5.0 is upgraded and grows to nine nodes, under BullMQ and a backup."""

import contextlib
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
import redis_clients
import task_queues
from archives import command, next_moment
from deployments import login, run
from machines import imitate_systemd, run_in_network
from processes import PATIENCE_S, repeating, wait_until

import dkv

pytestmark = pytest.mark.release

DKV = [sys.executable, "-m", "dkv"]
WAITING = 50  # jobs that only the restored cluster runs


def test_a_deployment_of_0_5_0_grows_into_teams_and_loses_no_job(tmp_path):
    from test_upgrade import tree_of

    if not task_queues.prepare("BullMQ"):
        pytest.skip("npm is not installed")
    run_in_network(upgrade_and_grow, 9, tmp_path, tree_of("0.5.0"), timeout_s=15 * PATIENCE_S)


@contextlib.contextmanager
def backing_up(program, archive):
    words = [*program, "backup", "run", archive, "--every=1s", "--directory=prod"]
    with subprocess.Popen(words) as process:
        try:
            next_moment(archive)
            yield
            next_moment(archive)
        finally:
            process.terminate()
        assert process.wait(PATIENCE_S) == 0


@contextlib.contextmanager
def working(queue):
    """Keeps a few jobs in flight, and waits for the last ones at the end."""

    def add():
        queue.read_finished(0.02)
        if queue.added - len(queue.finished) < 20:
            queue.add(1)

    with repeating(add):
        yield
    queue.wait_added()
    queue.wait_finished()


def grow(queue, archive):
    run("upgrade finish --timeout 60")
    for n in range(4, 10):
        finished = len(queue.finished)
        said = run(f"machine add db{n}")
        assert ("Regrouped" in said, "stand in" in said) == (n == 4, n % 3 != 0), said
        next_moment(archive)
        assert len(queue.finished) > finished, queue.logs()
    teams = json.loads(run("status --json --timeout 60"))["teams"]
    assert teams == [["n1", "n2", "n3"], ["n4", "n5", "n6"], ["n7", "n8", "n9"]]


def upgrade_and_grow(network, tree):
    for server in network.servers.values():
        imitate_systemd(server)
    old = ["env", "-u", "DKV_NODE", f"PYTHONPATH={tree}", *DKV]
    subprocess.run([*old, "deploy", "prod", "db1", "db2", "db3"], check=True)
    url = re.search(r"rediss://\S+", run("user add shop"))[0]
    archive, trust = Path("archive").absolute(), {"NODE_EXTRA_CA_CERTS": "prod/tls/authority.pem"}
    with contextlib.ExitStack() as stack:
        with task_queues.Queue("BullMQ", "live", url, CONCURRENCY="4", **trust) as queue:
            for host in "10.0.0.2", "10.0.0.3":
                queue.start_worker(url.replace("10.0.0.1", host))
            queue.wait_working()
            with backing_up(old, archive), working(queue):
                assert "Upgraded n1, n2, n3" in run("deploy prod")
            # Each client has had to reconnect when its node restarted. Now nothing may be logged.
            logs = [queue.log(i) for i in range(3)]
            errors = re.findall(".*Error.*", "".join(logs))
            assert all(re.search("ECONN|EPIPE|socket disconnected", one) for one in errors), errors
            stack.enter_context(backing_up(DKV, archive))
            with working(queue):
                grow(queue, archive)
            with login(url, "10.0.0.9") as shop:
                wait_until(lambda: shop.zcard("bull:jobs:completed") == queue.added, queue.logs)
            queue.read_finished(0)
            assert queue.finished == dict.fromkeys(range(queue.added), 1), queue.logs()
            assert [queue.log(i) for i in range(3)] == logs, queue.logs()
        with task_queues.Queue("BullMQ", "waiting", url, **trust) as later:
            later.add(WAITING)
            later.wait_added()
    run("verify --timeout 60")
    run("down")
    check_restore(archive, queue.added)
    print(f"{queue.added} jobs")


def check_restore(archive, completed):
    with dkv.Cluster(4, teams=True) as cluster, redis_clients.connect(cluster) as r:
        status, said = command(cluster, "restore", archive)
        assert status == 0, said
        jobs = r.pipeline(transaction=False)
        for id in r.zrange("bull:jobs:completed", 0, -1):
            jobs.hget(f"bull:jobs:{int(id)}", "data")
        assert sorted(json.loads(data)["number"] for data in jobs.execute()) == [*range(completed)]
        address = cluster.plain_address("n4")
        with task_queues.Queue("BullMQ", "restored", address) as queue:
            queue.start_worker(address)
            queue.wait_finished(WAITING)
            assert queue.finished == dict.fromkeys(range(WAITING), 1)
