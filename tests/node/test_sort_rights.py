"""A user's SORT reads only the keys that the user may read."""

import pytest
import redis
from processes import free_ports

from dkv import tls

REFUSED = "the pattern names a key that the user may not read"


def test_each_key_of_a_pattern_needs_the_right_to_read(launch, ports, tmp_path):
    certificates = tmp_path / "certs"
    tls.issue(certificates, {"n1": ["127.0.0.1"]}, ["app"])
    with free_ports(1) as (port,):
        lines = ["cluster: demo", "cluster_id: 6f1c2e07d3b9a845", "replication: 1", "node: n1"]
        lines += ["data: data", "tls: certs", "users:"]
        lines += ['  app: {read: ["app:"], write: [""], scripts: true}', "nodes:"]
        lines += [f'  n1: {{address: "127.0.0.1:{ports[0]}", plain: "127.0.0.1:{port}"}}', ""]
        (tmp_path / "dkv.yaml").write_text("\n".join(lines))
        launch("--config", tmp_path / "dkv.yaml").await_log("node n1 of cluster demo")
    files = {"ca_certs": "authority.pem", "certfile": "app.pem", "keyfile": "app.key"}
    options = {f"ssl_{name}": str(certificates / file) for name, file in files.items()}
    with redis.Redis("127.0.0.1", port, ssl=True, decode_responses=True, **options) as app:
        app.mset({"app:1": 5, "secret": 7})
        app.rpush("app:list", "app:1")
        assert app.sort("app:list", by="*", get="*") == ["5"]
        for other in "secret", "absent":
            app.rpush("app:list", other)
            for words in "by *", "alpha get *", "by nosort get *->field store app:copy":
                for way in [], ["eval", "return redis.call(unpack(ARGV))", 0]:
                    with pytest.raises(redis.exceptions.NoPermissionError, match=REFUSED):
                        app.execute_command(*way, "sort", "app:list", *words.split())
            app.rpop("app:list")
        assert not app.exists("app:copy")

        # The transaction has this key already, for a command that only writes it.
        multi = app.pipeline().rpush("app:list", "secret").psetex("secret", 100_000, 8)
        answers = multi.sort("app:list", by="*").execute(raise_on_error=False)
        assert list(map(str, answers)) == ["2", "True", REFUSED]
