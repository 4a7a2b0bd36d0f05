"""What pods ask the Kubernetes API. The chart's Roles allow nothing else."""

import base64
import contextlib
import http.client
import json
import ssl
import time
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any

TIMEOUT_S = 5.0

Object = dict[str, Any]


class ApiError(Exception):
    """The API is unreachable, or has refused a request with `status`."""

    def __init__(self, message: str, status: int | None = None) -> None:
        super().__init__(message)
        self.status = status


@dataclass(frozen=True)
class StatefulSet:
    """The default stands for one that does not exist."""

    uid: str | None = None

    replicas: int = 0
    """How many pods the user wants; 0 if the StatefulSet is being deleted."""

    grace_s: float = float("inf")
    """How long a deleted pod may keep running."""

    is_dkv: bool = False


@dataclass(frozen=True)
class Api:
    """What Kubernetes knows about the StatefulSet `name`, and the objects with the same name."""

    host: str
    port: int
    account: Path
    """The directory with the files "namespace", "token" and "ca.crt"."""

    name: str

    @property
    def namespace(self) -> str:
        """The pod's namespace."""
        return (self.account / "namespace").read_text().strip()

    def stateful_set(self) -> StatefulSet:
        """Its present state."""
        if not (found := self._find("apis/apps", "statefulsets")):
            return StatefulSet()
        metadata, pod = found["metadata"], found["spec"].get("template", {}).get("spec", {})
        return StatefulSet(
            metadata.get("uid"),
            # A foreground deletion, as Argo CD uses, keeps the StatefulSet until its pods are gone.
            0 if "deletionTimestamp" in metadata else int(found["spec"]["replicas"]),
            pod.get("terminationGracePeriodSeconds", StatefulSet.grace_s),
            metadata.get("labels", {}).get("app.kubernetes.io/name") == "dkv",
        )

    def terminating(self) -> dict[str, str | None]:
        """The pods that have been deleted and still exist, in the order of their deletion.

        The values are the uids of their StatefulSets.
        """
        listed = self._ask("GET", "api", f"pods?labelSelector=app%3D{self.name}")["items"]
        pods = [one["metadata"] for one in listed if "deletionTimestamp" in one["metadata"]]
        pods.sort(key=lambda one: (one["deletionTimestamp"], one["name"]))
        return {one["name"]: (one.get("ownerReferences") or [{}])[0].get("uid") for one in pods}

    def zones(self) -> dict[str, str]:
        """The zone of each pod that has one. Reading the machines would need a ClusterRole."""
        path = f"endpointslices?labelSelector=kubernetes.io/service-name%3D{self.name}"
        slices = self._ask("GET", "apis/discovery.k8s.io", path).get("items", ())
        endpoints = (one for part in slices for one in part.get("endpoints") or ())
        return {one["targetRef"]["name"]: one["zone"] for one in endpoints if one.get("zone")}

    def warn(self, uid: str | None, reason: str, message: str) -> None:
        """Adds an event to the StatefulSet."""
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        subject = {"apiVersion": "apps/v1", "kind": "StatefulSet", "namespace": self.namespace}
        event = {
            "metadata": {"generateName": f"{self.name}."},
            "involvedObject": subject | {"name": self.name, "uid": uid},
            "source": {"component": "dkv"},
            "type": "Warning",
            "reason": reason,
            "message": message,
            "firstTimestamp": now,
            "lastTimestamp": now,
        }
        self._ask("POST", "api", "events", event)

    def secret(self) -> dict[str, bytes] | None:
        """The Secret's files, or None if it does not exist."""
        if not (found := self._find("api", "secrets")):
            return None
        return {key: base64.b64decode(text) for key, text in found.get("data", {}).items()}

    def create_secret(self, files: Mapping[str, bytes], metadata: Object) -> None:
        """Fails if it exists."""
        secret = {"metadata": metadata | {"name": self.name}, "data": _encoded(files)}
        self._ask("POST", "api", "secrets", secret)

    def update_secret(self, files: Mapping[str, bytes], metadata: Object) -> None:
        """Leaves all other files and metadata as they are."""
        patch = {"metadata": metadata, "data": _encoded(files)}
        self._ask("PATCH", "api", f"secrets/{self.name}", patch)

    def _find(self, group: str, kind: str) -> Object | None:
        found: Object = self._ask("GET", group, f"{kind}/{self.name}")
        return found

    def _ask(self, method: str, group: str, path: str, body: Object | None = None) -> Any:
        """Returns None if a GET finds that the object with this name does not exist."""
        status, text = self._exchange(method, group, path, body)
        reply = None
        with contextlib.suppress(ValueError):
            reply = json.loads(text)
        if isinstance(reply, dict):
            if status in (HTTPStatus.OK, HTTPStatus.CREATED):
                return reply
            # A proxy, or a server that is starting, also replies 404, but names no object.
            is_named = reply.get("details", {}).get("name") == self.name
            if (method, status) == ("GET", HTTPStatus.NOT_FOUND) and is_named:
                return None
        meaning = http.client.responses.get(status, "")
        raise ApiError(f"the Kubernetes API replies {status} {meaning} for {path}", status)

    def _exchange(
        self, method: str, group: str, path: str, body: Object | None
    ) -> tuple[int, bytes]:
        try:
            token = (self.account / "token").read_text().strip()  # the kubelet rotates it
            kind = "merge-patch+json" if method == "PATCH" else "json"
            headers = {"Authorization": f"Bearer {token}", "Content-Type": f"application/{kind}"}
            context = ssl.create_default_context(cafile=self.account / "ca.crt")
            with contextlib.closing(
                http.client.HTTPSConnection(
                    self.host, self.port, timeout=TIMEOUT_S, context=context
                )
            ) as connection:
                url = f"/{group}/v1/namespaces/{self.namespace}/{path}"
                connection.request(method, url, json.dumps(body) if body else None, headers)
                reply = connection.getresponse()
                return reply.status, reply.read()
        except (OSError, http.client.HTTPException) as error:
            raise ApiError(f"the Kubernetes API does not answer: {error}") from None


def _encoded(files: Mapping[str, bytes]) -> dict[str, str]:
    return {key: base64.b64encode(data).decode() for key, data in files.items()}
