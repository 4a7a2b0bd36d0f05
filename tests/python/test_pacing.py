"""What a client sends when nodes are slow or busy. The nodes are mocks."""

import os
import random
from types import SimpleNamespace

import pytest

import dkv
from dkv._client import pace, port, stages, streaming
from dkv._client.drivers import complete
from dkv._client.pace import FIRST_BYTES, LEAST_BYTES, MOST_BYTES, Pace

MIB = 1 << 20


@pytest.fixture
def clock(monkeypatch):
    async def sleep(seconds):
        made.now += seconds

    made = SimpleNamespace(now=1.0, monotonic=lambda: made.now, sleep=sleep)
    for module in (pace, streaming):
        monkeypatch.setattr(module, "time", made)
    return made


def fill(window, call="call"):
    return list(iter(lambda: window.begin(call, MIB // 4), None))


@pytest.mark.parametrize("speed", [1 * MIB, 10 * MIB, 1000 * MIB])
def test_the_limit_follows_the_speed_of_the_nodes(clock, speed):
    window, queue, longest = Pace(), [], 0
    for _ in range(1000):
        queue += fill(window)
        clock.now += queue[0].size / speed
        longest = max(longest, clock.now - queue[0].began)
        window.end(queue.pop(0))
    wanted = min(max(speed * pace.TARGET_S, LEAST_BYTES), MOST_BYTES)
    assert wanted / 2 <= window.limit <= wanted * 1.25 and longest <= 2


def test_the_limit_starts_over_after_a_rest(clock):
    window = Pace()
    for turn in fill(window):
        window.end(turn, is_refused=True)
    assert window.limit == LEAST_BYTES
    clock.now += 2 * pace.IDLE_S
    assert window.limit == FIRST_BYTES


def test_requests_that_overtake_another_do_not_raise_the_limit():
    window = Pace()
    assert window.begin("slow", FIRST_BYTES // 2)
    for _ in range(5):
        window.end(window.begin("quick", FIRST_BYTES // 2))
    assert window.limit <= FIRST_BYTES


def test_a_request_above_the_limit_runs_alone(clock):
    window = Pace()
    assert window.begin("call", 64 * MIB) and not window.begin("call", 1)


def test_calls_take_turns(clock):
    window, one, other = Pace(), object(), object()
    turns = fill(window, one)
    assert not fill(window, other)
    window.end(turns[0])
    assert not fill(window, one) and fill(window, other)


def test_requests_that_hang_or_belong_to_the_parent_process_leave_room(clock, monkeypatch):
    window = Pace()
    fill(window)
    clock.now += pace.STALE_S + 1
    assert fill(window)
    monkeypatch.setattr(os, "getpid", lambda: -1)
    assert fill(window)


def commands(text):
    return [line.encode().split() for line in text.split("; ")]


def busy():
    return dkv.BusyError("busy", outcome="not applied")


@pytest.mark.parametrize(
    ("text", "again"),
    [  # ! was refused, and ? has an unknown outcome
        ("!SET a 1; SET b 1; !INCR c", [0, 2]),
        ("!SET a 1; !SET a 2", [0, 1]),
        ("SET a 1; !SET a 2", [1]),
        ("!SET a 1; SET a 2", []),
        ("!SET a 1; ?SET a 2", []),
        ("?INCR a", []),
        ("!GET a; SET a 2", []),
        ("!SET a 1; GET a; GET b", [0, 1]),
        ("!SET a 1; GET a; SET a 2", []),
        ("!SET a 1; MGET a b", []),
        ("!SET a 1; !MSET a 2 b 2; SET b 3", [0]),
        ("!SET job 1; RPUSH jobs job", []),
        ("!SET job 1; !RPUSH jobs job", [0, 1]),
        ("!SET job 1; SET job 2; !RPUSH jobs job", [2]),
        ("!DEL old; RPUSH jobs job", [0]),
        ("!RPUSH a 1; RPUSH b 1", [0]),
        ("!SET a 1; EVAL script 1 b; !SET c 1", [2]),
        ("!EVAL script 1 b; GET a", []),
        ("!SET a 1; FLUSHDB", []),
    ],
)
def test_a_refused_command_is_repeated_only_in_order(text, again):
    errors = {"!": busy(), "?": dkv.TimeoutError("late", outcome="unknown")}
    answers = [errors.get(line[0], 1) for line in text.split("; ")]
    part = commands(text.replace("!", "").replace("?", ""))
    assert streaming.to_repeat(part, answers, 0) == again


def run(clock, listed, send):
    pool = SimpleNamespace(pace=Pace(), driver=clock)
    client = SimpleNamespace(_port=pool, _ms=lambda _: 5000, database=0)
    return complete(streaming.Stream(client, listed, None, writes=True).run(send))


def stream(clock, answer, count):
    """Each part takes a second, and the timeout is five. Returns the keys sent, and the answers."""

    async def send(part):
        clock.now += 1
        sent.extend(int(command[1]) for command in part)
        return [answer(int(command[1])) for command in part]

    sent, listed = [], [[b"SET", b"%d" % i, bytes(MIB)] for i in range(count)]
    return sent, run(clock, listed, send)


def test_a_pipeline_outlasts_its_timeout_while_commands_complete(clock):
    refusals = dict.fromkeys(range(20), 2)

    def answer(key):
        refusals[key] -= 1
        return busy() if refusals[key] >= 0 else key

    assert stream(clock, answer, 20) == (sorted([*range(20)] * 3), [*range(20)])


def test_a_pipeline_gives_up_when_nothing_completes_for_its_timeout(clock):
    sent, answers = stream(clock, lambda key: busy() if key else "OK", 20)
    assert set(sent) == {0, 1} and answers[0] == "OK"
    assert [(type(one), one.outcome) for one in answers[1:]] == [
        (dkv.BusyError, "not applied")
    ] * 19


@pytest.mark.parametrize(
    "text",
    [  # each for many numbers
        "SET a{0} 1; GET a{0}; SET a{0} 2",
        "HSET job{0} f 1; PEXPIRE job{0} 9; LPUSH jobs {0}",
        "DEL a{0}; RPUSH a{0} 1; INCR total",
        "GET a{0}; EXISTS a{0}; INCR a{0}",
    ],
)
def test_a_long_pipeline_repeats_every_refused_command_in_order(clock, text):
    """The node refuses a tenth of its requests, which are one or more commands of one key."""

    async def send(part):
        answers, shared = [], None
        for command in part:
            if command[1] != shared:
                is_refused = dice.random() < 0.1
                shared = None if command[0] in (b"SET", b"GET", b"DEL", b"EXISTS") else command[1]
            answers.append(busy() if is_refused else places[id(command)])
            applied.extend(() if is_refused else [answers[-1]])
        return answers

    dice, applied = random.Random(1), []
    listed = [command for i in range(200) for command in commands(text.format(i))]
    places = {id(command): at for at, command in enumerate(listed)}
    assert run(clock, listed, send) == list(range(len(listed)))
    when = {at: moment for moment, at in enumerate(applied)}
    for later, (name, key, *_) in enumerate(listed):
        for at, earlier in enumerate(listed[:later]):
            follows = earlier[1] == key and name != b"EXISTS"
            if follows or (name == b"LPUSH" and earlier[0] == b"HSET"):
                assert when[at] < when[later]


@pytest.mark.parametrize("last", ["MGET a b", "EVAL script 1 a", "GET", "sort_ro a BY *"])
def test_a_pipeline_with_other_keys_is_not_sorted(last):
    listed = [command for i in range(200) for command in commands(f"SET {i} 1; GET {i}")]
    assert stages.stages_of(listed).ends == [200, 400]
    assert stages.stages_of(listed + commands(last)) is None


def test_a_long_chain_does_not_take_a_round_trip_for_each_command():
    assert stages.stages_of(commands("SET a 1; GET a") * 200) is None


def test_nothing_follows_a_part_without_a_reply(clock):
    sent, answers = stream(clock, lambda _: port._lost("n1", TimeoutError()), 3)
    assert sent == [0]
    assert [one.outcome for one in answers] == ["unknown", "not applied", "not applied"]
