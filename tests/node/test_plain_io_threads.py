"""When a node uses I/O threads, and how many."""

import ssl
import subprocess

import io_crowd
import pytest

import dkv


@pytest.fixture(autouse=True)
def unforced(monkeypatch):
    monkeypatch.delenv("DKV_TEST_IO_THREADS", raising=False)


@pytest.mark.parametrize("threads", [0, 3])
def test_the_threads_start_only_when_clients_have_to_wait(threads):
    with dkv.Cluster(1, limits={"io_threads": threads}) as cluster:
        pid = cluster.pid("n1")
        with io_crowd.connected(cluster.plain_address("n1")) as links:
            assert io_crowd.io_threads_of(pid) == 0
            io_crowd.rush(pid, links)
            assert io_crowd.io_threads_of(pid) == threads


@pytest.mark.slow
def test_the_threads_decrypt_and_encrypt():
    with dkv.Cluster(1, tls=True, limits={"io_threads": 3}) as cluster:
        context = ssl.create_default_context(cafile=cluster.tls / "authority.pem")
        context.load_cert_chain(cluster.tls / "client.pem", cluster.tls / "client.key")
        pid, address = cluster.pid("n1"), cluster.plain_address("n1")

        def encrypt(link):
            return context.wrap_socket(link, server_hostname="127.0.0.1")

        with io_crowd.connected(address, encrypt) as links:
            for _ in range(3):
                io_crowd.rush(pid, links)
        assert io_crowd.io_threads_of(pid) == 3


CONFIG = """\
cluster: demo
cluster_id: 6f1c2e07d3b9a845
replication: 1
node: n1
nodes: {n1: {address: "127.0.0.1:7001", plain: "127.0.0.1:8001"}}
data: data
durability: memory
"""
AFFINITY = """
#include <stdlib.h>
#include <string.h>

int sched_getaffinity(int pid, size_t len, unsigned long *mask) {
    memset(mask, 0, len);
    *mask = (1ul << atoi(getenv("CORES"))) - 1;
    return 0;
}
"""
VERSION_1 = "5:cpuset:/other\n4:cpu,cpuacct:/dkv\n0::/"
PERIOD = {"cpu/dkv/cpu.cfs_period_us": "50000"}
# The cores of the affinity mask, the process's groups, their files, and the number of I/O threads.
MACHINES = {
    "three cores": (3, "0::/", {}, 0),
    "six cores": (6, "0::/", {"cpu.max": "max 100000"}, 4),
    "small container": (16, "0::/", {"cpu.max": "390000 100000"}, 0),
    "slice": (16, "0::/system.slice/dkv.service", {"system.slice/cpu.max": "500000 100000"}, 3),
    "version 1": (16, VERSION_1, PERIOD | {"cpu/dkv/cpu.cfs_quota_us": "200000"}, 2),
    "version 1 without a quota": (16, VERSION_1, PERIOD | {"cpu/dkv/cpu.cfs_quota_us": "-1"}, 8),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", MACHINES)
def test_the_default_follows_the_affinity_mask_and_the_quota(launch, machine, tmp_path, name):
    """A preloaded library imitates the mask, and ordinary files the groups."""
    cores, groups, files, threads = MACHINES[name]
    library = tmp_path / "affinity.so"
    command = ["cc", "-shared", "-fPIC", "-o", library, "-x", "c", "-"]
    subprocess.run(command, input=AFFINITY, text=True, check=True)
    (tmp_path / "groups").write_text(f"{groups}\n")
    (tmp_path / "dkv.yaml").write_text(CONFIG)
    machine.shell("mount -t tmpfs none /sys/fs/cgroup")
    for file, text in files.items():
        machine.shell(f"cd /sys/fs/cgroup; mkdir -p $(dirname {file}); echo '{text}' > {file}")
    script = (
        "mount --bind groups /proc/$$/cgroup && "
        f'CORES={cores} LD_PRELOAD="$LD_PRELOAD {library}" exec "$@"'
    )
    node = launch("--config", "dkv.yaml", enter=[*machine.enter, "sh", "-c", script, "sh"])
    node.await_log("listening")
    machine.python(f"""
        import io_crowd
        with io_crowd.connected("127.0.0.1:8001") as links:
            io_crowd.rush({node.pid}, links)
    """)
    assert io_crowd.io_threads_of(node.pid) == threads
