"""Publish and subscribe while another node fails (csrc/node/fanout.h)."""

import pytest
import redis

import dkv

pytestmark = pytest.mark.slow

SCRIPT = "redis.call('incr', KEYS[1]) redis.call('publish', 'room', ARGV[1])"


def test_subscribers_outlast_the_faults_of_a_silent_node():
    with (
        dkv.Cluster(3, 3) as cluster,
        redis.from_url(f"redis://{cluster.plain_address('n1')}") as client,
        client.pubsub() as listener,
    ):

        def publish():
            pipeline = client.pipeline(transaction=False)
            for i in range(500):
                pipeline.publish("room", i)
            assert pipeline.execute() == [1] * 500
            client.eval(SCRIPT, 1, "count", 500)
            assert client.pipeline().incr("count").publish("room", 501).execute()[1] == 1
            heard = [listener.get_message(timeout=60)["data"] for _ in range(502)]
            assert heard == [b"%d" % i for i in range(502)]

        listener.psubscribe("*:news")  # it could match events, but they are off
        listener.get_message(timeout=60)
        listener.subscribe("room")
        listener.get_message(timeout=60)
        publish()
        for begin, end in (cluster.kill, cluster.start), (cluster.pause, cluster.resume):
            begin("n3")
            publish()
            end("n3")
            cluster.wait_ready()
            publish()
