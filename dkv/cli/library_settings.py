"""The failover settings that `dkv files celery` and its siblings print.

Each text uses the nodes as Sentinels, which need the same login and TLS as the master. No text
contains a password: the application reads it from its environment. docs/reference/libraries.md
explains the values.
"""

import json
import shlex
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import dkv
from dkv import errors, tls
from dkv.cli import celery_transport, sidekiq_fetch

SENTINELS_MAX = 5


@dataclass(frozen=True)
class Access:
    """How an application reaches the cluster."""

    addresses: list[str]
    database: int
    user: str | None
    files: tls.Files

    @property
    def places(self) -> list[tuple[str, int]]:
        """The addresses as hosts and ports."""
        parts = (address.rpartition(":") for address in self.addresses)
        return [(host.strip("[]"), int(port)) for host, _, port in parts]

    @property
    def has_tls(self) -> bool:
        """Whether the client port is encrypted."""
        return any(self.files)


def sentinels(ring: "dkv.Ring") -> list[str]:
    """A few client ports, on different hosts if possible. The usual master comes last."""
    seen: Counter[str] = Counter()
    ranks = {}
    for member in ring.members:
        if member.plain:
            seen[member.host] += 1
            ranks[member.plain] = seen[member.host]
    if not ranks:
        raise errors.PreconditionError(
            "Redis libraries need nodes with a client port (`plain` in the configuration)"
        )
    return sorted(ranks, key=ranks.__getitem__)[:SENTINELS_MAX][::-1]


def access_of(client: "dkv.Client", user: str | None, certs: str | None) -> Access:
    """The access of `client`, with another user or directory of certificates if they are given."""

    def placed(file: str | None) -> str | None:
        return file and str(
            PurePosixPath(certs, Path(file).name) if certs else Path(file).absolute()
        )

    user = user or client._login[0]
    certificate, key, authority = map(placed, client._files)
    if authority and any(one and one.settings.get("plain_tls") for one in client.status().values()):
        if not user:
            raise errors.InvalidArgumentError(
                "the client port has no TLS, so the application needs a password: add --user NAME"
            )
        authority = None
    files = (None, None, authority) if user else (certificate, key, authority)
    return Access(sentinels(client.ring), client.database, user, files)


def _quoted(text: str) -> str:
    """A string literal for Python and JavaScript."""
    return json.dumps(text, ensure_ascii=False)


def _block(brackets: str, items: list[str], indent: int) -> str:
    """A list or a dictionary with one item on each line."""
    lines = "".join(f"{' ' * indent}{item},\n" for item in items)
    return f"{brackets[0]}\n{lines}{brackets[1]}" if items else brackets


# ---- Python ----


def _redis_py(access: Access, imports: str) -> str:
    """Defines `_login`, `_tls` and `_sentinel`, which are arguments for redis-py."""
    login, files = [], []
    if access.user:
        imports = imports if "import os\n" in imports else f"import os\n{imports}"
        login = [f'"username": {_quoted(access.user)}', '"password": os.environ["DKV_PASSWORD"]']
    if access.has_tls:
        names = ("ssl_certfile", "ssl_keyfile", "ssl_ca_certs")
        files = [f'"{n}": {_quoted(f)}' for n, f in zip(names, access.files, strict=True) if f]
        files += ['"ssl_cert_reqs": "required"', '"ssl_check_hostname": True']
    return f"""\
{imports}_login = {_block("{}", login, 4)}
_tls = {_block("{}", files, 4)}
_sentinel = {{
    "socket_timeout": 0.5,
    "socket_connect_timeout": 0.5,
    "retry": None,
    "ssl": {access.has_tls},
    **_tls,
    **_login,
}}"""


def _with_retries(access: Access) -> str:
    """Also defines `_nodes` and `_master`, for libraries that don't retry by themselves."""
    imports = "import redis.backoff\nimport redis.retry\nimport redis.sentinel\n\n"
    nodes = [f"({_quoted(host)}, {port})" for host, port in access.places]
    return f"""\
{_redis_py(access, imports)}
_nodes = {_block("[]", nodes, 4)}


class _Connection(redis.sentinel.SentinelManaged{"SSL" * access.has_tls}Connection):
    def send_packed_command(self, *args, **kwargs):
        self.connect()  # finds the new master; redis-py would retry at the failed one
        super().send_packed_command(*args, **kwargs)


_master = {{
    "connection_class": _Connection,
    "retry": redis.retry.Retry(redis.backoff.ConstantBackoff(0.2), 2),
    "socket_timeout": 3,
    "socket_connect_timeout": 1,
    "db": {access.database},
    **_tls,
    **_login,
}}"""


def celery(access: Access) -> str:
    """A configuration module, for the broker and the result backend."""
    imports = "import contextlib\nimport functools\nimport os\nimport socket\nimport time\n"
    prefix = ""
    urls = [_quoted(f"sentinel://{address}/{access.database}") for address in access.addresses]
    security = "broker_use_ssl = redis_backend_use_ssl = _tls\n" if access.has_tls else ""
    if access.user:  # kombu forgets `broker_password` when it switches to the next URL
        imports += "import urllib.parse\n"
        prefix = '_auth = ":".join(urllib.parse.quote(one, safe="") for one in _login.values())\n'
        urls = ["f" + url.replace("//", "//{_auth}@") for url in urls]
    imports += """\
import uuid
import weakref
from datetime import datetime
from queue import Empty

import redis.sentinel
from celery.backends.redis import SentinelBackend
from kombu.transport import redis as kombu_redis
from kombu.transport import virtual
from kombu.utils.json import dumps, loads

"""
    return f"""\
# Save as celeryconfig.py, and call app.config_from_object("celeryconfig").
# Start workers under a supervisor that restarts them.
{_redis_py(access, imports)}
{prefix}_urls = {_block("[]", urls, 4)}

broker_url = ";".join(_urls)
broker_transport_options = {{
    "master_name": "mymaster",
    "sentinel_kwargs": _sentinel,
    "socket_timeout": 3,
    "socket_connect_timeout": 1,
    "unacked_restore_interval": 1,
    "visibility_timeout": 3600,  # must exceed your longest countdown plus your longest job
}}
broker_channel_error_retry = True
task_acks_late = True  # the job of a worker that dies runs again after visibility_timeout
{security}
# Uncomment the next line if you need the results of tasks.
# result_backend = broker_url
result_backend_transport_options = {{"master_name": "mymaster", "sentinel_kwargs": _sentinel}}
result_backend_always_retry = True
redis_socket_timeout = 3
redis_socket_connect_timeout = 1
override_backends = {{"sentinel": f"{{__name__}}:_Results"}}


class _Results(SentinelBackend):
    def _get_pool(self, **params):
        pool = super()._get_pool(**params)
        pool.connection_class = _TLSConnection if _tls else _Connection
        return pool

    def _with_room(self, write, args, options):
        try:
            return write(*args, **options)
        except redis.OutOfMemoryError:
            self.ensure(_ask_for_room, (self.client, self.get_key_for_group("all", ".room")))
            return write(*args, **options)

    def store_result(self, *args, **options):
        return self._with_room(super().store_result, args, options)

    def on_chord_part_return(self, *args, **options):
        return self._with_room(super().on_chord_part_return, args, options)

    class ResultConsumer(SentinelBackend.ResultConsumer):
        checked, moved = 0, False

        def _reconnect_pubsub(self):
            super()._reconnect_pubsub()
            self.checked, self.moved = time.monotonic(), True

        def drain_events(self, timeout=None):  # without this, result.get() stays at a hung node
            super().drain_events(timeout)
            link = getattr(self._pubsub, "connection", None)
            if link and time.monotonic() > self.checked + 1:
                with self.reconnect_on_error():
                    if (link.host, link.port) != link.connection_pool.get_master_address():
                        raise redis.ConnectionError("another node is the master now")
                    if self.moved and (keys := list(self.subscribed_to)):
                        # Celery misses results that are stored while it resubscribes.
                        for meta in filter(None, self.backend.mget(keys)):
                            self.on_state_change(self.backend.decode_result(meta), None)
                    self.moved = False
                self.checked = time.monotonic()


{celery_transport.TEXT}"""


def rq(access: Access) -> str:
    """A configuration module for workers, with a connection for producers."""
    return f"""\
# Save as rq_settings.py, and enqueue with Queue(connection=rq_settings.connection).
# Start workers under a supervisor, with: rq worker --config rq_settings --worker-ttl 20
{_with_retries(access)}

SENTINEL = {{
    "INSTANCES": _nodes,
    "MASTER_NAME": "mymaster",
    "SENTINEL_KWARGS": _sentinel,
    "CONNECTION_KWARGS": _master,
}}
_sentinels = redis.sentinel.Sentinel(_nodes, sentinel_kwargs=_sentinel, **_master)
connection = _sentinels.master_for("mymaster")
"""


def django(access: Access) -> str:
    """The cache. With rediss://, redis-py would choose connections that ignore Sentinel."""
    return f"""\
# Add to settings.py. This needs django-redis, because Django's own backend cannot fail over.
{_with_retries(access)}

CACHES = {{
    "default": {{
        "BACKEND": "django_redis.cache.RedisCache",
        "LOCATION": "redis://mymaster",
        "OPTIONS": {{
            "CONNECTION_FACTORY": "django_redis.pool.SentinelConnectionFactory",
            "CONNECTION_POOL_KWARGS": _master,
            "SENTINELS": _nodes,
            "SENTINEL_KWARGS": _sentinel,
        }},
    }},
}}
"""


# ---- other languages ----


def _ruby(text: str) -> str:
    return _quoted(text).replace("#", "\\#")


def sidekiq(access: Access) -> str:
    """An initializer. Sidekiq 6 would log `sentinel_password`, so each node has its own login."""
    certificate, key, authority = access.files
    login, files = [], []
    if access.user:
        login = [f"username: {_ruby(access.user)}", 'password: ENV.fetch("DKV_PASSWORD")']
    if authority:
        files = [f"ca_file: {_ruby(authority)}"]
    if certificate and key:
        files.append(f"cert: OpenSSL::X509::Certificate.new(File.read({_ruby(certificate)}))")
        files.append(f"key: OpenSSL::PKey.read(File.read({_ruby(key)}))")
    nodes = [f"{{host: {_ruby(host)}, port: {port}, **login}}" for host, port in access.places]
    return f"""\
# Save as config/initializers/sidekiq.rb.
require "openssl"

login = {_block("{}", login, 2)}
tls = {_block("{}", files, 2)}
nodes = {_block("[]", nodes, 2)}
redis = {{
  url: "{"rediss" if access.has_tls else "redis"}://mymaster/{access.database}",
  name: "mymaster",
  sentinels: nodes,
  role: :master,
  ssl: {json.dumps(access.has_tls)},
  ssl_params: tls,
  network_timeout: 3,
  reconnect_attempts: 3,
  **login,
}}
Sidekiq.configure_server {{ |config| config.redis = redis }}
Sidekiq.configure_client {{ |config| config.redis = redis }}

# After a timeout, Sidekiq 7 would try the hung node once more before it asks the Sentinels.
if defined?(RedisClient::SentinelConfig)
  RedisClient::SentinelConfig.prepend(Module.new do
    def retry_connecting?(*)
      reset
      super
    end
  end)
end

{sidekiq_fetch.TEXT}"""


def bullmq(access: Access) -> str:
    """A module with options for ioredis."""
    nodes = [f"{{ host: {_quoted(host)}, port: {port} }}" for host, port in access.places]
    options = ["sentinels", 'name: "mymaster"', f"db: {access.database}", "failoverDetector: true"]
    options += [
        "sentinelCommandTimeout: 2000",
        "connectTimeout: 2000",
        "disconnectTimeout: 500",
        "maxRetriesPerRequest: null",
    ]
    head = ""
    if access.user:
        for name in ("username", "sentinelUsername"):
            options.append(f"{name}: {_quoted(access.user)}")
        for name in ("password", "sentinelPassword"):
            options.append(f"{name}: process.env.DKV_PASSWORD")
    if access.has_tls:
        named = zip(("cert", "key", "ca"), access.files, strict=True)
        files = [f"{name}: fs.readFileSync({_quoted(file)})" for name, file in named if file]
        head = f'const fs = require("node:fs");\n\nconst tls = {_block("{}", files, 2)};\n'
        options += ["tls", "sentinelTLS: tls", "enableTLSForSentinelMode: true"]
    return f"""\
// Save as connection.cjs, and pass it to every Queue and Worker:
// new Queue("jobs", {{ connection: require("./connection.cjs") }})
{head}const sentinels = {_block("[]", nodes, 2)};

module.exports = {_block("{}", options, 2)};
"""


def haproxy(template: str, ring: "dkv.Ring", access: Access) -> str:
    """Fills node/haproxy.cfg in. Its client certificate stays off: it grants all rights."""
    servers = [f"    server {m.id} {m.plain} verifyhost {m.id}\n" for m in ring.members if m.plain]
    text = template[: template.index("    server ")] + "".join(servers)
    text = text.replace("Write your nodes into the last lines. They need", "The nodes need")
    if authority := access.files[2]:
        text = text.replace("# default-server ssl", "default-server ssl")
        text = text.replace("certs/authority.pem", shlex.quote(authority))
    return text


LIBRARIES: dict[str, Callable[[Access], str]] = {
    one.__name__: one for one in (bullmq, celery, django, rq, sidekiq)
}


def printed(library: str, access: Access) -> str:
    """A library's text, after comments on what the application's machine needs."""
    notes = []
    if access.user:
        notes.append("Set DKV_PASSWORD to the user's password in the application's environment.")
    if access.has_tls:
        notes.append("Copy the TLS files named below to the application's machine. If they get")
        notes.append("another path there, edit it, or print this again with --certs DIR.")
    mark = "//" if library == "bullmq" else "#"
    return "".join(f"{mark} {note}\n" for note in notes) + LIBRARIES[library](access)
