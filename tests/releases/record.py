"""Records the current commit as a release: its surface, its chart, and data that it has stored.

    make record-release

Writes surface-COMMIT.json, chart-COMMIT.json and stored-COMMIT.tar.xz beside this script: all, or
none. Every later commit must pass surface.py, chart.py and stored.py with them.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import dkv

HERE = Path(__file__).resolve().parent


def git(*words: str) -> str:
    """The output of git."""
    done = subprocess.run(["git", *words], cwd=HERE, check=True, stdout=subprocess.PIPE, text=True)
    return done.stdout.rstrip()


def run(script: str, *words: str | Path) -> None:
    """Runs one of the checks, and ends this program if it fails."""
    if subprocess.run([sys.executable, HERE / script, *words]).returncode != 0:
        sys.exit(f"nothing was recorded, because {script} has failed")


def refusal() -> str | None:
    """Why this tree cannot be recorded."""
    if changes := git("status", "--porcelain", "--untracked-files=normal"):
        return f"a release is a commit, but these changes are not committed:\n{changes}"
    for file in sorted(HERE.glob("surface-*.json")):
        if json.loads(file.read_text())["version"] == dkv.__version__:
            return (
                f"version {dkv.__version__} is recorded in {file.name}; each release needs its own "
                "number in dkv/_version.py"
            )
    return None


def main() -> None:
    """Makes the recordings in a temporary directory, checks them, and moves them here."""
    if reason := refusal():
        sys.exit(reason)
    commit = git("rev-parse", "--short=7", "HEAD")
    with tempfile.TemporaryDirectory() as directory:
        surface = Path(directory, f"surface-{commit}.json")
        chart = Path(directory, f"chart-{commit}.json")
        stored = Path(directory, f"stored-{commit}.tar.xz")
        run("surface.py", "--record", surface)
        run("surface.py", *sorted(HERE.glob("surface-*.json")), surface)
        run("chart.py", "--record", chart)
        run("chart.py", *sorted(HERE.glob("chart-*.json")), chart)
        run("stored.py", "--make", stored)
        run("stored.py", stored)
        for file in (surface, chart, stored):
            shutil.move(file, HERE)
    names = f"{surface.name}, {chart.name} and {stored.name}"
    print(f"version {dkv.__version__} is recorded; commit {names}")


if __name__ == "__main__":
    main()
