"""The tests of the Python client and the ring also pass with dkv/_portable."""

import re
import subprocess
import sys

import portable_site
import pytest

from support import ROOT

IN_PROCESS = "it runs a node inside the process"
NATIVE = "it is about the extension module itself"
OWN_NODES = "nodes end with their program, and this wheel starts none"
SEARCH = "it needs the long search for tokens"
THREADS = "with gevent's patches, this client needs no threads"

# The files of tests/python that are about something else.
OTHER_FILES = {
    "test_signals.py": OWN_NODES,
    "test_node.py": IN_PROCESS,
    "test_settings.py": "they are the settings of nodes",
    "test_interpreters.py": NATIVE,
    "test_leaks.py": NATIVE,
    "test_types.py": "it runs mypy",
}
# The beginnings of names.
CANNOT_APPLY = {
    "cluster/test_changes.py::test_a_cluster_survives_a_restart": "a node has no client port",
    "cluster/test_changes.py::test_a_join_is_balanced": SEARCH,
    "cluster/test_changes.py::test_balanced_copies_count_more": SEARCH,
    "cluster/test_changes.py::test_a_node_of_another_cluster": IN_PROCESS,
    "cluster/test_cut_clients.py::test_a_client_that_uses_grpc": "it needs gRPC",
    "cluster/test_doctor.py::test_certificates_that_expire_soon[no client": "it needs gRPC",
    "cluster/test_tls.py::test_a_client_sees_that_its_own": "the node names the expiry instead",
    "python/test_aio.py::test_an_idle_client_lets_the_event_loop_sleep[gRPC]": "it needs gRPC",
    "python/test_channels.py::test_nodes_need_a_client_port": "it connects through gRPC",
    "python/test_client.py::test_a_buffer_cannot_be_resized": "this client copies buffers",
    "python/test_client.py::test_close_ends_calls": "it expects two threads on one connection",
    "python/test_closed.py::test_a_stopped_node": IN_PROCESS,
    "python/test_doctests.py::test_examples_work[dkv.node]": IN_PROCESS,
    "python/test_ending.py::test_python_exits_cleanly_with[an open node]": IN_PROCESS,
    "python/test_ending.py::test_python_exits_cleanly_with[a node and its": IN_PROCESS,
    "python/test_ending.py::test_python_exits_cleanly_with[an open cluster": OWN_NODES,
    "python/test_ending.py::test_a_node_is_shut_down": IN_PROCESS,
    "python/test_ending.py::test_a_forked_child_cannot_use_grpc": IN_PROCESS,
    "python/test_ending.py::test_a_forked_child_leaves": IN_PROCESS,
    "python/test_fork.py::test_a_child_without_free_descriptors": "each node gets its own error",
    "python/test_fork.py::test_a_node_ends_although": IN_PROCESS,
    "python/test_frameworks.py::test_the_wait_for_a_thread": THREADS,
    "python/test_names.py::test_completion_of_an_object": IN_PROCESS,
    "python/test_interrupt.py::test_ctrl_c_ends_a_node": IN_PROCESS,
    "python/test_reasons.py::test_the_error_describes_what_listens": "the words come from gRPC",
    "ring/test_many_keys.py::test_the_native_ring_refuses": NATIVE,
    "ring/test_ring.py::test_two_copies_of_the_module": NATIVE,
}
FORKS = (
    "python/test_ending.py",
    "python/test_fork.py",
    "python/test_contention.py::test_a_child",
    "python/test_frameworks.py",
    "python/test_pytest_workers.py::test_workers_follow_each_test[fork]",
    "python/test_pytest_workers.py::test_a_child_that_runs",
)
# Dask's Tornado needs the `add_reader` that like_windows.py takes from every event loop.
DASK = (
    "python/test_other_processes.py::test_a_script_shares_its_client_and_its_memoized_function[da",
    "python/test_pytest_workers.py::test_workers_follow_each_test[dask]",
)

SUBJECTS = (
    "backup changes du late_writes listing lost misses quorum_client recover restarts"
    " scene snapshots tls watches"
)
FILES = [
    f"{path.parent.name}/{path.name}"
    for folder in ("python", "ring")
    for path in sorted((ROOT / "tests" / folder).glob("test_*.py"))
    if path.name not in OTHER_FILES
]
CLUSTER_FILES = [
    *(f"cluster/test_{name}.py" for name in SUBJECTS.split()),
    "cluster/test_current_listings.py",
    "cluster/test_cut_clients.py",
    "cluster/test_cut_off_owner.py",
    "cluster/test_doctor.py",
    "node/test_forgotten_cluster.py",
    "node/test_plain_without_tls.py",
    "redis/test_cluster_settings.py",
]


def run(directory, name, like_windows, tiers="not long and not release"):
    environment = portable_site.build(directory, like_windows=like_windows, runs_nodes=True)
    left_out = [*CANNOT_APPLY, *((*FORKS, *DASK) if like_windows else ())]
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        ROOT / "tests" / name,
    ]
    command += ["-m", tiers, f"--basetemp={directory / 'tmp'}"]
    command += [f"--deselect=tests/{one}" for one in left_out]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
    assert done.returncode == 0 and re.search(r"\d+ passed", done.stdout), done.stdout + done.stderr


def test_the_exceptions_name_tests_that_exist():
    for name in (*CANNOT_APPLY, *FORKS, *DASK, *(f"python/{file}" for file in OTHER_FILES)):
        file, _, test = name.partition("::")
        assert test.partition("[")[0] in (ROOT / "tests" / file).read_text(), name


@pytest.mark.release
def test_every_write_succeeds_beside_a_hung_node(tmp_path):
    run(tmp_path, "python/test_hung_node.py", like_windows=False, tiers="long")


@pytest.mark.long
def test_the_basic_job_holds_at_its_limits(tmp_path):
    run(tmp_path, "python/test_basic_job.py", like_windows=False)


@pytest.mark.release
@pytest.mark.alone
@pytest.mark.parametrize("name", ["python/test_basic_job.py", "python/test_bulk_calls.py"])
def test_calls_move_hundreds_of_mib(tmp_path, name):
    run(tmp_path, name, like_windows=False, tiers="long or release")


@pytest.mark.release
@pytest.mark.parametrize("name", [*FILES, *CLUSTER_FILES])
def test_a_file_passes(tmp_path, name):
    run(tmp_path, name, like_windows=False)


@pytest.mark.release
@pytest.mark.parametrize("name", [name for name in FILES if name not in FORKS])
def test_a_file_passes_as_on_windows(tmp_path, name):
    run(tmp_path, name, like_windows=True)
