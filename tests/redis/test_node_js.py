"""Libraries for Node.js that were written for Redis work unchanged.

The checks are in tests/redis/node. npm installs the packages that its lock file pins into a
temporary directory.
"""

import subprocess

import client_caches
import failover
import pytest
import task_queues
from processes import PATIENCE_S

import dkv

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("node_js")]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    directory = tmp_path_factory.mktemp("node_js")
    task_queues.install_node_js(directory)
    return directory


@pytest.mark.parametrize(
    "library",
    [
        "bull",
        "bullmq",
        "bullmq-delayed",
        "bullmq-drain",
        "bullmq-history",
        "bullmq-pages",
        "bullmq-result",
        "rate-limiter-flexible",
        "redlock-4",
        "redlock-5",
    ],
)
def test_a_library_works_through_all_nodes(project, cluster3, library):
    command = ["node", "libraries.js", library, *map(cluster3.plain_address, cluster3.nodes[:3])]
    done = subprocess.run(
        command, cwd=project, capture_output=True, text=True, timeout=5 * PATIENCE_S
    )
    assert (done.returncode, done.stdout) == (0, f"ok {library}\n"), done.stderr


@pytest.mark.parametrize("adapter", ["redis", "sharded", "streams"])
def test_socket_io_finds_the_servers_at_all_nodes(project, adapter, n_nodes):
    with dkv.Cluster(n_nodes, listen={"plain_mode": "standalone"}) as cluster:
        command = ["node", "socket-io.js", adapter, *map(cluster.plain_address, cluster.nodes)]
        done = subprocess.run(command, cwd=project, capture_output=True, timeout=PATIENCE_S)
    assert (done.returncode, done.stdout.decode()) == (0, f"ok {adapter}\n"), done.stderr.decode()


@pytest.mark.parametrize("fault", failover.FAULTS)
@pytest.mark.parametrize("kind", failover.KINDS)
@pytest.mark.parametrize("library", ["ioredis", "node-redis"])
def test_a_client_goes_on_without_its_node(n_nodes, project, tmp_path, library, kind, fault):
    command = ["node", "failover.js", library, kind]
    failover.check(tmp_path, n_nodes, fault, command, failover.KINDS[kind], cwd=project)


def test_the_cache_of_node_redis_follows_writes_while_a_node_dies(n_nodes, project):
    client_caches.check(n_nodes, ["node", "cache.js"], cwd=project)
