"""The timeline of a failed run, as text and as a picture."""

import asyncio
import contextlib
import re
import time
from xml.etree import ElementTree

import pytest
import sim_programs as programs

import dkv
from dkv.sim import explore

HOSTILE = "<script>&$x$\x1b[2J\r\n\x00\u202e漢"


def failure(program, seeds=1):
    (run,) = explore(program, seeds, stop=True, progress=False)
    return run


def texts_of(svg):
    return [one.text for one in ElementTree.fromstring(svg).iterfind("{*}text")]


def test_it_shows_the_unknown_increment_and_its_repetition():
    run = failure(programs.blind_retry, 100)
    assert str(run).startswith(f"seed {run.seed}: AssertionError: 10 visits were counted as")
    unknown = r"! .*(client \d) .*increment\('visits'\) -> \w+Error.*outcome unknown"
    assert re.search(unknown + r".*! [^\n]*\1 .*repeats the call from", str(run), re.DOTALL)
    assert "outcome unknown: it may have been applied" in texts_of(run._repr_svg_())


def test_it_shows_the_holder_that_has_lost_its_lock():
    def program(world):
        slow, fast = world.client(), world.client()
        assert slow.lock("door", ttl=1).acquire()
        with fast.lock("door", timeout=5):
            fast.put("total", 1)
        slow.put("total", 0)
        raise ValueError

    lines = [line.strip() for line in str(failure(program)).splitlines()]
    assert "gets the lock although client 1 has not released it" in lines
    assert re.match(r"! .* client 1  put\('total', 0\)", [x for x in lines if x[0] == "!"][-1])
    assert lines[-1] == "client 1 has lost the lock 'door' to client 2"
    assert sum(line.startswith("!") for line in lines) == 2


@pytest.mark.filterwarnings("ignore:the lock 'door' has ended")
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_taken", [False, True])
def test_the_release_of_a_lost_lock_is_not_shown_as_ok(is_async, is_taken):
    def dawdle():
        time.sleep(2)
        if is_taken:
            assert dkv.connect().lock("door", ttl=60).acquire()

    async def hold():
        async with dkv.aio.connect().lock("door", ttl=1):
            dawdle()

    def program(world):
        if is_async:
            asyncio.run(hold())
        else:
            with world.client().lock("door", ttl=1):
                dawdle()
        with world.client().lock("gate"):
            raise ValueError

    text = str(failure(program))
    note = "lost the lock 'door' to client 2" if is_taken else "expired before this release"
    assert re.search(rf"! .*lock\.release\('door'\) -> False\n.*{note}", text)
    assert text.endswith("lock.release('gate') -> ok")


def test_a_long_run_keeps_the_notes_and_the_end():
    def program(world):
        client = world.client(write="quorum", timeout=1)
        for number in range(300):
            if number == 150:
                world.partition(world.nodes, {client}, one_way=True)
            with contextlib.suppress(dkv.Error):
                client.put("even" if number % 2 == 0 else "odd", number)
            world.heal()
        raise ValueError("line\n" * 1000)

    run = failure(program)
    text = str(run)
    assert len(text.splitlines()) < 80
    for part in (
        "put('even', 150)",
        "outcome unknown",
        "partition",
        "put('odd', 299)",
        "more rows",
    ):
        assert part in text
    assert str(run.timeline(rows=1000)).count("  put(") == 300
    assert "even" not in str(run.timeline("odd"))
    with pytest.raises(dkv.InvalidArgumentError, match="rows must be at least 1"):
        run.timeline(rows=0)


def hostile(world):
    client = world.client()
    client.put(HOSTILE, HOSTILE)
    client.put(b"\xff\x07", b"\xfe" * 100_000)
    with contextlib.suppress(KeyError):
        client.get(HOSTILE + "?")
    raise ValueError(HOSTILE + "\ud800")


def test_keys_values_and_errors_stay_text():
    runs = explore(hostile, 2)
    shown = r"<script>&$x$\x1b[2J\r\n\x00\u202e漢"
    for lines in (str(runs[0]).split("\n"), texts_of(runs[0]._repr_svg_())):
        assert all(line.isprintable() and len(line) < 120 for line in lines)
        assert f"put('{shown}'," in "".join(lines)
        assert r"put('\xff\x07'," in "".join(lines)
    assert "<script>" not in runs._repr_html_()
    assert repr(runs).replace("\n", "").isprintable()


@pytest.mark.slow
def test_untrusted_notebooks_get_a_png():
    png, size = failure(hostile)._repr_png_()
    assert png.startswith(b"\x89PNG")
    assert size["width"] < 900


def test_the_list_of_runs_shows_the_seeds_of_each_error():
    runs = explore(lambda world: 1 / (world.seed % 2), 14)
    assert "7  0 2 4 6 8 and 2 more  ZeroDivisionError: division by zero" in repr(runs)
    assert repr(runs[:1]).startswith("1 failed run\n")
    assert "<td" in runs._repr_html_()
    assert repr(explore(lambda world: None, 1)) == "[]"


def test_a_stall_names_the_clients_that_wait():
    def program(world):
        client = world.client(write="quorum")
        world.chaos()
        for number in range(40):
            with contextlib.suppress(dkv.Error):
                client.put("key", number)
        assert not any(one.name == "stall" for one in world._log.faults)

    assert "stall program (client 1)" in str(failure(program, 100).timeline("another key"))
