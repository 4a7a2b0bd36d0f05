"""Common mistakes get a hint."""

import pytest

import dkv


def test_set_with_a_value_points_to_put(client3):
    for options in ({}, {"ex": 5}):
        with pytest.raises(TypeError, match=r"put\(key, value\)"):
            client3.set("k", "v", **options)


def test_a_watch_of_a_pattern_warns(client3):
    with pytest.warns(UserWarning, match="no pattern") as caught:
        client3.watch("user:*").close()
        client3.mapping("user:").watch("*").close()
    assert [warning.filename for warning in caught] == [__file__] * 2


@pytest.mark.parametrize(
    "command", [("SET", "data"), ("SET", "sixteen letters!"), ("RPUSH", "item")]
)
def test_a_lock_on_other_data_says_so(client3, command):
    client3.delete("report")
    client3.command(command[0], "report", command[1])
    with (
        pytest.warns(RuntimeWarning, match="other data") as caught,
        pytest.raises(dkv.TimeoutError, match="other data"),
        client3.lock("report", timeout=0.05),
    ):
        pass
    assert [warning.filename for warning in caught] == [__file__]


@pytest.mark.filterwarnings("error")
def test_a_lock_that_waits_for_a_lock_does_not_warn(client3):
    with (
        client3.lock("taken"),
        pytest.raises(dkv.TimeoutError, match=r"0\.05 s$"),
        client3.lock("taken", timeout=0.05),
    ):
        pass
