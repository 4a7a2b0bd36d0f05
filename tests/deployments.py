"""Uses the cluster that `dkv deploy prod` has set up on the machines of machines.py."""

import re
import shlex
import zipfile

import pytest
import redis
from click.testing import CliRunner
from machines import imitate_systemd
from processes import PATIENCE_S

from dkv import cli


def run(line, status=0, input=None):
    words = shlex.split(line, comments=True)
    if words[0] == "doctor":
        words.append("--skip=disk")  # the test machine's own disk may be nearly full
    if words[0] not in ("deploy", "attach"):
        words = ["--directory", "prod", *words]
    done = CliRunner().invoke(cli.main, words, input, catch_exceptions=False)
    assert done.exit_code == status, f"{line}\n{done.output}"
    return done.output


def login(output, host="10.0.0.1"):
    url = re.search(r"rediss://\S+", output)[0].replace("10.0.0.1", host)
    options = {"socket_timeout": PATIENCE_S, "retry": None}
    return redis.from_url(url, ssl_ca_certs="prod/tls/authority.pem", **options)


def deploy(network, arguments):
    for server in network.servers.values():
        imitate_systemd(server)
    run(f"deploy prod {arguments}")
    run("put greeting hello --timeout 60")
    return network.servers.values()


def wheel(name, program):
    with zipfile.ZipFile(name, "w") as files:
        files.writestr("dkv/bin/dkv-node", program)
    return name


def interrupted(line, *target):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*target, interrupt)
        run(line, 130)
