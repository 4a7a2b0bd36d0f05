"""The cluster's settings: CONFIG SET and GET, and the way of dkv's own client."""

import pytest
import redis
from processes import wait_for_success
from redis_clients import connect

import dkv
from dkv._admin.cluster_keys import change_settings, read_settings

EVENTS = "notify-keyspace-events"


def test_settings_hold_for_all_nodes_and_outlast_deaths_and_restarts(tmp_path):
    with dkv.Cluster(4, 3, directory=tmp_path) as cluster:
        first = connect(cluster, "n1")
        assert first.config_get(EVENTS) == {EVENTS: ""}
        pipe = first.pipeline(transaction=False).config_set(EVENTS, "Egx").config_get("notify*")
        assert pipe.execute() == [True, {EVENTS: "gxE"}]
        assert first.dbsize() == 0 and first.keys() == [] and first.flushall()
        for node in cluster.nodes:
            assert connect(cluster, node).config_get("*")[EVENTS] == "gxE"

        cluster.kill("n1")
        with cluster.client() as client:
            wait_for_success(lambda: change_settings(client, {EVENTS: "KA", "cache-3": "99"}))
        cluster.kill("n2")
        cluster.kill("n3")
        alone = connect(cluster, "n4")
        assert EVENTS not in alone.config_get("*")
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            alone.config_get(EVENTS)

        cluster.kill("n4")
        for node in cluster.nodes:
            cluster.start(node, wait=False)
        cluster.wait_ready()
        with cluster.client() as client:
            wait_for_success(lambda: read_settings(client))
            assert read_settings(client) == {EVENTS: "KA", "cache-3": "99"}
        assert connect(cluster, "n1").config_get(EVENTS) == {EVENTS: "AK"}


def test_bad_settings_and_other_commands_change_nothing(cluster3):
    for words, error in [(["Q"], "letters"), (["En"], "new keys"), (["E", "save", ""], "alone")]:
        with pytest.raises(redis.ResponseError, match=error):
            connect(cluster3).config_set(EVENTS, *words)
    with cluster3.client() as client:
        before = read_settings(client)
        for field, value, error in [("cache-16", "1", "no such"), ("cache-1", "-1", "budget")]:
            with pytest.raises(dkv.InvalidArgumentError, match=error):
                change_settings(client, {"cache-2": "5", field: value})
        for words in "SET settings x", "DEL settings", "SET libraries x", "HGETALL other":
            with pytest.raises(dkv.InvalidArgumentError, match="no such database"):
                client._native.cluster_command(words.split()[1], [words.split()], 0, 5000)
        assert read_settings(client) == before


def test_settings_need_feature_level_4(level_3):
    assert connect(level_3).config_get(EVENTS) == {}
    with pytest.raises(redis.ResponseError, match="upgrade finish"):
        connect(level_3).config_set(EVENTS, "Egx")
