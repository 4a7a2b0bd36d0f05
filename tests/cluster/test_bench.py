"""`dkv bench` puts load on real nodes and reports correct results."""

import json
import os
import re
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
from processes import wait_until

import dkv
from dkv import bench

SECONDS = 2  # of a measurement that must contain operations, even if the machine stalls


def run(*arguments, timeout=60):
    return subprocess.run(
        [sys.executable, "-m", "dkv", "bench", *arguments], capture_output=True, timeout=timeout
    )


def seeds(cluster):
    return ",".join(cluster.addresses.values())


def measure_briefly(cluster, *arguments):
    """The JSON report. Measures again if the machine has stalled for the whole time."""

    def report():
        options = ("--connect", seeds(cluster), "--json", "--seconds", "0.3", "--warmup", "0")
        result = json.loads(run(*options, *arguments).stdout)
        return result if result["operations"] or result["errors"] else None

    return wait_until(report, "an operation ends during the measurement")


def test_the_json_report_is_consistent_and_has_no_errors(cluster3):
    done = run(
        *("--connect", seeds(cluster3), "--json", "--seconds", str(SECONDS), "--warmup", "0.1"),
        *("--keys", "500", "--size", "1KiB", "--outstanding", "32", "--read-share", "0.5"),
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr == b""
    result = json.loads(done.stdout)
    assert result["errors"] == {}
    reads, writes = result["reads"], result["writes"]
    assert reads["count"] > 0 and writes["count"] > 0
    assert reads["count"] + writes["count"] == result["operations"]
    assert result["operations_per_s"] == pytest.approx(result["operations"] / result["seconds"])
    for times in (reads, writes):
        assert 0 < times["p50_us"] <= times["p99_us"] <= times["p999_us"] <= times["max_us"]
    cpu = result["cpu_us_per_operation"]
    assert cpu["client"] > 0 and cpu["total"] == pytest.approx(cpu["client"] + cpu["nodes"])
    assert result["workload"]["size"] == 1024 and result["workload"]["keys"] == 500


@pytest.mark.slow
def test_transfers_between_few_keys_count_as_writes_and_keep_the_sum(cluster3):
    result = measure_briefly(cluster3, "--transfer", "--keys", "4", "--outstanding", "8")
    assert result["errors"] == {} and result["writes"]["count"] == result["operations"] > 0
    with cluster3.client() as client:
        money = [client.get(f"bench:{i:08}", read="quorum")[-1] for i in range(4)]
        measure_briefly(cluster3, "--read-share", "1", "--keys", "4")  # writes the first values
        assert sum(money) % 256 == 4 * client.get("bench:00000000")[-1] % 256


@pytest.mark.slow
def test_gets_of_missing_keys_count_as_correct_reads_and_a_value_as_wrong(cluster3):
    result = measure_briefly(cluster3, "--missing", "--keys", "1")
    assert result["errors"] == {} and result["reads"]["count"] == result["operations"] > 0
    with cluster3.client() as client:
        client.put("bench-00000000", b"there")
        result = measure_briefly(cluster3, "--missing", "--keys", "1")
        client.delete("bench-00000000")
    assert result["errors"] and result["reads"]["count"] == 0


@pytest.mark.slow
def test_a_cluster_without_plain_addresses_serves_and_grows_through_grpc():
    with dkv.Cluster(3, plain=False) as cluster:
        cluster.add()
        assert [member.plain for member in cluster.ring.members] == [""] * 4
        assert cluster.plain_address("n4") == ""
        result = bench.run(seeds(cluster), bench.Workload(keys=100), seconds=SECONDS, warmup=0)
        assert result.writes.count > 0 and not result.errors
        done = run("--grpc", "--connect", seeds(cluster))
        assert done.returncode == 2 and b"--grpc starts a new cluster" in done.stderr


def test_every_key_is_written_and_its_value_begins_with_the_key(cluster3):
    bench.run(cluster3.addresses.values(), bench.Workload(size=40, keys=300), seconds=0.1, warmup=0)
    with cluster3.client() as client:
        keys = [f"bench:{i:08}".encode() for i in range(300)]
        values = client.get_many(keys)
    for key, value in zip(keys, values, strict=True):
        assert len(value) == 40 and value.startswith(key)


@pytest.mark.slow
@pytest.mark.parametrize(("threads", "processes", "outstanding"), [(8, 1, 1), (3, 2, 1), (1, 2, 4)])
def test_results_of_all_threads_and_processes_are_added(cluster3, threads, processes, outstanding):
    load = bench.Workload(
        size=10, threads=threads, processes=processes, keys=100, outstanding=outstanding
    )
    reports = []
    result = bench.run(
        seeds(cluster3),
        load,
        seconds=SECONDS,
        warmup=0.5,
        progress=lambda *report: reports.append(report),
    )
    assert result.operations == result.writes.count > 0 and result.reads.count == 0
    assert not result.errors
    phases = [phase for phase, _, _ in reports]
    assert phases.count("measuring") > 1 and "warming up" in phases
    assert all(0 <= share <= 1 for _, share, _ in reports)


@pytest.mark.slow
def test_a_named_workload_runs_on_a_temporary_cluster():
    done = run("--nodes", "1", "--workload", "ycsb-b", "--seconds", str(SECONDS), "--warmup", "0")
    assert done.returncode == 0, done.stderr
    out = done.stdout.decode()
    assert "gets" in out and "puts" in out and "operations per second" in out


@pytest.mark.slow
def test_a_new_cluster_needs_no_files_or_passwords_of_another_one(monkeypatch, tmp_path):
    """Even if the shell names them for other commands."""
    monkeypatch.setenv("DKV_TLS", str(tmp_path / "certificates"))
    monkeypatch.setenv("DKV_USER", "alice")
    monkeypatch.setenv("DKV_PASSWORD", "open sesame")
    with dkv.Cluster(1) as cluster, cluster.client() as client:
        client.put("key", b"value")
    done = run("--nodes", "1", "--seconds", "0.1", "--warmup", "0", "--keys", "10")
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_failed_operations_are_counted_by_error_code():
    load = bench.Workload(size=10, keys=100, outstanding=4)
    with dkv.Cluster(3) as cluster:

        def kill_one(phase, share, done):
            if phase == "measuring" and cluster.alive("n2"):
                cluster.kill("n2")

        result = bench.run(seeds(cluster), load, seconds=SECONDS, warmup=0.1, progress=kill_one)
        assert result.errors and set(result.errors) <= {"UNAVAILABLE", "DEADLINE"}
        assert result.nodes_cpu_s is None and result.cpu_us is None
        done = run("--connect", cluster.address("n1"), "--seconds", "0.1")
        assert done.returncode == 3 and b"n2" in done.stderr


@pytest.mark.slow
def test_bad_arguments_are_refused():
    for arguments in (
        ("--size", "2MiB"),
        ("--size", "1x"),
        ("--outstanding", "0"),
        ("--threads", "0"),
        ("--threads", "2", "--outstanding", "2"),
        ("--processes", "1000"),
        ("--keys", "0"),
        ("--read-share", "1.5"),
        ("--nodes", "3", "--connect", "127.0.0.1:1"),
    ):
        done = run("--nodes", "1", *arguments)
        assert done.returncode == 2 and done.stderr, arguments


@pytest.mark.slow
@pytest.mark.parametrize("option", [("--read-share", "0.9"), ("--distribution", "uniform")])
def test_a_named_workload_excludes_the_options_that_it_sets(option):
    done = run("--nodes", "1", "--workload", "ycsb-a", *option)
    assert done.returncode == 2
    assert b"--workload sets --read-share and --distribution" in done.stderr


def is_ready_load_process(pid):
    """The first thing that such a process does by itself is to ignore SIGINT."""
    ignored = re.search(r"SigIgn:\s+(\w+)", Path(f"/proc/{pid}/status").read_text())[1]
    is_load = b"spawn_main" in Path(f"/proc/{pid}/cmdline").read_bytes()
    return is_load and bool(int(ignored, 16) >> (signal.SIGINT - 1) & 1)


@pytest.mark.slow
def test_sigterm_ends_nodes_and_load_processes_without_a_traceback(tmp_path):
    process = subprocess.Popen(
        [sys.executable, "-m", "dkv", "bench", "--processes", "2", "--seconds", "60"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,  # read until the last process that has it ends
        env=os.environ | {"TMPDIR": str(tmp_path)},
    )
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")

    def are_set_up():
        """A process that multiprocessing has not set up yet would print an error."""
        pids = children.read_text().split()
        return len(pids) >= 6 and sum(map(is_ready_load_process, pids)) == 2

    wait_until(are_set_up, "nodes and load processes run")
    process.send_signal(signal.SIGTERM)
    assert process.communicate(timeout=30) == (b"", b"")
    assert process.returncode == -signal.SIGTERM
    assert not list(tmp_path.iterdir())


def test_node_processes_are_found_by_their_addresses(cluster3):
    pids = {cluster3.pid(node) for node in cluster3.nodes}
    assert set(bench.local_pids(cluster3.addresses.values())) == pids
    assert bench.cpu_seconds(sorted(pids)) > 0
    assert bench.local_pids(["127.0.0.1:1"]) is None
    assert bench.local_pids(["192.0.2.1:7001"]) is None
    assert bench.cpu_seconds([os.getpid(), 2**22 + 1]) is None


def test_quantiles_of_known_latencies_are_exact():
    latencies = bench.Latencies(Counter({1000: 50, 3000: 49, 9000: 1}))
    assert latencies.count == 100
    assert [latencies.quantile_us(share) for share in (0.5, 0.51, 0.99, 1)] == [1, 3, 3, 9]
    assert bench.Latencies(Counter()).to_dict() == {
        "count": 0, "p50_us": None, "p99_us": None, "p999_us": None, "max_us": None
    }  # fmt: skip


@pytest.mark.slow
def test_the_levels_of_a_url_apply(dkv_cluster):
    dkv_cluster.kill("n3")
    url = f"dkv://{dkv_cluster.address('n1')}?write=quorum"
    assert not bench.run(url, bench.Workload(keys=9, outstanding=1), seconds=0.1, warmup=0).errors
