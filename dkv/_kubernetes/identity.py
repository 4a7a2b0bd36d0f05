"""Finds the cluster id with which a pod starts its node.

The founders of a new cluster must arrive at the same id without talking to each other, so they
derive it. The names alone would give two installations the same id, and one could continue the
other's backup archive. So the CAs of the Kubernetes cluster and of the installation go in, too.

Both CAs can be replaced, and the id must outlast that. So each volume remembers it, and a pod with
an empty volume asks the running nodes first.
"""

import hashlib
import os
from pathlib import Path

import dkv
from dkv._kubernetes.pod import Pod, variable


def cluster_id(pod: Pod) -> str:
    """The id that the user has set, or else the volume's, the running cluster's or a new one."""
    note = Path(variable("DKV_NODE_DATA")).with_name("cluster-id")
    noted = note.read_text().strip() if note.exists() else None
    found = os.environ.get("DKV_NODE_CLUSTER_ID") or noted or _running(pod) or _derived(pod)
    if found != noted:
        fresh = note.with_suffix(".new")
        with fresh.open("w") as file:
            print(found, file=file, flush=True)
            os.fsync(file.fileno())
        fresh.replace(note)
    return found


def _running(pod: Pod) -> str | None:
    try:
        with pod.connect() as client:
            return next((one.cluster_id for one in client.status().values() if one), None)
    except (dkv.UnavailableError, dkv.TimeoutError):
        return None


def _derived(pod: Pod) -> str:
    authorities = (pod.api.account / "ca.crt", Path(variable("DKV_TLS"), "authority.pem"))
    parts = (pod.api.namespace, pod.api.name, *(path.read_text() for path in authorities))
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:16]
