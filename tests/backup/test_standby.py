"""The backup services of a deployment take turns. tests/packaging has them under systemd."""

import signal

import pytest
from archives import command, next_moment, process, strings
from processes import PATIENCE_S, wait_until

import dkv
from dkv._backup import standby


@pytest.mark.long
def test_either_service_goes_on_while_the_other_hangs(url, capfd):
    with (
        dkv.Cluster(1) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
        process(cluster, url, "--every=0.3s", "--next-to=n1") as first,
        process(cluster, url, "--every=0.3s", "--next-to=n1") as second,
    ):
        wait_until(lambda: "stands by" in capfd.readouterr().err, "one service yields")
        for number, hung in enumerate([first, second, first]):
            hung.send_signal(signal.SIGSTOP)
            client.put(f"key{number}", b"value")
            next_moment(url)
            hung.send_signal(signal.SIGCONT)
    assert len(strings(url)) == 3


def test_the_service_of_a_former_node_writes_nothing(cluster3, url):
    status, said = command(cluster3, "backup", "run", url, "--next-to=n4")
    assert status == standby.EXIT_LEFT and "n4 has left" in said and not url.exists()
