"""The commands of docs/containers.md work with real Docker and Compose."""

import shutil

import pytest
import redis
from lab.shell import Shell, examples
from processes import wait_for_success

import dkv
import support

# An application on Compose's network. It checks the keys of its earlier runs, and adds some.
APPLICATION = """
import sys, dkv

old, new = ({f"key {i}": b"%d" % i for i in range(int(n))} for n in sys.argv[1:])
with dkv.connect("n1:7001,n2:7001,n3:7001", tls="/certs", timeout=60) as client:
    assert client.get_many(list(old)) == list(old.values())
    client.put_many(new)
    certificate = client.verify()
    print(certificate.converged, sum(held > 0 for held in certificate.held.values()))
"""


@pytest.fixture
def shell(tmp_path):
    shell = Shell(tmp_path)
    yield shell
    print(shell("for id in $(docker ps -aq); do docker logs --tail 20 $id 2>&1; done"))
    shell("docker ps -aq | xargs -r docker rm -f; docker volume prune -f; docker network prune -f")


def test_one_line_starts_a_node_whose_volume_keeps_the_data(shell):
    (start,) = examples("containers.md", "One node")
    container = shell(start).strip()
    with dkv.connect("127.0.0.1:7001", lazy=True) as client:
        wait_for_success(lambda: client.put("greeting", "hello"))
    shell(f"docker stop {container}")
    assert shell(f"docker wait {container}") == "0\n"
    container = shell(start).strip()
    with dkv.connect("127.0.0.1:7001", lazy=True) as client:
        wait_for_success(lambda: client.get("greeting"))
    with redis.Redis("127.0.0.1", 8001) as client:
        assert client.get("greeting") == b"hello"
    assert shell(f"docker exec {container} dkv get greeting").strip() == "hello"


def test_a_compose_cluster_starts_restarts_and_grows(shell):
    def application(old, new):
        options = "--rm --network dkv_default --user root -v $PWD/certs:/certs"
        python = "--entrypoint /opt/dkv/bin/python dkv-node"
        return shell(f"docker run {options} {python} -c '{APPLICATION}' {old} {new}")

    start, restart, grow = examples("containers.md", "Compose")
    shutil.copy(support.ROOT / "node/compose.yaml", shell.directory)
    shell(start)
    assert application(0, 500) == "True 3\n"
    shell(restart)
    assert application(500, 1000) == "True 3\n"
    shell(grow)
    assert application(1000, 1500) == "True 5\n"
    # The variables still name three nodes, and one of these loses its disk.
    shell("docker compose rm --stop --force n1; docker volume rm dkv_n1")
    shell(restart)
    assert "0 records (new)" in shell("docker compose logs n1")
    assert application(1500, 2000) == "True 5\n"
