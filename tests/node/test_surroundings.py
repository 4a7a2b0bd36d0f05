"""What containers and services put around a node: their file systems and memory limits."""

import pytest

CONFIG = """\
cluster: demo
cluster_id: 6f1c2e07d3b9a845
replication: 1
node: n1
nodes: {n1: {address: "127.0.0.1:7001", plain: "127.0.0.1:8001"}}
"""


@pytest.mark.slow
def test_on_overlayfs_only_cold_reads_go_to_other_threads(launch, machine, tmp_path):
    """The node starts more threads as soon as several reads wait for the disk."""
    if machine.shell("stat -f -c %T .").strip() in ("tmpfs", "overlayfs"):
        pytest.skip("the temporary directory is not directly on a disk")
    machine.shell("mkdir low up work top")
    options = "lowerdir=low,upperdir=up,workdir=work,userxattr"
    if machine.run("mount", "-t", "overlay", "none", "-o", options, "top").returncode:
        pytest.skip("overlayfs cannot be mounted here")
    (tmp_path / "dkv.yaml").write_text(f"{CONFIG}data: top/data\n")
    node = launch("--config", "dkv.yaml", enter=machine.enter)
    node.await_log("listening")
    machine.python(f"""
        import os, pathlib, random
        values = {{f"key {{i}}": os.urandom(20_000) for i in range(500)}}  # too large for its cache
        keys = random.Random(1).sample(list(values), len(values))

        def threads_started_by_gets():
            before = set(os.listdir("/proc/{node.pid}/task"))
            assert client.get_many(keys) == [values[key] for key in keys]
            return len(set(os.listdir("/proc/{node.pid}/task")) - before)

        with dkv.connect("127.0.0.1:7001") as client:
            client.put_many(values)
            assert threads_started_by_gets() == 0
            for path in pathlib.Path("up/data").glob("*.seg"):
                with path.open() as file:
                    os.fsync(file.fileno())
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            assert threads_started_by_gets() > 0
    """)


SERVICE = "0::/system.slice/dkv-node.service"
LIMITS = {
    "container": ("0::/", "memory.max"),
    "service": (SERVICE, "system.slice/dkv-node.service/memory.max"),
    "slice": (SERVICE, "system.slice/memory.max"),
    "version 1": ("5:cpu:/other\n4:memory:/dkv\n0::/", "memory/dkv/memory.limit_in_bytes"),
    "another service": (SERVICE, "system.slice/other.service/memory.max"),
}


@pytest.mark.slow
@pytest.mark.parametrize("place", LIMITS)
def test_the_index_keeps_to_the_memory_limit_of_its_group(launch, machine, tmp_path, place):
    """The groups are imitated by ordinary files. The limit leaves room for some thousand keys."""
    groups, file = LIMITS[place]
    (tmp_path / "groups").write_text(f"{groups}\n")
    (tmp_path / "dkv.yaml").write_text(f"{CONFIG}data: data\ndurability: memory\n")
    machine.shell(f"""
        mount -t tmpfs none /sys/fs/cgroup; cd /sys/fs/cgroup
        mkdir -p system.slice/dkv-node.service system.slice/other.service memory/dkv
        echo max > system.slice/dkv-node.service/memory.max; echo 2097152 > {file}
    """)
    in_group = ["sh", "-c", 'mount --bind groups /proc/$$/cgroup && exec "$@"', "sh"]
    launch("--config", "dkv.yaml", enter=[*machine.enter, *in_group]).await_log("listening")
    output = machine.python("""
        with dkv.connect("127.0.0.1:7001") as client:
            try:
                client.put_many({f"key {i}": b"" for i in range(40_000)})
            except dkv.Error as error:
                print(type(error).__name__)
    """)
    assert output == ("" if place == "another service" else "OutOfMemoryError\n")


@pytest.mark.slow
def test_subscribers_and_tracking_get_less_memory_in_a_small_container(launch, machine, tmp_path):
    (tmp_path / "dkv.yaml").write_text(f"{CONFIG}data: data\ndurability: memory\n")
    machine.shell(f"mount -t tmpfs none /sys/fs/cgroup; echo {2**28} > /sys/fs/cgroup/memory.max")
    launch("--config", "dkv.yaml", enter=machine.enter).await_log("listening")
    machine.python("""
        import redis
        with redis.Redis("127.0.0.1", 8001, protocol=2, socket_timeout=60) as r, r.pubsub() as slow:
            slow.subscribe("news")
            slow.get_message(timeout=60)
            assert 16 <= sum(r.publish("news", bytes(10**6)) for _ in range(40)) < 40
            r.client_tracking_on()
            for i in range(2000):
                r.get(f"{i:016000}")
            assert r.info()["tracking_total_keys"] == (24 << 20) // (16000 + 256)
    """)


@pytest.mark.slow
def test_client_ports_of_a_local_cluster_follow_its_port_if_they_are_free(machine):
    machine.python("""
        import socket
        with socket.create_server(("127.0.0.1", 8002)), dkv.Cluster(3, port=7001) as cluster:
            ports = [int(cluster.plain_address(id).split(":")[1]) for id in cluster.nodes]
        assert ports[0] == 8001 and ports[1] != 8002 and ports[2] == 8003, ports
        with dkv.Cluster(1, port=65000) as cluster:
            assert cluster.plain_address("n1")
    """)
