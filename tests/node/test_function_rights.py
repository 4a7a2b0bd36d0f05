"""Only admins change settings and libraries, and a function has the rights of its caller."""

import pytest
import redis
from processes import free_ports

import dkv
from dkv import tls

CODE = """#!lua name=own
local function run(_, args) return redis.call(unpack(args)) end
redis.register_function('run', run)
redis.register_function{function_name='look', callback=run, flags={'no-writes'}}
"""


def test_rights_for_settings_and_functions(launch, ports, tmp_path):
    certificates = tmp_path / "certs"
    tls.issue(certificates, {"n1": ["127.0.0.1"]}, ["boss", "app", "guest", "owner"])
    with free_ports(1) as (port,):
        lines = ["cluster: demo", "cluster_id: 6f1c2e07d3b9a845", "replication: 1", "node: n1"]
        lines += ["data: data", "tls: certs", "users:", "  boss: {admin: true}"]
        lines += ['  app: {read: ["app:", "news:"], write: ["app:"], scripts: true}']
        lines += ['  owner: {admin: true, read: [""], write: [""], databases: [1]}']
        lines += ['  guest: {read: [""], write: [""]}', "nodes:"]
        lines += [f'  n1: {{address: "127.0.0.1:{ports[0]}", plain: "127.0.0.1:{port}"}}', ""]
        (tmp_path / "dkv.yaml").write_text("\n".join(lines))
        launch("--config", tmp_path / "dkv.yaml").await_log("node n1 of cluster demo")

    def connect(user):
        files = {"ca_certs": "authority.pem", "certfile": f"{user}.pem", "keyfile": f"{user}.key"}
        options = {f"ssl_{name}": str(certificates / file) for name, file in files.items()}
        return redis.Redis("127.0.0.1", port, ssl=True, decode_responses=True, **options)

    with connect("boss") as boss, connect("app") as app, connect("guest") as guest:
        boss.function_load(CODE)
        boss.config_set("notify-keyspace-events", "gE")
        guest.mset({"news:1": "hello", "secret": 7})
        assert app.fcall("run", 1, "app:n", "incr", "app:n") == 1
        assert app.pipeline().fcall("look", 1, "news:1", "get", "news:1").execute() == ["hello"]
        name = app.script_load("return redis.call('get', ARGV[1])" + " " * 70_000)
        shared = app.pipeline().evalsha(name, 1, "app:n", "app:n")
        with pytest.raises(redis.ResponseError, match="may not"):
            shared.evalsha(name, 1, "app:n", "secret").execute()
        refused = {
            app: "function flush; function delete own; function load x; fcall look 0 get secret;"
            "fcall look 1 secret ping; fcall run 1 news:1; config set notify-keyspace-events A",
            guest: "function list; function stats; fcall run 0 ping; fcall run 1 a; fcall no 0",
        }
        for client, commands in refused.items():
            for command in commands.split(";"):
                with pytest.raises(redis.ResponseError, match="may not"):
                    client.execute_command(*command.split())
        assert len(app.function_list()) == 1
        assert list(guest.config_get("notify*").values()) == ["gE"]

    def declare(user, database):
        names = {"authority": "authority.pem", "certificate": f"{user}.pem", "key": f"{user}.key"}
        files = {part: str(certificates / name) for part, name in names.items()}
        with dkv.connect(f"127.0.0.1:{port}", tls=files, database=1) as client:
            client.set_cache(database, "1MiB", force=True)
            return [one.database for one in client.caches()]

    for user, why in ("guest", "a cache"), ("boss", "a cache"), ("owner", "use database 0"):
        with pytest.raises(dkv.PermissionDeniedError, match=why):
            declare(user, 0)
    assert declare("owner", 1) == [1]
