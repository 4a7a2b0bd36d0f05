"""A StatefulSet "db" of real nodes on loopback, with the part of the API that its pods use.

The test plays the controller and the kubelet. tests/lab has the real ones.
"""

import contextlib
import http.client
import itertools
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from manual import free_pair_of_ports
from processes import PATIENCE_S, wait_for_success, wait_until

import dkv
from dkv import tls
from dkv._admin import restart
from dkv._cluster.process import is_locked
from dkv._kubernetes.pod import Pod
from dkv.new_config import PLAIN_DISTANCE

TOKEN = "the-token"
OWNER = {"uid": "first"}
CORE = "/api/v1/namespaces/shop"
SLICES = (
    "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices"
    "?labelSelector=kubernetes.io/service-name%3Ddb"
)
VALUES = {f"key {i}": b"value %d" % i for i in range(200)}


class Request(BaseHTTPRequestHandler):
    def do_GET(self):
        api = self.server
        pods = [{"metadata": {"name": "db-0"}}] * ("db-0" not in api.deleted)
        pods += [
            {"metadata": {"name": name, "deletionTimestamp": time, "ownerReferences": [OWNER]}}
            for name, time in sorted(api.deleted.items())
        ]
        pod = {"spec": {"terminationGracePeriodSeconds": api.grace_s}}
        own = {"metadata": api.metadata, "spec": {"replicas": api.replicas, "template": pod}}
        ends = [{"targetRef": {"name": name}, "zone": zone} for name, zone in api.zones.items()]
        found = {
            "/apis/apps/v1/namespaces/shop/statefulsets/db": api.metadata and own,
            f"{CORE}/pods?labelSelector=app%3Ddb": {"items": pods},
            f"{CORE}/secrets/{api.secret and api.secret['metadata']['name']}": api.secret,
            SLICES: {"items": [{"endpoints": ends or None}]},
        }.get(self.path)
        missing = {"kind": "Status", "details": {"name": self.path.rpartition("/")[2]}}
        self.reply(200 if found else 404, found or missing)

    def do_POST(self):
        sent = self.body()
        if self.path == f"{CORE}/events":
            self.server.events.append(sent)
        elif self.path == f"{CORE}/secrets" and not self.server.secret:
            self.server.secret = sent
        else:
            return self.reply(409, {})
        return self.reply(201, sent)

    def do_PATCH(self):
        assert self.path == f"{CORE}/secrets/db"
        for part, entries in self.body().items():
            self.server.secret[part] |= entries
        self.reply(200, self.server.secret)

    def body(self):
        return json.loads(self.rfile.read(int(self.headers["Content-Length"])))

    def reply(self, status, body):
        is_allowed = self.headers["Authorization"] == f"Bearer {TOKEN}"
        error = self.server.error or (None if is_allowed else 401)
        self.send_response(error or status)
        self.end_headers()
        self.wfile.write(b"no" if error else json.dumps(body).encode())

    def log_message(self, *_):
        pass


class Api(ThreadingHTTPServer):
    """Writes the files of a pod's account into `account`."""

    def __init__(self, account):
        super().__init__(("127.0.0.1", 0), Request)
        self.metadata = OWNER | {"labels": {"app.kubernetes.io/name": "dkv"}}
        """That of the StatefulSet, or None if there is none."""
        self.replicas, self.grace_s, self.deleted, self.zones = 3, 3600, {}, {}
        self.secret, self.events, self.error = None, [], None
        tls.issue(account, {"api": ["127.0.0.1"]})
        shutil.copy(account / "authority.pem", account / "ca.crt")
        (account / "token").write_text(TOKEN)
        (account / "namespace").write_text("shop")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(account / "api.pem", account / "api.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)


def has_all_values(client):
    return client.get_many(list(VALUES)) == list(VALUES.values())


class Step:
    """A running `python -m dkv._kubernetes STEP`, with the processes that it starts."""

    def __init__(self, step, environment, log):
        self._log = log
        command = [sys.executable, "-m", "dkv._kubernetes", step]
        with log.open("a") as file:
            self.process = subprocess.Popen(
                command, env=environment, stderr=file, start_new_session=True
            )

    @property
    def log(self):
        return self._log.read_text()

    def await_log(self, text):
        wait_until(lambda: text in self.log, lambda: f"{text!r} in the log:\n{self.log}")

    def waits(self, reason):
        self.await_log(f"waits to stop: {reason}")
        assert self.process.poll() is None

    def ends(self, status=0):
        wait_until(lambda: self.process.poll() is not None, lambda: f"the end:\n{self.log}")
        assert self.process.returncode == status, self.log

    def kill(self):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(PATIENCE_S)


class StatefulSet(contextlib.ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.directory, self.nodes = directory, {}
        self._serials = itertools.count(10)
        self.address = f"127.0.9.1{{number}}:{self.enter_context(free_pair_of_ports())}"
        self.api = self.enter_context(Api(directory / "account"))
        threading.Thread(target=self.api.serve_forever, args=(0.01,)).start()
        self.callback(self.api.shutdown)
        self.new_certificates()

    def new_certificates(self):
        shutil.rmtree(self.directory / "secret", ignore_errors=True)
        tls.issue(self.directory / "secret", {f"db-{i}": [] for i in range(6)})

    def volume(self, number):
        return self.directory / f"volume-{number}"

    def environment(self, number):
        self.volume(number).mkdir(exist_ok=True)
        founders = (f"db-{i}={self.address.format(number=i)}" for i in range(3))
        return {
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(self.api.server_port),
            "DKV_POD_ACCOUNT": str(self.directory / "account"),
            "DKV_POD_ADDRESS": self.address,
            "DKV_POD_PAUSE_SECONDS": "0",
            "DKV_NODE_ID": f"db-{number}",
            "DKV_NODE_NODES": " ".join(founders),
            "DKV_NODE_TEAMS": "true",
            "DKV_NODE_DATA": str(self.volume(number) / "data"),
            "DKV_NODE_TLS": str(self.directory / "secret"),
            "DKV_TLS": str(self.directory / "secret"),
        }

    def _run(self, step, number, variables):
        log = self.directory / f"{next(self._serials)}-{step}-{number}.log"
        running = Step(step, os.environ | self.environment(number) | variables, log)
        self.callback(running.kill)
        return running

    def start(self, *numbers, **variables):
        for number in numbers:
            self.api.deleted.pop(f"db-{number}", None)
            self.nodes[number] = self._run("start", number, variables)

    def kill(self, *numbers):
        for number in numbers:
            self.nodes.pop(number).kill()
            data = self.volume(number) / "data"
            wait_until(lambda data=data: not is_locked(data), "the node has ended")

    def probe(self, number):
        """The body of the node's reply to its readiness probe, or None if it does not listen."""
        host, port = self.address.format(number=number).split(":")
        context = ssl.create_default_context(cafile=self.directory / "secret/authority.pem")
        context.check_hostname = False
        connection = http.client.HTTPSConnection(
            host, int(port) + PLAIN_DISTANCE, timeout=PATIENCE_S, context=context
        )
        with contextlib.closing(connection), contextlib.suppress(ConnectionError):
            connection.request("GET", "/ready")
            return connection.getresponse().read().decode().strip()
        return None

    def delete(self, number, **variables):
        """Marks a pod as deleted, and returns its preStop hook."""
        self.api.deleted[f"db-{number}"] = f"2030-01-01T00:00:{next(self._serials)}Z"
        return self._run("stop", number, variables)

    def prepare(self, **variables):
        """Returns Helm's job."""
        return self._run("prepare", 0, variables)

    def enter(self, number, monkeypatch):
        """Makes this process part of a pod."""
        for name, value in self.environment(number).items():
            monkeypatch.setenv(name, value)
        return Pod.from_environment()

    def install(self, replicas, **variables):
        """Returns a client of a new cluster that has `VALUES`."""
        self.api.replicas = replicas
        self.start(*range(replicas), **variables)
        self.await_members(replicas)
        client = self.client()  # an earlier one may reach a late starter through a killed pod
        wait_for_success(lambda: client.put_many(VALUES))
        return client

    def client(self):
        seeds = [self.address.format(number=i) for i in range(3)]
        client = self.enter_context(dkv.connect(seeds, tls=self.directory / "secret", lazy=True))
        wait_for_success(client.status)
        return client

    def await_members(self, count):
        """Returns a client once the first `count` pods are the members, and have caught up."""
        client, wanted = self.client(), tuple(f"db-{i}" for i in range(count))
        wait_until(
            lambda: not client.change() and client.nodes == wanted,
            lambda: "\n".join(node.log for node in self.nodes.values()),
        )
        restart.wait(client, PATIENCE_S)
        return client
