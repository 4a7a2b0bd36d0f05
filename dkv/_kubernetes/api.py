"""The two questions that a pod asks the Kubernetes API. The chart's Role allows no others."""

import contextlib
import http.client
import json
import ssl
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any

TIMEOUT_S = 5.0
GONE = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
"""`helm uninstall` deletes the pod's account and its Role along with the StatefulSet."""


class ApiError(Exception):
    """The API is unreachable, or has refused a request with `status`."""

    def __init__(self, message: str, status: int | None = None) -> None:
        super().__init__(message)
        self.status = status


@dataclass(frozen=True)
class Api:
    """What Kubernetes knows about the StatefulSet `name`."""

    host: str
    port: int
    account: Path
    """The directory with the files "namespace", "token" and "ca.crt"."""

    name: str

    @property
    def namespace(self) -> str:
        """The pod's namespace."""
        return (self.account / "namespace").read_text().strip()

    def replicas(self) -> int:
        """How many pods the user wants; 0 if the release is being uninstalled."""
        try:
            found = self._get("apis/apps", f"statefulsets/{self.name}")
        except ApiError as error:
            if error.status in GONE:
                return 0
            raise
        # A foreground deletion, as Argo CD uses, keeps the StatefulSet until its pods are gone.
        return 0 if "deletionTimestamp" in found["metadata"] else int(found["spec"]["replicas"])

    def terminating(self) -> list[str]:
        """The pods that have been deleted and still exist, in the order of their deletion."""
        listed = self._get("api", f"pods?labelSelector=app%3D{self.name}")["items"]
        pods = [one["metadata"] for one in listed if "deletionTimestamp" in one["metadata"]]
        pods.sort(key=lambda one: (one["deletionTimestamp"], one["name"]))
        return [one["name"] for one in pods]

    def _get(self, group: str, path: str) -> Any:
        try:
            token = (self.account / "token").read_text().strip()  # the kubelet rotates it
            context = ssl.create_default_context(cafile=self.account / "ca.crt")
            with contextlib.closing(
                http.client.HTTPSConnection(
                    self.host, self.port, timeout=TIMEOUT_S, context=context
                )
            ) as connection:
                url = f"/{group}/v1/namespaces/{self.namespace}/{path}"
                connection.request("GET", url, headers={"Authorization": f"Bearer {token}"})
                reply = connection.getresponse()
                body = reply.read()
        except (OSError, http.client.HTTPException) as error:
            raise ApiError(f"the Kubernetes API does not answer: {error}") from None
        if reply.status != HTTPStatus.OK:
            message = f"the Kubernetes API replies {reply.status} {reply.reason} for {path}"
            raise ApiError(message, reply.status)
        return json.loads(body)
