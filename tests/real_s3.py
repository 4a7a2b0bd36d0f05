"""A real S3 server on loopback: SeaweedFS, from the PATH or else from conda-forge."""

import contextlib
import json
import os
import shutil
import subprocess

from conda_forge import Program
from processes import free_ports, wait_until

WEED = Program("weed", "seaweedfs>=4.18,<5", "seaweedfs")
IS_AVAILABLE = bool(shutil.which("weed")) or WEED.is_available
ACCESS_KEY, SECRET_KEY = "dummy-access-key", "dummy-secret-key"


def program():
    return shutil.which("weed") or WEED.install()


def point_at(patch, port):
    """Makes boto3 use only this port and the dummy keys, whatever the user has configured."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        patch.delenv(name)
    for name, value in {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "BOTO_CONFIG": os.devnull,
        "no_proxy": "127.0.0.1",
    }.items():
        patch.setenv(name, value)


def _takes_files():
    import boto3
    from botocore.exceptions import BotoCoreError, ClientError

    with (
        contextlib.closing(boto3.Session().client("s3")) as client,
        contextlib.suppress(BotoCoreError, ClientError),
    ):
        with contextlib.suppress(ClientError):  # it may exist
            client.create_bucket(Bucket="bucket")
        return client.put_object(Bucket="bucket", Key="ready", Body=b"yes")
    return False


@contextlib.contextmanager
def server(directory, patch):
    """Yields the process of a server with the bucket "bucket", and points boto3 at it."""
    keys = [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]
    user = {"name": "test", "credentials": keys, "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [user]}))
    names = [f"{a}.port{b}" for a in ("s3", "master", "volume", "filer") for b in ("", ".grpc")]
    with free_ports(len(names)) as ports, (directory / "log").open("w") as log:
        options = dict(zip(names, ports, strict=True)) | {
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "s3.ip.bind": "127.0.0.1",
            "s3.port.iceberg": 0,
            "s3.config": "s3.json",
            "s3.localSocket": "s3.sock",
            "filer.localSocket": "filer.sock",
            "dir": ".",
            "master.telemetry": "false",
            "master.peers": "none",
            "master.volumeSizeLimitMB": 64,
            "volume.max": 32,
        }
        command = [program(), "-logdir=.", "server", "-s3"]
        command += (f"-{name}={value}" for name, value in options.items())
        point_at(patch, ports[0])
        alone = {"HOME": str(directory), "TMPDIR": str(directory)}
        with subprocess.Popen(command, cwd=directory, env=alone, stdout=log, stderr=log) as process:
            try:
                wait_until(lambda: "Start Seaweed S3" in (directory / "log").read_text(), log.name)
                wait_until(_takes_files, (directory / "log").read_text)
                yield process
            finally:
                process.kill()
