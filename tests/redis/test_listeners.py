"""Spring Session's indexed repository and Redisson's listeners, which need keyspace notifications.

Each test also runs with a real Redis, which shows that it expects the right events.
"""

import contextlib
import shutil
import subprocess
from pathlib import Path

import pytest
import real_redis
import redis
from processes import PATIENCE_S, wait_until

import dkv

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("java_listeners")]


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    directory = tmp_path_factory.mktemp("java")
    shutil.copytree(Path(__file__).parent / "java_listeners", directory, dirs_exist_ok=True)
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"
    subprocess.run(["mvn", "-q", "-B", goal, "-DoutputDirectory=lib"], cwd=directory, check=True)
    return directory


@pytest.fixture(params=["dkv", pytest.param("redis", marks=real_redis.needed)])
def server(request, tmp_path, n_nodes):
    """A port, and a function that kills another node."""
    if request.param == "redis":
        with real_redis.running(tmp_path) as port:
            yield port, lambda: None
    else:
        with dkv.Cluster(n_nodes, directory=tmp_path / "cluster") as cluster:
            yield int(cluster.plain_address("n2").rpartition(":")[2]), lambda: cluster.kill("n1")


@contextlib.contextmanager
def running(java, source, port):
    """Yields a function that gives the program a name, and awaits exactly these further lines."""
    printed, log, expected = java / "printed", java / "log", []
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", "lib/*", source, "127.0.0.1", str(port)]

    def lines():
        return sorted(printed.read_text().splitlines())

    def visit(name, more):
        expected.extend(more)
        print(name, file=program.stdin, flush=True)
        wait_until(
            lambda: len(lines()) >= len(expected) or program.poll() is not None,
            lambda: f"all events come: {lines()}\n{log.read_text()}",
            3 * PATIENCE_S,
        )
        assert lines() == sorted(expected), log.read_text()

    with (
        printed.open("w") as out,
        log.open("w") as err,
        subprocess.Popen(
            command, cwd=java, stdin=subprocess.PIPE, stdout=out, stderr=err, text=True
        ) as program,
    ):
        try:
            yield visit
            assert " ERROR " not in log.read_text()
        finally:
            program.kill()


def test_spring_session_learns_of_deleted_and_expired_sessions(java, server):
    """Spring turns the events on by itself, and removes the sessions from its index at them."""
    port, kill_other = server
    index = "org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME"
    events = {"phone": ("Created", "Deleted"), "laptop": ("Created", "Expired")}
    with running(java, "Sessions.java", port) as visit, redis.Redis(port=port) as client:
        for user in "ada", "bo", "cy":
            if user == "bo":
                kill_other()
            lines = [f"Session{e}Event {user}:{name}" for name in events for e in events[name]]
            visit(user, ["found 2", *lines])
            assert not client.exists(f"spring:session:index:{index}:{user}")
        assert set(*client.config_get("notify-keyspace-events").values()) == set("Egx")


def test_redisson_calls_its_listeners(java, server):
    port, kill_other = server
    events = {
        "bucket": "set deleted set expired",
        "map": "added added removed expired",
        "list": "added removed",
        **dict.fromkeys(("counter", "set", "scores", "stream", "entry"), "added"),
    }
    with redis.Redis(port=port) as client:
        client.config_set("notify-keyspace-events", "KEA")
    with running(java, "Listeners.java", port) as visit:
        for user in "ada", "bo", "cy":
            if user == "bo":
                kill_other()
            visit(user, [f"{e} {user}:{name}" for name in events for e in events[name].split()])


def test_redisson_announces_all_expired_entries_and_restores_dumps(java, server):
    """Its script stops announcing entries as soon as PUBLISH returns 0."""
    port, kill_other = server
    with running(java, "Expiry.java", port) as visit:
        for user in "ada", "bo":
            if user == "bo":
                kill_other()
            expired = [f"expired {user}:{i}" for i in range(50)]
            visit(user, [*expired, f"restored {user}", "replaced 36 true"])
