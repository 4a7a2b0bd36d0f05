"""A second process with the id of a member serves nobody, and leaves the real member alone."""

import http.client
import shutil

import pytest
import redis
from processes import PATIENCE_S, wait_for_status, wait_for_success, wait_until

import dkv

KEYS = [f"counter {i}" for i in range(12)]  # some for each coordinator
STORE_IS_WRONG = 3  # the exit status


@pytest.fixture
def cluster():
    with dkv.Cluster(3) as started:
        yield started


def port_of(address):
    return redis.Redis.from_url(f"redis://{address}", retry=None)


def count_once_everywhere(cluster):
    """Increments each counter through each node, and fails if one INCR is lost or repeated."""
    with port_of(cluster.plain_address("n1")) as port:
        before = [int(value or 0) for value in port.mget(KEYS)]
    for added, node in enumerate(cluster.nodes, 1):
        with port_of(cluster.plain_address(node)) as port:
            assert [port.incr(key) for key in KEYS] == [number + added for number in before]


def configure_twin(cluster, directory, ports, kind, node="n3"):
    """Writes a configuration like that of `node`, with its own directory and `listen`."""
    data = directory / "twin-data"
    if kind == "copy":
        cluster.stop(node)
        shutil.copytree(cluster.directory / node, data)
        cluster.start(node)
    lines = [f"node: {node}", f"data: {data}"]
    lines += [f"listen: {{grpc: '127.0.0.1:{ports[0]}', plain: '127.0.0.1:{ports[1]}'}}"]
    if kind == "join":
        lines += [f"join: {cluster.address('n1')}"]
    else:
        own = cluster.configuration(node).read_text().splitlines()
        lines += [line for line in own if not line.startswith(("node:", "data:", "listen:"))]
    (directory / "twin.yaml").write_text("\n".join([*lines, ""]))
    return directory / "twin.yaml"


def readiness(port):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", "/ready")
        answer = connection.getresponse()
        return answer.status, answer.read().decode().strip()
    finally:
        connection.close()


def assert_undisturbed(cluster):
    assert "remembers later writes" not in cluster.logs("n3")
    assert not any("different store" in cluster.logs(node) for node in cluster.nodes)


@pytest.mark.parametrize("kind", ["copy", "join", "nodes"])
def test_a_twin_stops_and_says_why(cluster, launch, tmp_path, ports, kind):
    count_once_everywhere(cluster)
    file = configure_twin(cluster, tmp_path, ports, kind)
    count_once_everywhere(cluster)
    earlier = {node: len(cluster.logs(node)) for node in cluster.nodes}
    for _ in range(2):  # a supervisor starts it again
        twin = launch("--config", file)
        assert twin.process.wait(PATIENCE_S) == STORE_IS_WRONG
        assert "another process is node n3" in twin.log and cluster.address("n3") in twin.log
        count_once_everywhere(cluster)
    logs = "".join(cluster.logs(node)[start:] for node, start in earlier.items())
    assert f"stop the process that does not listen on {cluster.address('n3')}" in logs
    assert_undisturbed(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["kill", "pause"])
@pytest.mark.parametrize("kind", ["copy", "join", "nodes"])
def test_a_twin_waits_while_the_member_is_down(cluster, launch, tmp_path, ports, kind, trouble):
    count_once_everywhere(cluster)
    file = configure_twin(cluster, tmp_path, ports, kind)
    getattr(cluster, trouble)("n3")
    twin = launch("--config", file)
    twin.await_log("node n1 refuses this node", "node n2 refuses this node")
    assert readiness(ports[1]) == (503, "waiting for other nodes to connect")
    with port_of(f"127.0.0.1:{ports[1]}") as port:
        for command in (("GET", KEYS[0]), ("INCR", KEYS[0]), ("SET", KEYS[0], 0)):
            with pytest.raises(redis.ResponseError, match="cannot reach this node at its address"):
                port.execute_command(*command)
    (cluster.start if trouble == "kill" else cluster.resume)("n3")
    assert twin.process.wait(PATIENCE_S) == STORE_IS_WRONG
    count_once_everywhere(cluster)
    assert_undisturbed(cluster)


@pytest.mark.slow
def test_a_removed_node_does_not_return_beside_its_successor(cluster, launch, tmp_path, ports):
    file = configure_twin(cluster, tmp_path, ports, "join", node="n4")
    old = launch("--config", file)
    with cluster.client(timeout=30) as client:
        client.plan(add=dkv.Member("n4", address=f"127.0.0.1:{ports[0]}", plain="")).apply()
        client.plan(remove="n4").apply()
        assert old.process.wait(PATIENCE_S) == 0
        options = ["--node=n4", f"--data={tmp_path / 'new'}", f"--join={cluster.address('n1')}"]
        launch(*options)
        client.plan(add=dkv.Member("n4", address=f"127.0.0.1:{ports[2]}", plain="")).apply()
    old = launch("--config", file)
    assert old.process.wait(PATIENCE_S) == STORE_IS_WRONG
    assert "another process is node n4" in old.log
    count_once_everywhere(cluster)


@pytest.mark.slow
def test_a_node_that_has_moved_is_accepted_when_the_map_has_its_address(
    cluster, launch, tmp_path, ports
):
    count_once_everywhere(cluster)
    file = configure_twin(cluster, tmp_path, ports, "copy")
    cluster.kill("n3")
    launch("--config", file).await_log("run `dkv plan address` if this node has moved")
    with dkv.connect(cluster.address("n1"), timeout=30) as client:
        client.plan(addresses={"n3": f"127.0.0.1:{ports[0]}"}).apply()
        wait_until(lambda: readiness(ports[1])[0] == 200, "n3 is ready")
        wait_for_success(lambda: client.put_many(dict.fromkeys(KEYS, "moved")))
        wait_for_status(client, "n3", lambda status: status.in_sync)
