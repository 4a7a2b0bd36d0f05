"""The notebooks run from top to bottom, and their results match their texts."""

import ast
import json
import re
import sys
from pathlib import Path
from typing import Any

import pytest
from kernels import execute

import support

NOTEBOOKS = sorted((support.ROOT / "notebooks").glob("*.ipynb"))
# Notebooks may import these packages (dkv and its extra "viz") and the standard library.
ALLOWED_IMPORTS = {"dkv", "matplotlib", "numpy"}


def run(name: str, numbers: dict[str, str], monkeypatch: Any, tmp_path: Path) -> dict[str, Any]:
    """Runs a copy of the notebook and returns the values of the expressions in `numbers`."""
    import nbformat

    for variable in ("IPYTHONDIR", "JUPYTER_RUNTIME_DIR", "JUPYTER_CONFIG_DIR"):
        monkeypatch.setenv(variable, str(tmp_path))
    book = nbformat.read(support.ROOT / "notebooks" / name, as_version=4)
    entries = ", ".join(f"{key!r}: {expression}" for key, expression in numbers.items())
    asked = f"import json; print(json.dumps({{{entries}}}, default=lambda array: array.tolist()))"
    book.cells.append(nbformat.v4.new_code_cell(asked))
    resources = {"metadata": {"path": str(tmp_path)}}
    execute(book, resources=resources)
    answer: dict[str, Any] = json.loads(book.cells[-1].outputs[0].text)
    return answer


@pytest.mark.release
def test_key_distribution(monkeypatch: Any, tmp_path: Path) -> None:
    numbers = {
        "by_hand": "by_hand == ring.replicas('some key')",
        "measured": "list(measured.values())",
        "theory": "list(theory.values())",
        "chi_squares": "chi_squares",
        "limit": "limit",
        "spreads": "spreads",
        "expected": "expected",
        "moved": "[change.moved, change.minimum, differs.mean()]",
        "gifts": "bool((differs == has_newcomer).all() and others_are_old)",
        "on_ring": "moved_on_ring",
        "by_modulo": "moved_by_modulo",
        "replaced": "[same_tokens.moved, ring.replica_shares()['n05'] / 3, own_tokens.moved]",
        "left_aware": "left_aware",
        "left_unaware": "left_unaware",
        "drawn": "drawn",
        "uneven": "[of_keys, of_bytes]",
        "queue": "fullest == set(Ring(sorted(panels['keys'][0]), 2).replicas('queue:mail'))",
        "hot": "[hottest.decode(), max(reads, key=reads.get)]",
        "its_nodes": "Ring(list(reads), 2).replicas('user:1')",
        "joined": "[newcomer, *panels['keys']]",
    }
    found = run("key_distribution.ipynb", numbers, monkeypatch, tmp_path)
    assert found["by_hand"] and found["gifts"]
    assert found["measured"] == pytest.approx(found["theory"], rel=0.1)
    assert found["spreads"] == pytest.approx(found["expected"], rel=0.2)
    # The files and words depend on Python's version. A value above 45 has a probability of 1e-6.
    unhashed = found["chi_squares"].pop("words, not hashed")
    assert max(found["chi_squares"].values()) < 45 < unhashed
    assert found["limit"] == pytest.approx(16.9, abs=0.4)
    moved, minimum, keys_touched = found["moved"]
    assert moved == minimum == pytest.approx(keys_touched / 3, rel=0.02)
    for n, on_ring, by_modulo in zip(
        range(2, 51), found["on_ring"], found["by_modulo"], strict=True
    ):
        assert on_ring == pytest.approx(1 / (n + 1), rel=0.3)
        assert by_modulo == pytest.approx(n / (n + 1), rel=0.02)
    same_tokens, share, own_tokens = found["replaced"]
    assert same_tokens == pytest.approx(share) and own_tokens > 1.4 * same_tokens
    assert found["left_aware"] == [0, 0, 1, 0]
    assert found["left_unaware"] == pytest.approx(found["drawn"], abs=0.02)
    assert found["uneven"][0] < 1.1 and found["uneven"][1] > 1.4 and found["queue"]
    # On a slow machine, many gets also go to the second replica.
    assert found["hot"][0] == "user:1" and found["hot"][1] in found["its_nodes"]
    newcomer, five, six = found["joined"]
    assert six[newcomer] == pytest.approx(sum(six.values()) / 6, rel=0.1)
    assert all(six[node] < five[node] for node in five)


@pytest.mark.release
def test_your_own_keys(monkeypatch: Any, tmp_path: Path) -> None:
    numbers = {
        "times": "{one.measure: one.times for one in report.balance}",
        "moved": "move.size / (3 * report.size)",
        "failure": "[failure.without_copy, failure.without_majority]",
        "disk_first": "needed.resources[0].full > needed.resources[1].full",
        "risky": "[round(66 * one.risky_pairs) for one in options]",
        "files": "[sorted(predicted), sorted(arrived)]",
    }
    found = run("your_own_keys.ipynb", numbers, monkeypatch, tmp_path)
    assert found["times"]["keys"] < found["times"]["reads"] and found["disk_first"]
    assert found["moved"] == pytest.approx(1 / 7, rel=0.25)
    assert found["failure"][0] == 0 < found["failure"][1] and found["risky"][-2:] == [66, 12]
    assert found["files"][0] == found["files"][1] != []


@pytest.mark.release
def test_breaking_a_live_cluster(monkeypatch: Any, tmp_path: Path) -> None:
    """Users see the failures that the text describes. The limits allow for a slow machine."""
    numbers = {
        "users": "list(USERS)",
        "faults": "[fault.name for fault in timeline.faults if fault.end > fault.begin]",
        "done": "[[part.latencies[user].count"
        " / max(1, part.latencies[user].count + sum(part.errors[user].values())) for user in USERS]"
        " for part in map(timeline.during,"
        " ('n2 is dead', 'n3 is paused', 'n1 is dead', 'n3 is dead'))]",
        "converged": "certificate.converged",
        "confirmed": "len(confirmed)",
        "lost": "lost",
    }
    found = run("breaking_a_live_cluster.ipynb", numbers, monkeypatch, tmp_path)
    assert found["converged"] and found["confirmed"] == 100 and found["lost"] == []
    assert found["users"][::3] == ["reads at one", "writes at all"]
    assert found["faults"][2:] == ["n1 is dead", "n3 is dead", "n1 is dead"]
    dead, hangs, wiped, two_dead = found["done"]
    assert min(dead[:3]) > 0.9 and dead[3] < 0.2
    assert min(hangs[:2]) > 0.9 and hangs[3] < 0.2
    assert min(wiped[:3]) > 0.9 and wiped[3] < 0.8
    assert two_dead[0] > 0.9 and max(two_dead[1:]) < 0.2


@pytest.mark.release
def test_slow_links_and_full_disks(monkeypatch: Any, tmp_path: Path) -> None:
    slow = "('slow link n2 <-> n3', 'n3 has a slow disk')"
    numbers = {
        "cut": "[run.timeline.during('partition n1 n2 | n3').latencies['puts'].count"
        " for run in (at_all, at_quorum)]",
        "slow": "[at_all.timeline.during(name).latencies['puts'].quantile_us(0.5)"
        f" for name in {slow}]",
        "full": "[run.timeline.during('n3 has a full disk').errors['puts']"
        " for run in (at_all, at_quorum)]",
        "reads": "[at_one.operations, at_one.errors]",
        "converged": "certificate.converged",
    }
    found = run("slow_links_and_full_disks.ipynb", numbers, monkeypatch, tmp_path)
    assert found["cut"][0] <= 4 < found["cut"][1]  # four were in flight
    assert found["slow"][0] > 39_000 and found["slow"][1] > 20_000
    assert found["full"][0]["NO_SPACE"] > 4 >= found["full"][1].get("NO_SPACE", 0)
    assert found["reads"][0] > 0 and not found["reads"][1] and found["converged"]


@pytest.mark.release
def test_money_under_failures(monkeypatch: Any, tmp_path: Path) -> None:
    numbers = {
        "errors": "sorted({type(run.error).__name__ for run in failed})",
        "timeline": "str(failed[0])",
        "replayed": "str(again) == str(failed[0])",
        "cured": "[len(cured), len(careless), len(careful)]",
        "real": "int(charged)",
    }
    found = run("money_under_failures.ipynb", numbers, monkeypatch, tmp_path)
    assert found["errors"] == ["AssertionError"] and found["replayed"]
    assert "whose outcome is unknown" in found["timeline"]
    cured, careless, careful = found["cured"]
    assert cured == careful == 0 < careless and found["real"] == 50


@pytest.mark.release
def test_repeating_a_failure(monkeypatch: Any, tmp_path: Path) -> None:
    numbers = {
        "repeated": "[first.trace == again.trace, first.trace == other.trace]",
        "results": "results",
        "written": "[left, right]",
        "differing": "[differing[0], max(differing), differing[-1]]",
        "reads": "[len(reads), sum(read.result != b'' for read in reads)]",
        "converged": "world.converged()",
    }
    found = run("repeating_a_failure.ipynb", numbers, monkeypatch, tmp_path)
    assert found["repeated"] == [True, False]
    heard = [outcome for outcome, _ in found["results"]]
    assert list(dict.fromkeys(heard)) == ["not applied", "unknown", "applied"]
    values = {outcome: {v for o, v in found["results"] if o == outcome} for outcome in heard}
    assert values == {"not applied": {"old"}, "unknown": {"old", "new"}, "applied": {"new"}}
    left, right = found["written"]
    assert [not written for written in left] == right and sum(left) < sum(right)
    before, most, after = found["differing"]
    assert before == after == 0 < most
    asked, answered = found["reads"]
    assert asked == answered > 0 and found["converged"]


@pytest.mark.slow
@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.name)
def test_a_notebook_is_stored_with_its_outputs(path: Path) -> None:
    """All cells have run in order, without errors or warnings, and the file is small."""
    import nbformat

    cells = nbformat.read(path, as_version=4).cells
    code = [cell for cell in cells if cell.cell_type == "code"]
    assert [cell.execution_count for cell in code] == list(range(1, len(code) + 1))
    outputs = [output for cell in code for output in cell.outputs]
    assert not [o for o in outputs if o.output_type == "error" or o.get("name") == "stderr"]
    assert path.stat().st_size < 500_000
    assert str(support.ROOT) not in path.read_text()
    shown = [output.get("data", {}) for output in outputs]
    texts = [output.get("text", "") for output in outputs]
    texts += [data.get(kind, "") for data in shown for kind in ("text/plain", "text/html")]
    assert not re.search(r"/tmp/|/home/|127\.0\.0\.1", "".join(texts))
    # JupyterLab shows SVG only in trusted notebooks.
    assert all("image/png" in data for data in shown if "image/svg+xml" in data)


@pytest.mark.slow
@pytest.mark.parametrize("path", NOTEBOOKS, ids=lambda path: path.name)
def test_a_notebook_imports_only_dkv_and_the_packages_of_its_extra(path: Path) -> None:
    import nbformat

    imported = set()
    for cell in nbformat.read(path, as_version=4).cells:
        if cell.cell_type == "code":
            for node in ast.walk(ast.parse(cell.source)):
                if isinstance(node, ast.Import):
                    imported |= {alias.name.partition(".")[0] for alias in node.names}
                elif isinstance(node, ast.ImportFrom):
                    imported.add((node.module or "").partition(".")[0])
    assert imported <= ALLOWED_IMPORTS | sys.stdlib_module_names
