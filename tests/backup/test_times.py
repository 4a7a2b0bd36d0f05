"""`--at` takes times as people and logs write them, and never guesses."""

import time
from datetime import datetime, timedelta, timezone

import pytest
from archives import command, save

import dkv
from dkv import backup
from dkv._backup import times
from dkv._backup.history import time_text

NOW = datetime(2027, 1, 3, 0, 30)


@pytest.fixture(autouse=True)
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def test_times_ago():
    for minutes, texts in {
        0: "now|0s",
        10: "10m|10 min|10m ago|10 minutes ago| 10  Mins Ago|-10m|now-10m|600 seconds ago|600000ms",
        30: "half an hour ago",
        90: "1h30m|1.5 hours ago|an hour and 30 minutes ago|1 hr, 30 min",
        10080: "a week ago|7 days ago|1w",
    }.items():
        for text in texts.split("|"):
            assert times.parse(text) == timedelta(minutes=minutes), text


TIMESTAMPS = {
    "2027-01-02T13:00:00.000Z": """
        yesterday 14:00 | Yesterday at 2pm | 14:00 yesterday | saturday 14:00 | 13:00 UTC
        2027-01-02 14:00 | 2027-01-02T13:00:00Z | 2027-01-02t13:00z | 20270102T130000Z
        2027-01-02 13:00:00+00 | 2027-01-02 18:30+05:30 | 2027-01-02 15:00 UTC+2
        2027/01/02 14:00:00 | Jan  2 14:00:00 | January 2nd, 2027 2:00 PM | 2027-01-02 05:00 PST
        Sat Jan  2 13:00:00 UTC 2027 | Sat 2027-01-02 14:00:00 CET | Sat, 02 Jan 2027 13:00:00 GMT
        [02/Jan/2027:08:00:00 -0500] | 2027-01-02 14:00:00 +0100 CET | @1798894800 | 1798894800
        2027-01-02_13:00:00Z | 2027-01-02 1400+0100 | 2027-01-02 2:00 pm
        yesterday 14:00 Europe/Berlin | 2027-01-02 08:00 America/New_York
        Sat Jan 02 2027 14:00:00 GMT+0100 (Central European Standard Time)""",
    "2027-01-02T13:00:00.123Z": """
        2027-01-02 14:00:00,123 | 2027-01-02T13:00:00.123456789Z | 7:M 02 Jan 2027 14:00:00.123
        1798894800.123 | 1798894800123 | 1798894800123456 | 2027-01-02 13:00:00.123 UTC""",
    "2027-01-02T23:10:00.000Z": "0:10 | today 00:10 | 12.10am",
    "2026-12-31T11:00:00.000Z": "Dec 31 12:00:00 | 31.12.2026 12:00 | 12/31/2026 noon",
    "2026-07-01T10:00:00.000Z": "2026-07-01 12:00 | 2026-07-01 12:00 CEST",
}


def test_timestamps():
    for wanted, texts in TIMESTAMPS.items():
        for text in texts.strip().replace("\n", "|").split("|"):
            assert time_text(times.parse(text, NOW).astimezone(timezone.utc)) == wanted, text


@pytest.mark.parametrize(
    ("texts", "advice"),
    [
        ("01/02/2027 14:00|02.01.2027 14:00|26-12-25 14:00|14:00 1/2", "YEAR-MONTH-DAY"),
        ("270102 14:00:00|26-Dec-25 14:00", "YEAR-MONTH-DAY"),
        ("yesterday|2027-01-02|friday", "add a time of day"),
        ("2027-01-02 14:00 IST", "replace IST with an offset"),
        ("2027-01-02 14:00 CET+1|14:00 UTC Europe/Berlin", "two time zones"),
        ("2026-10-25 02:30|2026-03-29 02:30", "the clocks changed"),
        ("2026-11-01 01:30 America/New_York", "the clocks changed then: add -0400 or -0500"),
        ("14:00 Europe/Atlantis", "unknown zone"),
        ("|10|inf|in 10 minutes|1 month ago|25:00|Jan 2027 14:00|9999999999999d", "is not a time"),
        ("yesterday 2027-01-01 14:00|tomorrow 14:00", "is not a time"),
    ],
)
def test_an_unclear_time_gets_advice(texts, advice):
    for text in texts.split("|"):
        with pytest.raises(dkv.InvalidArgumentError, match=advice):
            times.parse(text, NOW)


def test_a_moment_is_printed_in_utc_and_local_time_and_either_selects_it(cluster3, client, url):
    first, latest = save(client, url), save(client, url)
    here = first.astimezone()
    local = f"{here:%F %T}.{here.microsecond // 1000:03} {here:%Z}"
    for where, *words in (
        (None, "backup", "status", url),
        (None, "backup", "verify", url, "--at", local),
        (cluster3, "restore", url, "--at", time_text(first)),
        (cluster3, "restore", url, "--at", "1d"),
    ):
        assert f"{time_text(first)} (local time {local}, " in command(where, *words)[1]
    assert [backup.verify(url, at=at).time for at in (local, "latest")] == [first, latest]


def test_a_restore_to_yesterday_can_be_resumed_after_midnight():
    assert times.At.of("yesterday 14:00").name == "yesterday 14:00"


def test_a_datetime_needs_a_zone(url):
    with pytest.raises(dkv.InvalidArgumentError, match="needs a time zone"):
        backup.verify(url, at=NOW)
