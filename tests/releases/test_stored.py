"""The data of released versions opens, whole; that of later versions is refused and not changed."""

import ctypes
import hashlib
import itertools
import json
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from isolation import wait_until_met
from processes import PATIENCE_S, Running, free_ports, wait_until

import dkv
from dkv import node_program, tls
from dkv.errors import PreconditionError, UnavailableError

HERE = Path(__file__).parent
NODES = ("n1", "n2", "n3")
STRIDE = 135168  # from one slot of META to the other

# The first release needs a migration. The latest one has the most kinds of data.
QUICK = ("stored-b36a165.tar.xz", "stored-06c6edd.tar.xz")


def checks():
    for path in sorted(HERE.glob("stored-*.tar.xz")):
        if path.name in QUICK:
            marks = [] if path.name == QUICK[-1] else [pytest.mark.slow]
            yield pytest.param([path, "--only", "quick"], id=f"{path.name}-quick", marks=marks)
        options = ["--only", "others"] if path.name in QUICK else []
        yield pytest.param([path, *options], id=path.name, marks=pytest.mark.long)


@pytest.mark.parametrize("arguments", list(checks()))
def test_stored_data_opens(arguments):
    command = [sys.executable, HERE / "stored.py", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=10 * PATIENCE_S)
    assert done.returncode == 0 and done.stdout.endswith("failures: 0\n"), done.stdout + done.stderr


# ---- helpers ----


def contents(directory):
    files = (path for path in directory.rglob("*") if path.is_file())
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in files}


def run(config, *arguments, **options):
    command = [node_program.path(), "--config", config, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, **options)


def refusal(config, status=3):
    """Why --check and a start refuse. Both must agree, and change nothing."""
    before = contents(config.parent)
    checked, started = run(config, "--check"), run(config)
    assert (checked.returncode, started.returncode, checked.stdout) == (status, status, "")
    reason = checked.stderr.removeprefix("dkv-node: ")
    assert reason.count("\n") == 1 and started.stderr.endswith(reason)
    assert contents(config.parent) == before
    return reason


@pytest.fixture
def launch(tmp_path_factory):
    """Starts dkv-node and waits until it listens; kills it at the end."""
    logs, started = tmp_path_factory.mktemp("logs"), []

    def launch(config):
        started.append(Running(logs / f"{len(started)}.log", "--config", config))
        started[-1].await_log("listening")
        return started[-1]

    yield launch
    for running in started:
        running.close()


def edit(file, old, new):
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def checksum(data, seed):
    function = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
    function.restype = ctypes.c_uint64
    digest = function(bytes(data), ctypes.c_size_t(len(data)), ctypes.c_uint64(seed))
    return struct.pack("<Q", digest)


# ---- the first release ----


class FirstRelease:
    """Its cluster, with other ports."""

    def __init__(self, top, ports):
        self.directory = top / "cluster"
        self.addresses = {n: f"127.0.0.1:{port}" for n, port in zip(NODES, ports, strict=True)}
        with tarfile.open(HERE / "stored-b36a165.tar.xz") as tar:
            self.files = {one.name: tar.extractfile(one).read() for one in tar}
        self.expected = json.loads(self.files["expected.json"])
        for name in ("cluster.json", *(f"{node}.yaml" for node in NODES)):
            self.files[f"cluster/{name}"] = re.sub(
                rb"2700([123])",
                lambda old: b"%d" % ports[int(old[1]) - 1],
                self.files[f"cluster/{name}"],
            )
        self.unpack("cluster/")

    def unpack(self, prefix):
        for name, content in self.files.items():
            if name.startswith(prefix):
                (self.directory.parent / name).parent.mkdir(parents=True, exist_ok=True)
                (self.directory.parent / name).write_bytes(content)

    def config(self, node):
        return self.directory / f"{node}.yaml"

    def assert_whole(self, client, read):
        keys = self.expected["keys"]
        values = client.get_many([bytes.fromhex(name) for name in keys], read=read)
        found = [
            None if one is None else f"{len(one)} {hashlib.sha256(one).hexdigest()[:16]}"
            for one in values
        ]
        assert found == [one and one["value"] for one in keys.values()]


@pytest.fixture
def first(tmp_path):
    with free_ports(3) as ports:
        yield FirstRelease(tmp_path, ports)


def test_a_start_migrates_once_and_check_only_says_so(first, launch):
    before = contents(first.directory)
    done = run(first.config("n1"), "--check")
    assert (done.returncode, done.stderr) == (0, "") and "converted by the next" in done.stdout
    assert contents(first.directory) == before
    for is_first_start in (True, False):
        running = launch(first.config("n1"))
        assert running.stop(signal.SIGTERM) == 0 and "(clean start)" in running.log
        assert ("the data directory is converted" in running.log) == is_first_start
    data = first.directory / "n1"
    assert {path.read_bytes()[8] for path in data.glob("*.seg")} == {2}
    assert not (data / "index").exists()


@pytest.mark.slow
def test_a_kill_at_every_step_of_the_migration_loses_nothing(first, launch, tmp_path):
    if not shutil.which("cc"):
        pytest.skip("needs a C compiler")
    library = tmp_path / "kill_at.so"
    subprocess.run(
        ["cc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", library, HERE / "kill_at.c"], check=True
    )
    killing = os.environ | {
        "LD_PRELOAD": f"{os.environ.get('LD_PRELOAD', '')} {library}",
        "ASAN_OPTIONS": "verify_asan_link_order=0",
    }
    for step in itertools.count(1):
        shutil.rmtree(first.directory / "n1")
        first.unpack("cluster/n1/")
        done = run(first.config("n1"), env=killing | {"KILL_AT": str(step)})
        assert done.returncode == -signal.SIGKILL
        running = launch(first.config("n1"))
        with dkv.connect(first.addresses["n1"], timeout=PATIENCE_S) as client:
            first.assert_whole(client, "one")
        assert running.stop(signal.SIGKILL) and "damaged" not in running.log
        if "is converted" in done.stderr:
            break
    assert step > 16  # two for each of four segments, and META


@pytest.mark.slow
@pytest.mark.parametrize("cluster_id", [None, "6f1c2e07d3b9a845"])
def test_empty_and_damaged_nodes_get_the_same_id_and_all_keys(first, launch, cluster_id):
    shutil.rmtree(first.directory / "n3")
    segment = first.directory / "n2" / "00000001.seg"
    damaged = bytearray(segment.read_bytes())
    damaged[5000:6000] = bytes(1000)
    segment.write_bytes(damaged)
    for node in NODES if cluster_id else ():
        edit(first.config(node), "nodes:", f"cluster_id: {cluster_id}\nnodes:")
    running = {node: launch(first.config(node)) for node in NODES}
    running["n2"].await_log("damaged places")
    with dkv.connect(list(first.addresses.values()), timeout=PATIENCE_S) as client:
        wait_until_met(client)
        for node in NODES:
            assert client.status()[node].cluster_id == (cluster_id or "0" * 16)
        wait_until(lambda: client.verify(timeout=PATIENCE_S).converged, "the replicas are equal")
        first.assert_whole(client, "all")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('node: "n1"', 'node: "n2"', "data of node n1 of cluster local, not of n2"),
        ('cluster: "local"', 'cluster: "other"', "not of n1 of other"),
        ("replication: 3", "replication: 2", "another cluster map"),
    ],
)
def test_old_data_is_not_migrated_for_another_configuration(first, old, new, words):
    edit(first.config("n1"), old, new)
    assert words in refusal(first.config("n1"))


@pytest.mark.slow
def test_a_cluster_id_cannot_be_added_after_the_migration(first, launch):
    assert launch(first.config("n1")).stop(signal.SIGTERM) == 0
    edit(first.config("n1"), "nodes:", "cluster_id: 6f1c2e07d3b9a845\nnodes:")
    assert "remove cluster_id" in refusal(first.config("n1"))


def test_a_cluster_opens_a_directory_in_which_one_node_has_migrated(first, launch):
    assert launch(first.config("n1")).stop(signal.SIGTERM) == 0
    for _ in range(2):
        with (
            dkv.Cluster(directory=first.directory) as cluster,
            cluster.client(timeout=PATIENCE_S) as client,
        ):
            first.assert_whole(client, "all")


@pytest.mark.slow
@pytest.mark.parametrize("has_lock", [True, False])
def test_a_cluster_changes_nothing_in_a_directory_that_it_cannot_open(first, has_lock):
    if not has_lock:
        (first.directory / "cluster.lock").unlink()
    later_segment(first.directory / "n3")
    before = contents(first.directory)
    with pytest.raises(UnavailableError, match=r"cluster/n3/00000001\.seg: has format version 9"):
        dkv.Cluster(directory=first.directory, tls=True)
    with pytest.raises(UnavailableError, match="not of n1 of other"):
        dkv.Cluster(directory=first.directory, name="other")
    with pytest.raises(PreconditionError, match="other nodes"):
        dkv.Cluster(5, directory=first.directory)
    assert contents(first.directory) == before


# ---- later versions ----


def edit_meta(data, at, value, seed=2):
    meta = bytearray((data / "meta").read_bytes())
    for slot in (memoryview(meta)[:STRIDE], memoryview(meta)[STRIDE:]):
        slot[at] = value
        rest = checksum(slot[256 : 1280 + struct.unpack_from("<I", slot, 12)[0]], seed)
        slot[248:256] = checksum(slot[:248], *struct.unpack("<Q", rest))
    (data / "meta").write_bytes(meta)


def later_segment(data):
    segment = bytearray((data / "00000001.seg").read_bytes())
    segment[8] = 9
    segment[248:256] = checksum(segment[:248], 1)
    (data / "00000001.seg").write_bytes(segment)


def later_record(data, at, value, more=b""):
    """Sets a byte of the last record, and makes its value longer. A catalog lists the record."""
    assert (data / "00000001.cat").stat().st_size
    segment = bytearray((data / "00000001.seg").read_bytes())
    start = segment.rindex(b"dkvr") - 36
    record = segment[start:] + more
    record[at] = value
    struct.pack_into("<I", record, 24, len(record) - 40 - len(b"the key!"))
    (store_id,) = struct.unpack_from("<Q", segment, 16)
    record[:8] = checksum(record[8:], store_id ^ (1 << 32 | start))
    (data / "00000001.seg").write_bytes(segment[:start] + record)


def without_catalog(change):
    return lambda data: (change(data), (data / "00000001.cat").unlink())


LATER = {
    "meta: has format version 99 ": lambda data: edit_meta(data, 8, 99),
    "meta: has format version 100 ": lambda data: edit_meta(data, 8, 100, seed=3),
    "meta: has a field with a value ": lambda data: edit_meta(data, 226, 7),
    "meta: has the cluster map and the state": lambda data: edit_meta(data, 1280, 9),
    "meta: has the cluster map and the state of": lambda data: edit_meta(data, 1320, 99),
    "00000001.seg: has format version 9 ": later_segment,
    "00000001.seg: has a record of kind 99 ": lambda data: later_record(data, 34, 99),
    "00000001.seg: has a record with the flags 128 ": lambda data: later_record(data, 35, 128),
    "00000001.seg: has a record with the flags 64 ": without_catalog(
        lambda data: later_record(data, 35, 64)
    ),
    "00000001.seg: has a record with a value of 4194312 bytes": without_catalog(
        lambda data: later_record(data, 35, 0, bytes(4 << 20))
    ),
}


@pytest.fixture
def config(tmp_path, launch):
    """The file of a node that has stored one key and has stopped."""
    with free_ports(1) as (port,):
        config = tmp_path / "n1.yaml"
        config.write_text(
            "cluster: demo\ncluster_id: 6f1c2e07d3b9a845\nreplication: 1\nnode: n1\ndata: n1\n"
            f'nodes:\n  n1: {{address: "127.0.0.1:{port}"}}\n'
        )
        running = launch(config)
        with dkv.connect(f"127.0.0.1:{port}", timeout=PATIENCE_S) as client:
            client.put("the key!", "a value!")
        assert running.stop(signal.SIGTERM) == 0
        yield config


@pytest.mark.parametrize("words", LATER)
def test_what_a_later_version_has_written_is_refused_and_not_changed(config, words):
    LATER[words](config.parent / "n1")
    reason = refusal(config)
    assert reason.startswith(f"{config.parent}/n1/{words}")
    assert reason.endswith(": start the version that wrote it, or a later one\n")


def test_a_node_that_joins_is_checked_too_and_refuses_without_asking_the_cluster(config):
    with free_ports(1) as (port,):
        config.write_text(f"join: 127.0.0.1:{port}\nnode: n1\ndata: n1\n")
        done = run(config, "--check")
        assert done.returncode == 0 and "node n1 joins" in done.stdout
        edit_meta(config.parent / "n1", 8, 99)
        assert "meta: has format version 99" in refusal(config)


def test_a_running_node_stops_at_an_unknown_record(config, launch):
    running = launch(config)
    later_record(config.parent / "n1", 35, 128)
    segment = (config.parent / "n1/00000001.seg").read_bytes()
    address = config.read_text().split('"')[1]
    with dkv.connect(address, timeout=PATIENCE_S) as client, pytest.raises(dkv.Error) as caught:
        client.get("the key!")
    assert not isinstance(caught.value, KeyError)
    assert running.process.wait(PATIENCE_S) == 3
    assert "00000001.seg: has a record with the flags 128" in running.log
    assert (config.parent / "n1/00000001.seg").read_bytes() == segment


def test_check_agrees_with_a_start_on_certificates_users_and_addresses(config):
    text = config.read_text()
    config.write_text(f"{text}users: {{reports: {{read: ['']}}}}\n")
    assert "needs `tls`" in refusal(config, 2)
    config.write_text(f"{text}listen: 0.0.0.0\n")
    assert "--insecure" in refusal(config, 2)
    tls.issue(config.parent / "tls", {"n1": [], "n2": []})
    config.write_text(f"{text}tls: tls\n")
    assert run(config, "--check").returncode == 0
    shutil.copy(config.parent / "tls/n2.pem", config.parent / "tls/n1.pem")
    assert "n1." in refusal(config, 2)
