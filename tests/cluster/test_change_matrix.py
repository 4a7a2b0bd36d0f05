"""No client notices a planned change: `make bench-changes` with a smaller hash.

A failure can be repeated with, for example:

    python tests/bench/planned_changes.py --changes replace --teams no --keep /tmp/logs
"""

import pytest
from fault_matrix import changes, own_node
from fault_matrix.change_work import ChangeLoad
from fault_matrix.run import run

pytestmark = [pytest.mark.long, pytest.mark.alone]

USUAL = {("replace", False), ("3-to-6", True), ("6-to-3", False), ("cancel-growth", False)}
CASES = [
    pytest.param(*case, marks=[] if case in USUAL else [pytest.mark.release])
    for case in changes.combinations()
]


@pytest.mark.parametrize(("change", "teams"), CASES)
def test_clients_of_all_nodes_get_no_error_and_lose_nothing(tmp_path, change, teams):
    hash_mb = 30 if changes.CHANGES[change].is_cancelled else 5
    with changes.running(change, teams, hash_mb, tmp_path) as store:
        record = run(store, before_s=0, during_s=0, after_s=1, load_type=ChangeLoad)
    assert not record.findings, "\n".join(record.lines())


@pytest.mark.release
def test_a_celery_worker_outlasts_the_replacement_of_its_node(tmp_path):
    with changes.running("replace", False, 0, tmp_path / "nodes") as store:
        (celery,) = own_node.run(store, ["Celery"], tmp_path, during_s=1)
    assert not celery.has_failed, f"lost {celery.lost}\n{celery.log()}"
