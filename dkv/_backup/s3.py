"""An archive's files in an S3 bucket. boto3 finds the credentials, the region and the server."""

import base64
import contextlib
import errno
import functools
import hashlib
import itertools
import os
import threading
from collections.abc import Iterator
from typing import Any

from dkv._backup.extra import library
from dkv._backup.retrying import NEVER_REACHED, retried
from dkv._sequences import common_length

CONNECTIONS = 16
DELETIONS_MAX = 1000
"""The limit of one DeleteObjects request."""

SILENCE_S = 10
BULK_SILENCE_S = 60
"""How long the server may be silent in one attempt: usually, and while it handles 1,000 files."""

_BAD_KEYS = {
    "InvalidAccessKeyId": "check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL",
    "SignatureDoesNotMatch": "check AWS_SECRET_ACCESS_KEY",
    "ExpiredToken": "renew the credentials",
    "TokenRefreshRequired": "renew the credentials",
    "InvalidToken": "check AWS_SESSION_TOKEN",
}
_ADVICE = _BAD_KEYS | {
    "NoSuchBucket": "create the bucket, or check its name and AWS_ENDPOINT_URL",
    "AccessDenied": "check the permissions to list, get, put and delete objects",
    "AuthorizationHeaderMalformed": "check AWS_DEFAULT_REGION",
    "PermanentRedirect": "check AWS_DEFAULT_REGION and AWS_ENDPOINT_URL",
    "RequestTimeTooSkewed": "correct this machine's clock",
    "InvalidObjectState": "bring the archive's files back from cold storage",
}
_ERRNO_OF_CODE = {
    "NoSuchKey": errno.ENOENT,
    "AccessDenied": errno.EACCES,
    "QuotaExceeded": errno.ENOSPC,
    "XMinioAdminBucketQuotaExceeded": errno.ENOSPC,
    "BadDigest": errno.EIO,
    "ConditionalRequestConflict": errno.EIO,
    "IncompleteBody": errno.EIO,
    "InternalError": errno.EIO,
    "OperationAborted": errno.EIO,
    "RequestTimeout": errno.EIO,
    "SlowDown": errno.EIO,
    "ThrottlingException": errno.EIO,
    **dict.fromkeys(_BAD_KEYS, errno.EACCES),
}
_ERRNO_OF_STATUS = {
    401: errno.EACCES,
    403: errno.EACCES,
    408: errno.EIO,
    412: errno.EEXIST,
    429: errno.EIO,
    501: errno.ENOTSUP,
    507: errno.ENOSPC,
}
"""For the other codes. Beyond these, errors from 500 on are passing, and the rest are lasting."""


class S3:
    """A `Target` on a server that supports `If-None-Match`."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket, self._prefix = bucket, prefix
        self._session = library("boto3").Session
        self._errors = library("botocore.exceptions")
        self._lock = threading.Lock()
        self._keys: object = None
        self._clients: dict[bool, Any] = {}
        """For ordinary requests, and for bulk ones."""

        self._has_replied = False
        self._worked: set[str] = set()
        """The operations that have succeeded."""

        attempts = os.environ.get("AWS_MAX_ATTEMPTS", "")
        self._attempts = int(attempts) if attempts.isdecimal() else 0
        self._connect()

    def __str__(self) -> str:
        return f"s3://{self._bucket}/{self._prefix}".rstrip("/")

    def _connect(self) -> None:
        """Replaces the clients if the credentials have changed. boto3 reads its files only once."""
        config = functools.partial(
            library("botocore.config").Config,
            connect_timeout=SILENCE_S,
            retries={"mode": "standard", "total_max_attempts": 1},
            max_pool_connections=CONNECTIONS,
            # Some servers take boto3's own checksums for a wrong signature.
            request_checksum_calculation="when_required",
        )
        with self._lock, self._translating():
            session = self._session()
            found = session.get_credentials()
            keys = found and found.get_frozen_credentials()
            if not self._clients or (keys and keys != self._keys):
                self._clients = {
                    is_bulk: session.client("s3", config=config(read_timeout=silence_s))
                    for is_bulk, silence_s in ((False, SILENCE_S), (True, BULK_SILENCE_S))
                }
                self._keys = keys

    # ---- errors ----

    def _refusal(self, operation: str, status: int, code: str) -> OSError:
        usual = _ERRNO_OF_STATUS.get(status, errno.EIO if status >= 500 else errno.EINVAL)
        number, advice = _ERRNO_OF_CODE.get(code, usual), _ADVICE.get(code)
        if (operation, status) == ("HeadObject", 404):  # such a reply has no code
            number = errno.ENOENT
        elif (operation, number) == ("PutObject", errno.ENOTSUP):
            advice = "backups need a server that supports conditional writes (If-None-Match)"
        elif code == "SignatureDoesNotMatch" and self._worked and operation not in self._worked:
            advice = "the key has worked for other requests, so check the server and any proxy"
        elif code in _BAD_KEYS and self._worked:  # new credentials may arrive soon
            number = errno.EAGAIN
        why = f"the S3 server replies {code} to {operation} for {self}"
        return OSError(number, f"{why}; {advice}" if advice else why)

    @contextlib.contextmanager
    def _translating(self) -> Iterator[None]:
        """Keeps only the kind of an error, because its text can quote headers and credentials."""
        try:
            yield
        except self._errors.ClientError as error:
            self._has_replied = True
            status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 500)
            code = error.response.get("Error", {}).get("Code") or str(status)
            raise self._refusal(error.operation_name, status, code) from None
        except (self._errors.NoCredentialsError, self._errors.PartialCredentialsError):
            why = "no S3 credentials found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            raise OSError(errno.EAGAIN if self._worked else errno.EACCES, why) from None
        except (
            self._errors.BotoCoreError,
            library("botocore.parsers").ResponseParserError,
            library("urllib3.exceptions").HTTPError,
            ValueError,
        ) as error:
            is_tls = isinstance(error, self._errors.SSLError)
            suspect = "its certificate, AWS_CA_BUNDLE" if is_tls else "the network"
            why = (
                f"cannot reach the S3 server ({type(error).__name__}); check {suspect}, "
                "AWS_ENDPOINT_URL and the other AWS settings"
            )
            raise OSError(errno.EIO if self._has_replied else NEVER_REACHED, why) from None

    # ---- requests ----

    def _attempt(self, client: Any, method: str, arguments: dict[str, Any]) -> Any:
        operation = client.meta.method_to_api_mapping[method]
        with self._translating():
            reply = getattr(client, method)(Bucket=self._bucket, **arguments)
            self._has_replied = True
            if "Body" in reply:
                reply["Body"] = reply["Body"].read()
        if failed := reply.get("Errors"):  # of single files in a deletion
            raise self._refusal(operation, 400, failed[0]["Code"])
        self._worked.add(operation)
        return reply

    def _send(self, method: str, *, is_bulk: bool = False, **arguments: Any) -> Any:
        """Calls a method of boto3, and downloads the whole reply."""
        clients = self._clients
        try:
            return self._attempt(clients[is_bulk], method, arguments)
        except OSError as error:
            if error.errno in (errno.EACCES, errno.EAGAIN):
                self._connect()
            if self._clients is clients:
                raise
        return self._attempt(self._clients[is_bulk], method, arguments)

    def _request(self, method: str, **arguments: Any) -> Any:
        return retried(self._send, self._attempts)(method, **arguments)

    def _listed(self, prefix: str, field: str, **options: Any) -> Iterator[Any]:
        while True:
            page = self._request("list_objects_v2", Prefix=prefix, Delimiter="/", **options)
            yield from page.get(field, ())
            if not page.get("IsTruncated"):
                return
            options["ContinuationToken"] = page["NextContinuationToken"]

    def folders(self) -> list[str]:
        """The common prefixes of the objects."""
        listed = self._listed(self._prefix, "CommonPrefixes")
        return [one["Prefix"][len(self._prefix) : -1] for one in listed]

    def make(self, folder: str) -> None:
        """A bucket needs no folders."""

    def files(self, folder: str, after: str = "", before: str = "~") -> dict[str, int]:
        """Takes one request for each thousand files."""
        prefix = f"{self._prefix}{folder}/"
        shared = prefix + after[: common_length(after, before)]
        start = {"StartAfter": prefix + after} if prefix + after > shared else {}
        listed = self._listed(shared, "Contents", is_bulk=True, **start)
        pairs = ((one["Key"][len(prefix) :], one["Size"]) for one in listed)
        return dict(itertools.takewhile(lambda pair: pair[0] < before, pairs))

    def read(self, name: str) -> bytes:
        """Downloads an object."""
        return bytes(self._request("get_object", Key=self._prefix + name)["Body"])

    def create(self, name: str, data: bytes) -> None:
        """One conditional PUT, with the checksum that all servers know."""
        md5 = base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()
        key = self._prefix + name
        self._request("put_object", Key=key, Body=data, ContentMD5=md5, IfNoneMatch="*")

    def delete(self, folder: str, names: list[str]) -> None:
        """Deletes in batches, in the given order."""
        keys = [{"Key": f"{self._prefix}{folder}/{name}"} for name in names]
        for at in range(0, len(keys), DELETIONS_MAX):
            some = {"Objects": keys[at : at + DELETIONS_MAX], "Quiet": True}
            self._request("delete_objects", is_bulk=True, Delete=some)
