"""A first copy survives its own `kill -9`, a join and a rolling restart."""

import os
import signal
import subprocess
import sys

import pytest
from archives import next_moment, running
from processes import PATIENCE_S, command_environment

import dkv
from dkv import backup

DOOMED = """
import itertools, os, signal, sys
from dkv import cli
from dkv._backup import spool
url, where, last = sys.argv[1:]
owner, calls = os if where == "link" else spool.Spool, itertools.count(1)
work = getattr(owner, where)
def dying(*arguments):
    if next(calls) == int(last):
        os.kill(os.getpid(), signal.SIGKILL)
    return work(*arguments)
setattr(owner, where, dying)
cli.main(["backup", "run", url, "--timeout", "60"])
"""


def back_up_and_die(cluster, url, where, call):
    """A process links its first file twice, so its third link is that of its first list."""
    words = [sys.executable, "-c", DOOMED, url, where, str(call)]
    done = subprocess.run(words, env=command_environment(cluster), timeout=PATIENCE_S)
    assert done.returncode == -signal.SIGKILL
    with pytest.raises(dkv.PreconditionError, match="first copy is incomplete"):
        backup.verify(url)


@pytest.mark.long
def test_a_killed_first_copy_keeps_what_it_has_stored(url):
    strings = {b"%d" % n: os.urandom(1000) for n in range(8000)}
    items = [os.urandom(1000) for _ in range(1000)]
    with dkv.Cluster(3) as cluster, cluster.client(write="quorum", timeout=PATIENCE_S) as client:
        client.put_many(strings)
        client.list("list").extend(items)
        back_up_and_die(cluster, url, "link", 3)  # leaves data without a list
        back_up_and_die(cluster, url, "link", 4)
        cluster.add()
        back_up_and_die(cluster, url, "link", 4)
        for node in cluster.nodes:
            cluster.restart(node)
        back_up_and_die(cluster, url, "add", 1)  # leaves its snapshot open
        assert len([*url.glob("*/*.list")]) == 2
        client.delete_many([key for key in [*strings][:100] if strings.pop(key)])
        with running(client, url):
            next_moment(url)
    with backup.open(url) as moment:
        assert (dict(moment.scan()), moment.read("list")) == (strings, items)
    assert backup.status(url).size < 9000 * 1100  # nothing was copied twice
