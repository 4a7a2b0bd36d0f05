"""One worker process of each kind, for the tests that pass work to other processes."""

import contextlib
import multiprocessing
import pickle
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor

# Even without its dashboard, Dask's scheduler serves HTTP, by default on a fixed port.
SCHEDULER = {"dashboard": False, "dashboard_address": "127.0.0.1:0"}

SERVER = """
import pickle, sys
while sys.stdin.buffer.peek():
    function, arguments = pickle.load(sys.stdin.buffer)
    try:
        answer = function(*arguments)
    except Exception as error:
        answer = error
    pickle.dump(answer, sys.stdout.buffer)
    sys.stdout.flush()
"""


@contextlib.contextmanager
def _subprocess():
    def run(function, *arguments):
        pickle.dump((function, arguments), child.stdin)
        child.stdin.flush()
        if isinstance(answer := pickle.load(child.stdout), Exception):
            raise answer
        return answer

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", SERVER], **pipes) as child:
        yield run


def _joblib(function, *arguments):
    from joblib import Parallel, delayed

    return Parallel(n_jobs=2)([delayed(function)(*arguments)])[0]


@contextlib.contextmanager
def _dask():
    from distributed import Client, LocalCluster

    options = {"host": "127.0.0.1", "dashboard_address": None, "scheduler_kwargs": SCHEDULER}
    with LocalCluster(n_workers=1, **options) as cluster, Client(cluster) as client:
        yield lambda *job: client.submit(*job, pure=False).result()


@contextlib.contextmanager
def _executor(method):
    if method == "loky":  # joblib's pool. Unlike with `Parallel`, it can have a single worker.
        from joblib.externals import loky

        executor = loky.ProcessPoolExecutor(1)
    else:
        executor = ProcessPoolExecutor(1, multiprocessing.get_context(method))
    with executor:
        yield lambda *job: executor.submit(*job).result()


def pool(kind):
    """A context manager for `run(function, *arguments)`, which calls the function in a worker."""
    if kind == "joblib":
        return contextlib.nullcontext(_joblib)
    if kind in ("subprocess", "dask"):
        return _subprocess() if kind == "subprocess" else _dask()
    return _executor(kind)
