"""Runs each fuzz target for a short time with a fixed seed. `make fuzz` runs them longer."""

import subprocess
from pathlib import Path

import pytest

import support

HERE = Path(__file__).resolve().parent
# The number of inputs for each target, enough for some seconds.
RUNS = {
    "fuzz_config": 6000,
    "fuzz_http": 100_000,
    "fuzz_native": 5000,
    "fuzz_node": 500,
    "fuzz_resp": 100_000,
    "fuzz_restore": 20_000,
    "fuzz_ring": 2000,
    "fuzz_session": 10_000,
    "fuzz_script": 20_000,
    "fuzz_store": 350,
    "fuzz_tree": 4000,
    "fuzz_value": 5000,
    "fuzz_wire": 100_000,
}


def test_every_target_has_a_short_run() -> None:
    assert sorted(RUNS) == sorted(path.stem for path in HERE.glob("fuzz_*.c"))


@pytest.mark.long
@pytest.mark.parametrize("target", RUNS)
def test_a_short_run_finds_no_failure(target: str, tmp_path: Path) -> None:
    program = support.make("fuzz", "fuzz") / "fuzz" / target
    seeds = tmp_path / "seeds"
    seeds.mkdir()
    subprocess.run([program, "--seeds", seeds], check=True)
    done = subprocess.run(
        [
            *(program, "-seed=1", f"-runs={RUNS[target]}", "-max_len=1000", "-verbosity=0"),
            *("-timeout=120", f"-artifact_prefix={tmp_path}/", seeds),
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    )
    found = [path for path in tmp_path.iterdir() if path != seeds]
    assert done.returncode == 0, f"{done.stdout}\nreplay: FUZZ_TRACE=1 {program} {found}"
