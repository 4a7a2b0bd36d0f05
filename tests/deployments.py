"""Uses the cluster that `dkv deploy prod` has set up on the machines of machines.py."""

import re
import shlex

import redis
from click.testing import CliRunner
from processes import PATIENCE_S

from dkv import cli


def run(line, status=0, input=None):
    words = shlex.split(line, comments=True)
    if words[0] != "deploy":
        words = ["--directory", "prod", *words]
    done = CliRunner().invoke(cli.main, words, input, catch_exceptions=False)
    assert done.exit_code == status, f"{line}\n{done.output}"
    return done.output


def login(output, host="10.0.0.1"):
    url = re.search(r"rediss://\S+", output)[0].replace("10.0.0.1", host)
    options = {"socket_timeout": PATIENCE_S, "retry": None}
    return redis.from_url(url, ssl_ca_certs="prod/tls/authority.pem", **options)
