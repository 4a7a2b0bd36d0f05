"""`bench.run` and `bench.observe` show latencies and errors over time, with a cluster's faults."""

import dataclasses
import pickle
import threading
import time
from xml.etree import ElementTree

import pytest
from processes import wait_until

import dkv
from dkv import bench, errors
from dkv._bench import generators
from dkv._bench.timeline import SLICES_MAX, Record
from dkv._cluster import faults
from dkv._views import palette
from dkv._views.timeline_picture import timeline_picture

LOAD = bench.Workload(size=10, keys=20, outstanding=2, read_share=0.5)


def texts(shown):
    picture = ElementTree.fromstring(shown._repr_svg_())
    return ["".join(one.itertext()) for one in picture.iter("{http://www.w3.org/2000/svg}text")]


@pytest.mark.slow
def test_a_run_outlasts_a_node_that_is_dead_from_the_start(monkeypatch):
    monkeypatch.setenv("DKV_USER", "of another cluster")
    with dkv.Cluster(3, tls=True) as cluster:
        cluster.kill("n1")
        at_quorum = bench.run(cluster, LOAD, seconds=1, warmup=0, write="quorum")
        at_all = bench.run(cluster, LOAD, seconds=1, warmup=0, read="all")
    assert at_quorum.writes.count > 0 and at_quorum.reads.count > 0 and not at_quorum.errors
    assert at_quorum.timeline.faults == [("n1 is dead", 0, at_quorum.seconds)]
    assert at_all.operations == 0
    by_kind = at_all.timeline.errors
    assert (
        by_kind["gets"]["UNAVAILABLE"] + by_kind["puts"]["UNAVAILABLE"]
        == at_all.errors["UNAVAILABLE"]
    )
    assert "share of UNAVAILABLE" in texts(at_all)


def test_a_fault_is_marked_only_while_all_nodes_obey_it(monkeypatch):
    with dkv.Cluster(2, 1) as cluster:
        runner, edits = type(cluster._find("n1")), []
        write = runner.write_faults

        def write_and_note(self, text):
            edits.append(time.monotonic())
            write(self, text)

        monkeypatch.setattr(runner, "write_faults", write_and_note)
        cluster.partition({"n1"}, {"n2"})
        cluster.heal()
        mark = cluster._all_marks()[-1]
        assert edits[1] + faults.LOOK_S <= mark.begin <= mark.end <= edits[2]


@pytest.mark.parametrize("processes", [1, pytest.param(2, marks=pytest.mark.long)])
def test_a_run_lasts_as_long_as_its_story_and_marks_the_faults(processes):
    with dkv.Cluster(3) as cluster, cluster.client() as client:

        def story():
            cluster.slow_link("n1", "n2", latency=0.001)
            cluster.slow_link("n2", "n1", one_way=True)  # the other direction stays slow
            cluster.partition({"n1"}, {"n2", "n3"})
            cluster.heal()
            cluster.pause("n2")
            cluster.resume("n2")
            cluster.kill("n3")
            cluster.start("n3")
            cluster.fill_disk("n1")
            wait_until(lambda: any(one.refusals for one in client.status().values()), "puts fail")

        cluster.slow_disk("n1", latency=0.001)
        cluster.slow_disk("n1")  # before the run
        load = dataclasses.replace(LOAD, processes=processes)
        result = bench.run(cluster, load, seconds=0.1, warmup=0, during=story)
    timeline = result.timeline
    slow, cut, paused, dead, starts, full = timeline.faults
    assert [one.name for one in timeline.faults] == [
        "slow link n1 <-> n2",
        "partition n1 | n2 n3",
        "n2 is paused",
        "n3 is dead",
        "n3 starts",
        "n1 has a full disk",
    ]
    assert cut.begin < slow.end <= paused.begin < paused.end <= dead.begin < dead.end
    assert starts.begin == starts.end < full.begin < full.end == result.seconds
    assert sum(one.operations for one in timeline.slices) == result.operations
    assert (
        sum(sum(one.errors.values()) for one in timeline.slices) == sum(result.errors.values()) > 0
    )
    for shown in (repr(result), "\n".join(texts(result))):
        assert all(one.name in shown for one in timeline.faults)
        assert "operations per second" in shown and "object at" not in shown
    assert pickle.loads(pickle.dumps(result)).timeline.slices == timeline.slices


@pytest.mark.parametrize("write", ["all", "quorum"])
def test_the_keys_are_written_while_the_nodes_notice_a_fault(cluster3, monkeypatch, write):
    fill, failures = generators.Job.fill, [errors.UnavailableError("not yet noticed")] * 2

    def disturbed(job, report):
        if failures:
            raise failures.pop()
        fill(job, report)

    monkeypatch.setattr(generators.Job, "fill", disturbed)
    bench.run(cluster3, LOAD, seconds=0.1, warmup=0, write=write)
    with cluster3.client() as client:
        assert client.get("bench:00000019", read="all") == b"bench:0000"


def test_a_load_that_begins_late_loses_no_count_and_no_fault(cluster3, monkeypatch):
    drive, done = generators._Worker._drive, []

    def late(worker, *arguments):
        time.sleep(0.5)
        seconds = drive(worker, *arguments)
        done.extend(worker._done)
        return seconds

    def story():
        time.sleep(0.7)
        cluster3.slow_disk("n1", latency=0.001)
        cluster3.slow_disk("n1")

    monkeypatch.setattr(generators._Worker, "_drive", late)
    result = bench.run(cluster3, LOAD, seconds=0.1, warmup=0, during=story)
    assert [result.operations + sum(result.errors.values())] == done
    assert [one.name for one in result.timeline.faults] == ["n1 has a slow disk"]


def test_observe_times_functions_and_counts_their_errors(cluster3):
    calls = []
    with cluster3.client() as client:
        functions = {"<b>$x$": lambda: calls.append(1), "misses": lambda: client.get("no such key")}
        timeline = bench.observe(
            cluster3, functions, seconds=0.1, during=lambda: wait_until(lambda: calls[9:], "calls")
        )
    assert timeline.latencies["<b>$x$"].count == len(calls) >= 10
    assert timeline.latencies["misses"].count == 0 < timeline.errors["misses"]["NOT_FOUND"]
    assert "<b>$x$" in texts(timeline)


def test_other_exceptions_end_the_threads_and_are_raised(cluster3):
    before = threading.active_count()
    with pytest.raises(ZeroDivisionError):
        bench.observe(cluster3, {"bug": lambda: 1 / 0, "idle": lambda: None}, seconds=3600)
    with pytest.raises(ZeroDivisionError):
        bench.observe(cluster3, {"idle": lambda: None}, seconds=3600, during=lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        bench.run(cluster3, LOAD, seconds=3600, warmup=0, during=lambda: 1 / 0)
    assert threading.active_count() == before
    with pytest.raises(errors.InvalidArgumentError, match="a level must be"):
        bench.run(cluster3, LOAD, write="most")


def test_a_long_record_gets_longer_slices_and_loses_no_count():
    long, short = Record(), Record()
    for second in range(3600):
        long.add("puts", second, {1000: 1}, {"BUSY": 2})
    short.add("puts", 0.25, {9000: 1}, {})
    short.merge(long)
    timeline = bench.Timeline(short, ["puts"], [], 0, 3600)
    assert len(timeline.slices) <= SLICES_MAX and timeline.step == pytest.approx(6.4)
    assert timeline.latencies["puts"].count == 3601 and timeline.errors == {"puts": {"BUSY": 7200}}
    assert timeline.slices[0] == bench.Slice("puts", 0, 8, 1, 9, 9, {"BUSY": 14})


def test_during_has_only_the_slices_within_a_fault():
    record = Record()
    for tenth in range(10):
        record.add("gets", tenth / 10 + 0.05, {1000 * tenth + 1000: 1}, {})
    timeline = bench.Timeline(record, ["gets"], [bench.Fault("cut", 0.25, 0.65)], 0, 1)
    part = timeline.during("cut")
    assert [one.p50_us for one in part.slices] == [4, 5, 6] and "cut" in texts(part)
    with pytest.raises(errors.InvalidArgumentError, match="it has 'cut'"):
        timeline.during("other")


def test_a_stall_is_drawn_and_counted_from_its_start_to_its_end():
    record = Record()
    record.add("puts", 0.35, {275_000_000: 1}, {})
    record.add_waits("puts", 0.35, {275_000_000: 1, 99_000_000: 7})
    record.add_waits("puts", 2.55, {1_500_000_000: 4})
    timeline = bench.Timeline(record, ["puts"], [bench.Fault("cut", 1.2, 2)], 0, 3)
    assert [one.waiting for one in timeline.slices] == [1] * 4 + [0] * 6 + [4] * 16 + [0] * 5
    assert "1 done (p50 275 ms, p99 275 ms), 5 waited up to 1.5 s" in texts(timeline)
    assert sum(box.colour == palette.AMBER for box in timeline_picture(timeline, "").boxes) == 20
    assert timeline.during("cut").waits["puts"].count == 4
    record.add("puts", 1000, {1000: 1}, {})  # slices get longer
    assert bench.Timeline(record, ["puts"], [], 0, 1000).waits["puts"].count == 5


@pytest.mark.slow
@pytest.mark.parametrize("timeout", [1, 3], ids=["they fail", "they outlast the run"])
@pytest.mark.parametrize(("kind", "share", "threads"), [("puts", 0, 1), ("gets", 1, 2)])
def test_operations_wait_for_a_hung_node(timeout, kind, share, threads):
    load = bench.Workload(
        10, 2 // threads, threads, read_share=share, missing=True, timeout=timeout
    )
    with dkv.Cluster(1, 1) as cluster:

        def story():
            wait_until(lambda: client.status()["n1"][kind], "the load runs")
            cluster.pause("n1")
            time.sleep(1.3)

        with cluster.client() as client:
            result = bench.run(cluster, load, seconds=0.1, warmup=0, fill=False, during=story)
    assert result.timeline.during("n1 is paused").waits[kind].count >= 2


def test_a_function_waits_even_if_it_fails(cluster3):
    called = threading.Event()

    def fail():
        called.set()
        time.sleep(0.15)
        raise errors.UnavailableError("too late")

    timeline = bench.observe(cluster3, {"f": fail}, seconds=0.01, during=called.wait)
    assert timeline.waits["f"].count == timeline.errors["f"]["UNAVAILABLE"]


@pytest.mark.parametrize(
    ("changes", "levels", "title"),
    [
        ({}, {}, "Puts at level all, gets at level one"),
        ({}, {"write": "one", "read": "quorum"}, "Puts at level one, gets at level quorum"),
        ({"read_share": 0, "if_absent": True}, {}, "Puts at level quorum"),
    ],
)
def test_the_title_names_the_levels(cluster3, changes, levels, title):
    load = dataclasses.replace(LOAD, **changes)
    result = bench.run(cluster3, load, seconds=0.05, warmup=0, **levels)
    assert texts(result)[0] == texts(result.timeline)[0] == repr(result).split(":")[0] == title
