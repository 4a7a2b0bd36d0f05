"""Real processes under load and faults lose no confirmed write, and all replicas agree afterwards.

    DKV_CHAOS_SECONDS=600 DKV_CHAOS_SEED=7 pytest tests/cluster/test_chaos.py -s

`make test-long` runs each test for 20 seconds, `make chaos` for ten minutes. chaos/faults.py makes
the faults, and chaos/load.py checks reads during the faults. chaos/updates.py does the same for
conditional writes and for keys that expire. In the first test, chaos/crowd.py adds a
hundred clients that come and go. In the second one, chaos/changes.py adds, replaces and removes
nodes. This file checks the cluster afterwards. The third test has transactions and watches
(chaos/bank.py), and blocking pops (chaos/jobs.py).
"""

import contextlib
import dataclasses
import os
import random
import time
from collections import Counter

import pytest
from chaos import bank, changes, crowd, faults, jobs, load, updates, views
from processes import run_dkv, wait_until

import dkv
from dkv.errors import Error

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("chaos")]

SECONDS = float(os.environ.get("DKV_CHAOS_SECONDS", "20"))
SEED = int(os.environ.get("DKV_CHAOS_SEED", random.randrange(1_000_000)))
IS_LONG = SECONDS >= 60
NODES = ("n1", "n2", "n3", "n4", "n5")
CLIENTS = ("c1", "c2", "c3")
PLAN = faults.Plan(
    nodes=NODES,
    clients=CLIENTS,
    seconds=SECONDS,
    gap_s=4.0 if IS_LONG else 1.5,
    duration_max_s=20.0 if IS_LONG else 3.0,
    wipe_every_s=60.0 if IS_LONG else 15.0,
)
# Each step of a change waits for all members. With long faults, some member is almost always away,
# and ten minutes are enough for only three changes.
PLAN_FOR_CHANGES = dataclasses.replace(PLAN, gap_s=2.5 if IS_LONG else 1.5, duration_max_s=3.0)


def check_key(client, state, key, value):
    """Checks that a read at level `all` returned the last confirmed value or a newer one."""
    confirmed = state.confirmed.get(key)
    unknown = state.unknown.get(key, ())
    if confirmed and value == confirmed.value:
        return
    if value is None:
        if confirmed and None not in unknown:
            state.violations.append(f"{key}: {confirmed.version} was confirmed and is missing")
    elif value not in unknown:
        state.violations.append(f"{key}: {value[:40]!r} should have been overwritten")
    elif confirmed:
        version = client.get_versioned(key, read="all").version
        if version < confirmed.version:
            state.violations.append(f"{key}: found {version}, older than {confirmed.version}")


def counts_of_keys(client):
    """How many keys each node holds. Deleted keys do not count, because nodes forget them."""
    return {node: one.records - one.tombstones for node, one in client.status().items()}


def check_counts(client, state, keys):
    """Checks that every node holds the keys that the ring assigns to it, and no others."""
    expected = Counter(node for key in keys for node in client.ring.replicas(key))
    for node, held in counts_of_keys(client).items():
        if held != expected[node]:
            state.violations.append(f"{node} should hold {expected[node]} keys, not {held}")


def check_everything(client, state):
    """Checks all values and record counts, and that no read had to repair anything."""
    written = sorted({*state.confirmed, *state.unknown})
    before = counts_of_keys(client)
    values = client.get_many(written, read="all", timeout=60, errors="return")
    found = []
    for key, value in zip(written, values, strict=True):
        if isinstance(value, Error):
            state.violations.append(f"{key}: {value!r} from the last read")
        else:
            check_key(client, state, key, value)
            if value is not None:
                found.append(key)
    check_counts(client, state, found)
    after = counts_of_keys(client)
    if before != after:
        state.violations.append(f"reads have repaired something: {before} became {after}")


def verify(cluster):
    """Checks that `dkv verify` finds all replicas identical."""
    status, output = run_dkv(cluster, "verify", "--timeout", "60")
    assert status == 0, f"exit status {status}: {output}"
    print(output)


def seconds_to_converge(cluster, client):
    """Waits until all replicas are identical, and all nodes are in sync and connected.

    Returns the time it took. Replicas can be identical before a node has noticed that another one
    is back.
    """
    began = time.monotonic()
    while True:
        certificate = client.verify(timeout=10)
        if certificate.converged and not certificate.not_in_sync:
            cluster.wait_ready()
            return time.monotonic() - began
        assert time.monotonic() < began + faults.HEAL_TIMEOUT_S, certificate
        time.sleep(0.1)


def test_faults_lose_no_confirmed_write_and_all_replicas_agree_in_the_end(tmp_path):
    print(f"seed {SEED}, {SECONDS:g} s, logs in {tmp_path}")
    rand = random.Random(SEED)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(dkv.Cluster(NODES, 3, directory=tmp_path))
        relay = stack.enter_context(views.relayed(cluster, CLIENTS))
        control, *clients = (
            stack.enter_context(views.connect(cluster, relay, name)) for name in (None, *CLIENTS)
        )
        injector = faults.FaultInjector(cluster, relay, control)
        state = load.Load(dict(zip(CLIENTS, clients, strict=True)), injector.outages)
        load.write_first(state)
        with (
            views.seed_address(cluster, relay, None) as seed,
            crowd.visiting(seed, cluster.addresses.values()),
            load.running(state, rand),
            updates.working(clients) as conditional,
        ):
            injector.run(faults.schedule(rand, PLAN))
        took_s = seconds_to_converge(cluster, control)
        conditional.check(control, state)
        verify(cluster)
        check_everything(control, state)
    report(injector, state, took_s, tmp_path)


def report(injector, state, took_s, tmp_path):
    """Prints what has happened, and fails if a promise was broken."""
    print(f"faults: {dict(injector.counts)}\noperations: {dict(state.counts)}")
    print("slowest checked gets:", *(description for _, description in state.slowest), sep="\n  ")
    print(f"all replicas identical {took_s:.1f} s after the last fault")
    problems = "\n".join((injector.failures + state.violations)[:20])
    assert not problems, f"seed {SEED}, logs in {tmp_path}:\n{problems}"
    assert state.counts["gets checked"] > 0


def forget_moved_keys(client):
    """Waits until no node has records of keys that have moved away."""

    def is_done():
        certificate = client.verify()
        held = sum(status.records for status in client.status().values())
        return certificate.converged and held == 3 * certificate.records

    wait_until(is_done, lambda: f"{client.status()}", faults.HEAL_TIMEOUT_S)


def test_changes_of_the_cluster_lose_no_confirmed_write(tmp_path):
    print(f"seed {SEED}, {SECONDS:g} s, logs in {tmp_path}")
    rand = random.Random(SEED)
    with dkv.Cluster(NODES, 3, directory=tmp_path) as cluster, contextlib.ExitStack() as stack:
        control, *clients = (stack.enter_context(cluster.client()) for _ in (None, *CLIENTS))
        injector = faults.FaultInjector(cluster, None, control)
        state = load.Load(dict(zip(CLIENTS, clients, strict=True)), injector.outages, NODES)
        load.write_first(state)
        with (
            load.running(state, rand),
            updates.working(clients) as conditional,
            changes.working(cluster, control, rand) as operator,
        ):
            injector.run(faults.processes(rand, PLAN_FOR_CHANGES))
        print(f"changes: {dict(operator.counts)}")
        assert operator.error is None and operator.counts.total() > 0, repr(operator.error)
        assert SECONDS < 600 or operator.counts.keys() >= {"add", "remove", "replace", "weight"}
        took_s = seconds_to_converge(cluster, control)
        conditional.check(control, state)
        verify(cluster)
        forget_moved_keys(control)
        check_everything(control, state)
    report(injector, state, took_s, tmp_path)


@pytest.mark.parametrize("trouble", ["partitions", "changes"])
def test_transfers_watches_and_jobs_keep_their_promises(tmp_path, trouble):
    print(f"seed {SEED}, {SECONDS:g} s, logs in {tmp_path}")
    rand = random.Random(SEED)
    with dkv.Cluster(NODES, 3, directory=tmp_path) as cluster, contextlib.ExitStack() as stack:
        relay = None
        if trouble == "partitions":
            relay = stack.enter_context(views.relayed(cluster, CLIENTS))
        control, *clients = (
            stack.enter_context(views.connect(cluster, relay, name) if relay else cluster.client())
            for name in (None, *CLIENTS)
        )
        ports = [cluster.plain_address(node) for node in NODES]
        injector = faults.FaultInjector(cluster, relay, control)
        accounts, queue = bank.Bank(control, clients, ports), jobs.Queue(ports)
        with accounts.watching():
            with accounts.working(), queue.working():
                if relay:
                    injector.run(faults.schedule(rand, PLAN))
                else:
                    with changes.working(cluster, control, rand) as operator:
                        injector.run(faults.processes(rand, PLAN_FOR_CHANGES))
                    assert operator.error is None and operator.counts, repr(operator.error)
                seconds_to_converge(cluster, control)
            accounts.check()
        queue.check()
    print(f"faults: {dict(injector.counts)}\n{dict(accounts.counts)}\n{dict(queue.counts)}")
    problems = "\n".join((injector.failures + accounts.violations + queue.violations)[:20])
    assert not problems, f"seed {SEED}, logs in {tmp_path}:\n{problems}"
    assert accounts.counts["transfers"] and accounts.counts["audits"] and queue.counts["popped"]
