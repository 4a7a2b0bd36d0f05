"""Experiments on machines whose user shares ssh connections with ControlMaster."""

import subprocess

import pytest
from machines import in_network
from processes import wait_until

import dkv


@pytest.mark.long
@in_network(3)
def test_an_experiment_outlasts_terminals_on_its_machine_and_its_jump_hosts(network):
    sharing = "ControlMaster auto\nControlPath master-%n\nHost db3\n    ProxyJump db1,db2\n"
    network.ssh_config.write_text(sharing + network.ssh_config.read_text())
    terminals = []
    for name in network.servers:
        terminals.append(subprocess.Popen(["ssh", "-N", name]))
        wait_until((network.directory / f"master-{name}").exists, "the terminal has logged in")
    with dkv.Cluster(machines=["db3"]) as cluster:
        guard = cluster._find("n1").guard
        shell = guard.run("echo $$")
        for terminal in terminals:
            terminal.terminate()
            terminal.wait()
        assert guard.run("echo $$") == shell and cluster.state("n1") == "running"
    assert network.is_clean()


@pytest.mark.release
@in_network(1)
def test_a_user_who_must_log_in_by_hand_gets_a_warning(network):
    sharing = "ControlMaster auto\nControlPath master\nPubkeyAuthentication no\n"
    network.ssh_config.write_text(sharing + network.ssh_config.read_text())
    terminal = subprocess.Popen(["ssh", "-N", "-oPubkeyAuthentication=yes", "db1"])
    wait_until((network.directory / "master").exists, "the terminal has logged in")
    with pytest.warns(RuntimeWarning, match="shares your open connection"):
        cluster = dkv.Cluster(machines=["db1"])
    with cluster:
        assert cluster.state("n1") == "running"
    terminal.terminate()
    terminal.wait()
