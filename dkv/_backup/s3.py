"""An archive's files in an S3 bucket. boto3 finds the credentials, the region and the server."""

import contextlib
import errno
import functools
from collections.abc import Iterator
from typing import Any

from dkv._backup.extra import library

CONNECTIONS = 16
DELETIONS_MAX = 1000
"""The limit of one DeleteObjects request."""

SILENCE_S = 10
BULK_SILENCE_S = 60
"""How long the server may be silent in one attempt: usually, and while it handles 1,000 files."""

_ADVICE = {
    "NoSuchBucket": "create the bucket, or check its name and AWS_ENDPOINT_URL",
    "InvalidAccessKeyId": "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL",
    "SignatureDoesNotMatch": "check AWS_SECRET_ACCESS_KEY",
    "AccessDenied": "check the permissions to list, get, put and delete objects",
}
_ERRNO = {
    "NoSuchKey": errno.ENOENT,
    "PreconditionFailed": errno.EEXIST,
    "AccessDenied": errno.EACCES,
}


class S3:
    """A `Target` on a server that supports `If-None-Match`."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket, self._prefix = bucket, prefix
        session = library("boto3").Session
        self._errors = library("botocore.exceptions")
        config = functools.partial(
            library("botocore.config").Config,
            connect_timeout=SILENCE_S,
            retries={"mode": "standard"},
            max_pool_connections=CONNECTIONS,
        )
        with self._translating():
            connect = session().client
            self._client = connect("s3", config=config(read_timeout=SILENCE_S))
            self._bulk = connect("s3", config=config(read_timeout=BULK_SILENCE_S))

    def __str__(self) -> str:
        return f"s3://{self._bucket}/{self._prefix}".rstrip("/")

    @contextlib.contextmanager
    def _translating(self) -> Iterator[None]:
        """Keeps only the kind of an error, because its text can quote headers and credentials."""
        try:
            yield
        except self._errors.ClientError as error:
            code = error.response.get("Error", {}).get("Code")
            why = f"the S3 server replies {code} to {error.operation_name} for {self}"
            if code in _ADVICE:
                why += f"; {_ADVICE[code]}"
            raise OSError(_ERRNO.get(code, errno.EIO), why) from None
        except (self._errors.NoCredentialsError, self._errors.PartialCredentialsError):
            why = "no S3 credentials found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            raise OSError(errno.EACCES, why) from None
        except (self._errors.BotoCoreError, ValueError) as error:
            why = (
                f"cannot reach the S3 server ({type(error).__name__}); check the network, "
                "AWS_ENDPOINT_URL and the other AWS settings"
            )
            raise OSError(errno.EIO, why) from None

    def _listed(self, client: Any, prefix: str, field: str) -> Iterator[Any]:
        with self._translating():
            pages = client.get_paginator("list_objects_v2")
            for page in pages.paginate(Bucket=self._bucket, Prefix=prefix, Delimiter="/"):
                yield from page.get(field, ())

    def folders(self) -> list[str]:
        """The common prefixes of the objects."""
        listed = self._listed(self._client, self._prefix, "CommonPrefixes")
        return [one["Prefix"][len(self._prefix) : -1] for one in listed]

    def files(self, folder: str) -> dict[str, int]:
        """Takes one request for each thousand files."""
        prefix = f"{self._prefix}{folder}/"
        listed = self._listed(self._bulk, prefix, "Contents")
        return {one["Key"][len(prefix) :]: one["Size"] for one in listed}

    def read(self, name: str) -> bytes:
        """Downloads an object."""
        with self._translating():
            reply = self._client.get_object(Bucket=self._bucket, Key=self._prefix + name)
            return bytes(reply["Body"].read())

    def create(self, name: str, data: bytes) -> None:
        """One conditional PUT."""
        with self._translating():
            key = self._prefix + name
            self._client.put_object(Bucket=self._bucket, Key=key, Body=data, IfNoneMatch="*")

    def delete(self, folder: str, names: list[str]) -> None:
        """Deletes in batches, in the given order."""
        keys = [{"Key": f"{self._prefix}{folder}/{name}"} for name in names]
        for at in range(0, len(keys), DELETIONS_MAX):
            some = {"Objects": keys[at : at + DELETIONS_MAX], "Quiet": True}
            with self._translating():
                reply = self._bulk.delete_objects(Bucket=self._bucket, Delete=some)
            if failed := reply.get("Errors"):
                raise OSError(errno.EIO, f"the S3 server refuses a deletion: {failed[0]['Code']}")
