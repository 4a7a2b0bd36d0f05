"""Every timeout of the Python package ends or is refused, also at the edges of its range."""

import asyncio
import contextlib
import math
from datetime import timedelta

import pytest
from click.testing import CliRunner

import dkv
import dkv.aio
import dkv.bench
from dkv.cli.status import status

TINY = [0, 1e-300, 0.0005, 0.001, timedelta(microseconds=1)]
HUGE = [2**32 / 1000, 2**63, 1e308, 10**400, math.inf, timedelta.max]
WRONG = [-1e-300, -1, -math.inf, -(10**400), math.nan, timedelta(seconds=-1)]


def test_a_request_has_a_millisecond_to_a_minute(client3):
    calls = [
        lambda timeout: client3.get("edge", timeout=timeout),
        lambda timeout: client3.put("edge", "1", timeout=timeout),
        lambda timeout: client3.increment("edge", timeout=timeout),
        lambda timeout: client3.command("LLEN", "no list", timeout=timeout),
        lambda timeout: client3.get_many(["edge"], timeout=timeout),
        lambda timeout: client3.status(timeout=timeout),
    ]
    client3.put("edge", "1")
    for call in calls:
        with contextlib.suppress(dkv.TimeoutError, dkv.UnavailableError):
            call(0.001)
        call(60)
        for timeout in [0, 0.0009, 60.001, *HUGE, *WRONG]:
            with pytest.raises(dkv.InvalidArgumentError, match="timeout"):
                call(timeout)


def test_the_shortest_waits_end(client3):
    with client3.lock("taken", ttl=600):
        for timeout in TINY:
            assert not client3.lock("taken", timeout=timeout).acquire()
            with pytest.raises(dkv.TimeoutError), client3.watch("still", timeout=timeout) as watch:
                list(watch)


def test_the_shortest_and_longest_waits_work_with_asyncio(cluster3):
    async def main():
        async with dkv.aio.connect(list(cluster3.addresses.values())) as client:
            for timeout in HUGE:
                async with client.watch("still", timeout=timeout) as watch:
                    assert not (await anext(watch)).exists
            for timeout in TINY:
                with pytest.raises(dkv.TimeoutError):
                    async with client.watch("still", timeout=timeout) as watch:
                        async for _ in watch:
                            pass

    asyncio.run(main())


def test_a_long_wait_has_no_limit(cluster3, client3):
    for timeout in HUGE:
        cluster3.wait_ready(timeout)
        assert client3.transaction(lambda t: t.get("still", None), timeout=timeout) is None
        with client3.lock("free", timeout=timeout), client3.watch("still", timeout=timeout) as w:
            assert not next(w).exists


def test_a_wrong_timeout_is_refused_before_anything_happens(cluster3, client3):
    calls = [
        lambda timeout: client3.lock("free", timeout=timeout),
        lambda timeout: client3.watch("still", timeout=timeout),
        lambda timeout: client3.transaction(lambda t: pytest.fail("it ran"), timeout=timeout),
        lambda timeout: cluster3.wait_ready(timeout),
        lambda timeout: cluster3.restart("n1", timeout=timeout),
        lambda timeout: cluster3.rolling_restart(timeout=timeout),
    ]
    pid = cluster3.pid("n1")
    for call in calls:
        for timeout in WRONG:
            with pytest.raises(dkv.InvalidArgumentError, match="timeout"):
                call(timeout)
    assert cluster3.pid("n1") == pid


def test_commands_and_benchmarks_refuse_nan(cluster3):
    address = cluster3.address("n1")
    result = CliRunner().invoke(status, ["--connect", address, "--timeout", "nan"])
    assert result.exit_code == 2 and "not a number of seconds" in result.output
    for name in ("seconds", "warmup"):
        with pytest.raises(dkv.InvalidArgumentError, match=name):
            dkv.bench.run(address, dkv.bench.Workload(), **{name: math.nan})
