"""A client that was created before a fork works in the child, with connections of its own."""

import os
import re
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from processes import free_ports, run_python, wait_until

import dkv

BEGIN = """
import multiprocessing, os, sys, threading
from concurrent.futures import ProcessPoolExecutor
import dkv
client = dkv.connect(sys.argv[1])
client.put("before", b"1")
"""


def run(code: str, cluster: dkv.Cluster) -> str:
    done = run_python(BEGIN + code, cluster.address("n1"))
    assert (done.returncode, done.stderr) == (0, "")
    output: str = done.stdout
    return output


def test_a_client_needs_no_thread_and_no_grpc(cluster3: dkv.Cluster) -> None:
    """Also with the address of the port for gRPC, and for questions about the cluster."""
    code = """
assert client.verify().converged and client.status()
print(len(os.listdir("/proc/self/task")))
assert list(client.keys())
print("libgrpc" in open("/proc/self/maps").read())
"""
    assert run(code, cluster3) == "1\nFalse\n"


def test_children_use_the_client_of_their_parent(cluster3: dkv.Cluster) -> None:
    """While threads of the parent use it, too."""
    code = """
import warnings
warnings.filterwarnings("ignore", ".*is multi-threaded", DeprecationWarning)  # from Python 3.12 on
stop = threading.Event()
def work():
    while not stop.is_set(): client.put("busy", client.get("before"))
workers = [threading.Thread(target=work) for _ in range(4)]
for worker in workers: worker.start()
pids = []
for i in range(20):
    pid = os.fork()
    if pid == 0:
        client.put(f"child {i}", str(os.getpid()))
        assert client.get("before") == b"1" and client.verify()
        grandchild = os.fork()
        if grandchild == 0:
            client.put(f"grandchild {i}", b"")
            os._exit(0)
        assert os.waitpid(grandchild, 0)[1] == 0
        client.close()
        os._exit(0)
    pids.append(pid)
for pid in pids: assert os.waitpid(pid, 0)[1] == 0
stop.set()
for worker in workers: worker.join()
for i, pid in enumerate(pids): assert client.get(f"child {i}") == str(pid).encode()
print(len(list(client.keys("grandchild"))))
"""
    assert run(code, cluster3) == "20\n"


@pytest.mark.slow
def test_writes_of_parent_and_child_have_different_versions(cluster3: dkv.Cluster) -> None:
    """Both processes begin with the same memory."""
    code = """
for _ in range(100): client.put("warm", b"")  # now the client chooses the versions itself
ours, theirs = os.pipe()
pid = os.fork()
versions = [client.put("contended", str(os.getpid())).version for _ in range(200)]
if pid == 0:
    os.write(theirs, repr([tuple(version) for version in versions]).encode())
    os._exit(0)
assert os.waitpid(pid, 0)[1] == 0
others = eval(os.read(ours, 1 << 20))
assert len(others) == 200 and not {tuple(version) for version in versions} & set(others)
print(client.verify().converged)
"""
    assert run(code, cluster3) == "True\n"


def test_a_child_without_free_descriptors_gets_the_right_error(cluster3: dkv.Cluster) -> None:
    code = """
import resource
pid = os.fork()
if pid == 0:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try: client.get("before")
    except dkv.Error as error: print(error, flush=True)
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    grandchild = os.fork()
    if grandchild: os._exit(os.waitpid(grandchild, 0)[1] != 0)
    print(client.get("before"), flush=True)
    os._exit(0)
assert os.waitpid(pid, 0)[1] == 0
"""
    told = "this process has no memory or no file descriptor left"
    assert run(code, cluster3) == f"{told}\nb'1'\n"


@pytest.mark.slow
def test_multiprocessing_and_process_pools(cluster3: dkv.Cluster) -> None:
    code = """
def put(i):
    return client.put(f"pool {i}", b"x").version > client.get_versioned("before").version
context = multiprocessing.get_context("fork")
with context.Pool(3) as pool: assert all(pool.map(put, range(50)))
with ProcessPoolExecutor(3, mp_context=context) as pool: assert all(pool.map(put, range(50, 100)))
process = context.Process(target=put, args=(100,))
process.start(); process.join()
print(process.exitcode, len(list(client.keys("pool"))))
"""
    assert run(code, cluster3) == "0 101\n"


@pytest.mark.slow
def test_encrypted_connections_survive_a_fork(tmp_path: Path) -> None:
    code = """
print(len(os.listdir("/proc/self/task")))
def read(key): return client.get(key)
with ProcessPoolExecutor(2, multiprocessing.get_context("fork")) as pool:
    assert set(pool.map(read, ["before"] * 100)) == {b"1"}
print(client.get("before"))
"""
    with dkv.Cluster(1, directory=tmp_path, tls=True) as cluster:
        assert cluster.tls
        with_tls = f"os.environ['DKV_TLS'] = {str(cluster.tls)!r}\n"
        done = run_python("import os\n" + with_tls + BEGIN + code, cluster.address("n1"))
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == "1\nb'1'\n"


@pytest.mark.slow
def test_subprocesses_do_not_disturb_the_client(cluster3: dkv.Cluster) -> None:
    code = """
import subprocess
for i in range(10):
    subprocess.run(["true"], check=True, preexec_fn=lambda: None)  # this makes Python use fork()
    client.put("after", str(i))
print(client.get("after"))
"""
    assert run(code, cluster3) == "b'9'\n"


@pytest.mark.slow
def test_a_node_ends_although_a_child_lives(tmp_path: Path) -> None:
    """The child has copies of the node's sockets, and of the lock on its data."""
    code = """
import os, socket, sys
import dkv
member = dkv.Member("n1", address=f"127.0.0.1:{sys.argv[2]}", plain=f"127.0.0.1:{sys.argv[3]}")
ring = dkv.Ring([member], replication=1)
node = dkv.Node("n1", ring, data=sys.argv[1])
reader = socket.create_connection(("127.0.0.1", int(sys.argv[3])), timeout=20)
reader.sendall(b"PING\\r\\n")
assert reader.recv(100) == b"+PONG\\r\\n"
waits, ends = os.pipe()
if os.fork() == 0:
    os.close(ends)
    os.read(waits, 1)
    os._exit(0)
node.stop()
assert reader.recv(100) == b""
with dkv.Node("n1", ring, data=sys.argv[1]) as node, dkv.connect(node.address) as client:
    client.put("key", b"value")
print("served again")
"""
    with free_ports(2) as ports:
        done = run_python(code, str(tmp_path / "n1"), *map(str, ports))
    assert done.stdout == "served again\n", done.stderr


APPLICATION = """
import os
import dkv

client = dkv.connect(os.environ["SEED"])
client.put("visits", b"0")


def application(environ, start_response):
    client.put(f"visit {os.getpid()}", environ["PATH_INFO"])
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [client.get("visits") + b" from " + str(os.getpid()).encode()]
"""


@pytest.mark.slow
def test_gunicorn_preloads_a_client(cluster3: dkv.Cluster, tmp_path: Path) -> None:
    """The workers are forked from the process that has connected."""
    (tmp_path / "service.py").write_text(APPLICATION)
    log = tmp_path / "log"
    command = [sys.executable, "-m", "gunicorn", "--preload", "--workers", "3"]
    with log.open("wb") as output:
        server = subprocess.Popen(
            [*command, "--bind", "127.0.0.1:0", "service:application"],
            cwd=tmp_path,
            env=os.environ | {"SEED": cluster3.address("n1")},
            stderr=output,
        )

    def address() -> str:
        assert server.poll() is None, log.read_text()
        found = re.search(r"Listening at: (\S+)", log.read_text())
        return found[1] if found else ""

    def visit() -> bytes:
        with urllib.request.urlopen(f"{url}/page", timeout=60) as answer:
            body: bytes = answer.read()
            return body

    try:
        url = wait_until(address, log.read_text)
        answers = {visit() for _ in range(50)}
        assert all(answer.startswith(b"0 from ") for answer in answers)
        assert str(server.pid).encode() not in {answer.split()[-1] for answer in answers}
    finally:
        server.send_signal(signal.SIGTERM)
        assert server.wait(60) == 0, log.read_text()
