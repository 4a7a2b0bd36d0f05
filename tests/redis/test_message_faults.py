"""Publish and subscribe while another node fails (csrc/core/pubsub/fanout.h)."""

import contextlib
import signal

import pytest
import redis
from processes import Running, free_ports, wait_until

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


def test_clients_outlast_the_cancellation_of_a_change_whose_new_node_hangs(monkeypatch, tmp_path):
    monkeypatch.setenv("DKV_TEST_LATE_MS", "4000")
    with (
        free_ports(3) as ports,
        dkv.Cluster(4, 3) as cluster,
        cluster.client(timeout=60) as client,
        contextlib.ExitStack() as stack,
    ):
        own, plain, absent = (f"127.0.0.1:{port}" for port in ports)

        def send(node, *command):
            """Uses a new connection, which never reconnects."""
            host, port = (plain if node == "n5" else cluster.plain_address(node)).split(":")
            connection = redis.Connection(host=host, port=int(port), socket_timeout=60, protocol=2)
            stack.callback(connection.disconnect)
            connection.send_command(*command)
            return connection

        def publish(node):
            send(node, "PUBLISH", "room", node).read_response()
            assert [one.read_response()[2] for one in listeners] == [node.encode()] * 3

        listeners = [send(node, "SUBSCRIBE", "room") for node in ("n1", "n2", "n3")]
        assert [one.read_response()[0] for one in listeners] == [b"subscribe"] * 3
        worker = send("n4", "BLPOP", "jobs", 0)
        file = tmp_path / "n5.yaml"
        file.write_text(f"join: '{cluster.address('n1')}'\nnode: n5\ndata: n5\n")
        new = Running(tmp_path / "n5.log", "--config", file)
        stack.callback(new.close)
        members = [dkv.Member("n5", own, plain=plain), dkv.Member("n6", absent)]
        with pytest.raises(dkv.Error, match="goes on"):
            client.plan(add=members).apply(timeout=1)
        new.await_log("listening")
        publish("n5")
        new.process.send_signal(signal.SIGSTOP)
        client.cancel_change()
        ended = "all keys are where they belong"
        wait_until(lambda: all(ended in cluster.logs(f"n{i}") for i in range(1, 5)), ended)
        publish("n4")
        send("n1", "RPUSH", "jobs", "job").read_response()
        assert worker.read_response() == [b"jobs", b"job"]
