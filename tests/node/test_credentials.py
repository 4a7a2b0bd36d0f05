"""The hosts in certificates, and passwords that come from files or standard input."""

import shlex
import subprocess

import certificates
import pytest
from click.testing import CliRunner

import dkv
from dkv import cli, errors, new_config, node_program, tls

NODES = {"n1": "db1.example.test:7001", "n2": "10.0.0.2:7001", "n3": "[fd00::3]:7001"}


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Runs `dkv ...` in a directory with dkv.yaml; returns the output."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "dkv.yaml").write_text(new_config.text("demo", NODES, 1, "data") + "tls: certs\n")

    def run(arguments, status=0, **options):
        done = CliRunner().invoke(cli.main, shlex.split(arguments), **options)
        assert done.exit_code == status, done.output
        return done.output

    return run


def hosts():
    return [tls.hosts("certs", node) for node in NODES]


def test_hosts_come_from_the_configuration_and_survive_a_renewal(run):
    configured = [["db1.example.test"], ["10.0.0.2"], ["fd00::3"]]
    for arguments in ("--config dkv.yaml", "n1 n2 n3", "--config dkv.yaml"):
        assert "no hosts" not in run(f"certificates certs {arguments}")
        assert hosts() == configured
    assert run("certificates certs n1=*.db.test --config dkv.yaml") == "certs/n1.pem\n"
    run("certificates certs --config dkv.yaml")
    assert hosts() == [["*.db.test", "db1.example.test"], *configured[1:]]
    run("certificates certs n1=other")
    assert hosts() == [["other"], *configured[1:]]


def test_missing_and_wrong_hosts_are_reported(run, tmp_path):
    assert "no hosts are known for n1." in run("certificates certs n1 n2=db2")
    assert "has no node n4" in run("certificates certs n4 --config dkv.yaml", 2)
    assert "none.yaml: cannot be read" in run("certificates certs --config none.yaml", 2)
    (tmp_path / "join.yaml").write_text("join: db1:7001\n")
    assert "the key nodes is missing" in run("certificates certs --config join.yaml", 2)
    for host in ("*", "*.", "db*.test", "a.*.test"):
        assert "not allowed" in run(f"certificates certs n1={host}", 2)


def test_redis_clients_and_scrapers_accept_a_renewed_certificate(run, launch, machine):
    run("certificates certs --config dkv.yaml")
    run("certificates certs n1")
    machine.set_hosts({"db1.example.test": "127.0.0.1"})
    launch("--config", "dkv.yaml", "--node", "n1", enter=machine.enter).await_log("listening")
    machine.python("""
        import http.client, redis, ssl
        files = {"ssl_certfile": "certs/client.pem", "ssl_keyfile": "certs/client.key"}
        options = {"ssl": True, "ssl_ca_certs": "certs/authority.pem", "ssl_check_hostname": True}
        assert redis.Redis("db1.example.test", 8001, **options, **files).ping()
        context = ssl.create_default_context(cafile="certs/authority.pem")
        scraper = http.client.HTTPSConnection("db1.example.test", 8001, context=context)
        scraper.request("GET", "/health")
        assert scraper.getresponse().status == 200
    """)


@pytest.mark.slow
@pytest.mark.parametrize(
    "refused",
    [
        "assert b'401' in ask(b'GET /metrics HTTP/1.0')",
        "assert b'-NOAUTH' in ask(b'GET key')",
        "pytest.raises(dkv.UnauthenticatedError, dkv.connect, 'db1.example.test:8001', tls=files)",
    ],
    ids=["metrics", "Redis", "dkv"],
)
def test_the_log_has_refused_clients_but_no_health_checks(run, launch, machine, refused):
    run("certificates certs --config dkv.yaml")
    machine.set_hosts({"db1.example.test": "127.0.0.1"})
    node = launch("--config", "dkv.yaml", "--node", "n1", enter=machine.enter)
    node.await_log("listening")
    machine.python(f"""
        import pathlib, pytest, socket, ssl
        files = {{"authority": "certs/authority.pem"}}

        def ask(request):
            context = ssl.create_default_context(cafile=files["authority"])
            with context.wrap_socket(socket.socket(), server_hostname="n1") as connection:
                connection.connect(("127.0.0.1", 8001))
                connection.sendall(request + b"\\r\\n\\r\\n")
                return connection.recv(100)

        assert b"200 OK" in ask(b"GET /health HTTP/1.0")
        assert "refused a client" not in pathlib.Path("{node.log_file}").read_text()
        {refused}
    """)
    node.await_log("refused a client at 127.0.0.1")


# ---- wildcards ----


def configure_with_other_authority(directory, node, plain):
    """The certificate names n1 and *.db.test, but not dkv-node as those of dkv do."""
    tls.issue(directory / "certs", {})
    certificates.sign(directory / "certs", directory / "own", "n1", "DNS:*.db.test")
    (directory / "dkv.yaml").write_text(
        f"cluster: demo\nreplication: 1\nnode: {node}\ndata: data\n"
        f"nodes: {{{node}: {{address: 'one.db.test:7001'{plain}}}}}\n"
        "tls: {certificate: own.pem, key: own.key, authority: certs/authority.pem}\n"
    )


@pytest.mark.slow
@pytest.mark.parametrize("plain", ["", ", plain: 'one.db.test:8001'"], ids=["gRPC", "client port"])
def test_a_wildcard_stands_for_one_part_of_a_host_name(launch, machine, tmp_path, plain):
    configure_with_other_authority(tmp_path, "n1", plain)
    machine.set_hosts(dict.fromkeys(["one.db.test", "a.b.db.test", "db.test"], "127.0.0.1"))
    launch("--config", "dkv.yaml", enter=machine.enter).await_log("listening")
    machine.python("""
        import pytest
        with dkv.connect("one.db.test:7001", tls="certs") as client:
            client.put("key", "value")
        for host in ("a.b.db.test", "db.test"):
            with pytest.raises(dkv.UnauthenticatedError, match=f"does not name {host}"):
                dkv.connect(f"{host}:7001", tls="certs")
    """)


def test_a_wildcard_does_not_stand_for_an_id(tmp_path):
    configure_with_other_authority(tmp_path, "n2.db.test", "")
    command = [node_program.path(), "--config", tmp_path / "dkv.yaml", "--check"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 2 and "does not name the node n2.db.test" in done.stderr


# ---- passwords ----


@pytest.mark.slow
def test_a_password_comes_from_standard_input_and_from_a_file(
    run, launch, ports, tmp_path, monkeypatch
):
    assert "1 to 256" in run("password", 2, input="")
    stored = run("password", input="open sesame \n").strip()
    address = f"127.0.0.1:{ports[0]}"
    (tmp_path / "dkv.yaml").write_text(
        f"cluster: demo\nreplication: 1\nnode: n1\ndata: data\ntls: certs\n"
        f"nodes: {{n1: {{address: '{address}'}}}}\nusers: {{web: {{password: '{stored}'}}}}\n"
    )
    run("certificates certs --config dkv.yaml")
    launch("--config", "dkv.yaml").await_log("listening")
    monkeypatch.setenv("DKV_USER", "web")
    monkeypatch.setenv("DKV_PASSWORD_FILE", "secret")
    with pytest.raises(errors.InvalidArgumentError, match="DKV_PASSWORD_FILE: secret: No such"):
        dkv.connect(address, tls="certs")
    (tmp_path / "secret").write_text("")
    with pytest.raises(errors.InvalidArgumentError, match="is empty"):
        dkv.connect(address, tls="certs")
    (tmp_path / "secret").write_bytes(b"open sesame \r\n")
    dkv.connect(address, tls="certs").close()
    monkeypatch.setenv("DKV_PASSWORD", "this one counts")
    with pytest.raises(errors.UnauthenticatedError):
        dkv.connect(address, tls="certs")
