"""`make hot-functions`: writes the functions that most requests use to csrc/release/hot.txt.

    python tests/bench/hot.py BUILT

BUILT is a directory with the programs of the wheel, including the names of their functions. Each
load runs in a child process, with a copy of the package that contains these programs. Linux's perf
samples the child and its nodes. You need the right to use perf.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import peers

ROOT = Path(__file__).resolve().parents[2]
LIST = ROOT / "csrc/release/hot.txt"
HEAD = """\
# The functions that most requests use. The wheels keep them next to each other, in this order, so
# that a request touches few pages of code. `make hot-functions` measures and rewrites this list.
# A name that is missing here, or no longer exists, only costs a little speed.
"""
WARMUP_S = 4  # perf ignores the start of the cluster and the filling
SECONDS = 10
FREQUENCY = 9999
SAMPLES_MIN = 5
OWN = ("dkv-node", "_net.abi3.so")

GET = peers.Case("get", 1000, 1, 10000)
LOADS = {
    "single gets": (peers.Dkv, GET),
    "single gets through the Redis port": (peers.DkvPlain, GET),
    "many puts through the Redis port": (peers.DkvPlain, peers.Case("put", 1000, 64, 10000)),
}


def run_load(built, name):
    """The child process."""
    kind, case = LOADS[name]
    peers.LOADS = built / "loads"
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as top,
        kind(name, Path(top) / "cluster", 3) as store,
    ):
        store.fill(case)
        _, layout = store.layouts(case)[0]
        store.run(case, layout, WARMUP_S, SECONDS)


def copy_package(built, site):
    """Makes a package with the programs in `built`."""
    shutil.copytree(ROOT / "dkv", site / "dkv")
    shutil.copytree(built / "py", site / "dkv", dirs_exist_ok=True)
    shutil.copytree(built / "bin", site / "dkv/bin", dirs_exist_ok=True)


def functions_of(built, name, site):
    """The functions in which perf has seen the load, without those of C++ libraries."""
    data = site / "perf.data"
    record = ["perf", "record", "-q", "-e", "cpu-clock", "-F", str(FREQUENCY), "-o", data]
    record += ["-D", str(1000 * WARMUP_S), "--", sys.executable, __file__, built, name]
    subprocess.run(record, env=os.environ | {"PYTHONPATH": str(site)}, check=True)
    script = ["perf", "script", "-i", data, "-F", "ip,sym,dso", "--no-demangle"]
    samples = subprocess.run(script, stdout=subprocess.PIPE, text=True, check=True).stdout
    found = re.findall(r" ([A-Za-z]\w*)(?:\.\d+)? \(.*/(.*)\)$", samples, re.MULTILINE)
    counts = Counter(function for function, file in found if file in OWN)
    return {function for function, count in counts.items() if count >= SAMPLES_MIN}


def main(built):
    """Lists each function under the first load that uses it."""
    text, listed = HEAD, set()
    with tempfile.TemporaryDirectory() as site:
        copy_package(built, Path(site))
        for name in LOADS:
            functions = functions_of(built, name, Path(site)) - listed
            print(f"{name}: {len(functions)} functions")
            text += f"\n# {name}\n" + "".join(f"{function}\n" for function in sorted(functions))
            listed |= functions
    LIST.write_text(text)


if __name__ == "__main__":
    if len(sys.argv) > 2:
        run_load(Path(sys.argv[1]), sys.argv[2])
    else:
        main(Path(sys.argv[1]).resolve())
