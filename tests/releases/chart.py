"""Checks that the installed dkv's Helm chart can upgrade the charts of releases in place.

    python chart.py                  compares with every chart-*.json beside this script
    python chart.py FILE...          compares with these
    python chart.py --record FILE    writes what the installed chart renders

A recording has several sets of values, and the objects that each one gave. The contents of Secrets
are left out. With the same values, a later chart may add objects, keys, mounts and ports. It must
keep what Kubernetes refuses to change, and what the data, running pods and clients depend on. It
must not need more from the user's own Secrets and claims. Prints the number of breaks last.

Rendering needs no cluster, so it cannot show that a Secret keeps its contents: tests/lab does that.
"""

import argparse
import io
import json
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

import dkv

sys.path.append(str(Path(__file__).resolve().parents[1]))
from conda_forge import Program

Object = dict[str, Any]
Facts = Iterator[tuple[str, Any]]

HELM = Program("helm", "kubernetes-helm>=4,<5", "helm")
RECORDINGS = sorted(Path(__file__).parent.glob("chart-*.json"))
VALUES = {
    "default": {},
    "backups to S3": {
        "backup": {"url": "s3://bucket/prod", "secret": "s3", "options": ["--keep", "30d"]}
    },
    "everything": {
        "replicas": 7,
        "storage": "50Gi",
        "storageClass": "fast",
        "clientTLS": True,
        "users": {"shop": {"read": ["shop:"], "write": ["shop:"], "databases": [1]}},
        "settings": {"limits": {"requests": 1000}},
        "backup": {"url": "/backups/prod", "claim": "archive"},
        "prometheus": {"enabled": True, "labels": {"release": "monitoring"}},
    },
    "existing secret": {
        "existingSecret": "own",
        "backup": {"url": "s3://bucket/prod", "serviceAccount": "backups"},
        "prometheus": {"enabled": True},
    },
    "moved from kubernetes.yaml": {
        "existingSecret": "own",
        "auth": False,
        "clientTLS": True,
        "clusterId": "1234567890123456",
        "teams": False,
    },
}
# Kubernetes refuses an update that changes one of these fields.
IMMUTABLE = {
    "StatefulSet": (
        "selector",
        "serviceName",
        "volumeClaimTemplates",
        "podManagementPolicy",
        "revisionHistoryLimit",
    ),
    "Deployment": ("selector",),
    "Service": ("clusterIP", "clusterIPs", "ipFamilies", "loadBalancerClass"),
    "RoleBinding": ("roleRef",),
    "ClusterRoleBinding": ("roleRef",),
    "Secret": ("type", "immutable"),
    "ConfigMap": ("immutable",),
}
# It accepts a change of these, which would remove nodes or their data, or cut off running pods.
RELIED_ON = {
    "StatefulSet": ("replicas", "ordinals", "persistentVolumeClaimRetentionPolicy"),
    "Service": ("type", "selector", "publishNotReadyAddresses"),
    "PodDisruptionBudget": ("selector",),
    "RoleBinding": ("subjects",),
}
# The data directories and the cluster map have the values of these variables.
IDENTITY = ("ID", "NODES", "CLUSTER", "CLUSTER_ID", "TEAMS", "DATA")
VARIABLES = (*(f"DKV_NODE_{name}" for name in IDENTITY), "DKV_POD_ADDRESS")
# The fields of pods and ServiceMonitors that name a Secret or a ConfigMap.
REFERENCE = re.compile(r"(secret|configMap)(Ref|KeyRef)?|keySecret|username|password")

# ---- rendering ----


def unpack(directory: Path) -> Path:
    """Writes the installed chart into `directory`, and returns its folder."""
    packed = subprocess.check_output([sys.executable, "-m", "dkv", "files", "chart.tgz"])
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        for one in (one for one in tar if one.isfile()):
            (directory / one.name).parent.mkdir(parents=True, exist_ok=True)
            (directory / one.name).write_bytes(tar.extractfile(one).read())
    return directory / "dkv"


class RefusedError(Exception):
    """The chart does not accept the values."""


def made_by(job: Object) -> Iterator[Object]:
    """The Secret that this job creates or completes, if any."""
    for variable in job["spec"]["template"]["spec"]["containers"][0]["env"]:
        task = json.loads(variable["value"]) if variable["name"] == "DKV_POD_TASK" else {}
        if wanted := task.get("secret"):
            from dkv._kubernetes.secret import TLS_FILES  # 0.6.0 lacks it

            metadata = wanted["metadata"] | {"name": task["name"]}
            data = dict.fromkeys([*TLS_FILES, *wanted["passwords"]], "")
            yield {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}


def render(chart: Path, values: Object) -> dict[str, Object]:
    """The objects by kind and name."""
    command = [HELM.install(), "template", "db", chart, "--namespace=shop", "--values=-"]
    alone = {"HOME": str(chart.parent)}  # without the user's clusters
    done = subprocess.run(
        command, input=json.dumps(values), env=alone, capture_output=True, text=True
    )
    if done.returncode:
        raise RefusedError(" ".join(done.stderr.split()))
    objects = [one for one in yaml.safe_load_all(done.stdout) if one]
    objects += [secret for one in objects if one["kind"] == "Job" for secret in made_by(one)]
    for secret in (one for one in objects if one["kind"] == "Secret"):
        secret["data"] = dict.fromkeys(secret.get("data", {}) | secret.pop("stringData", {}), "")
    return {f"{one['kind']} {one['metadata']['name']}": one for one in objects}


# ---- what must stay ----


def pod_facts(template: Object) -> Facts:
    """Labels, the owner of the files, and each container's identity, ports and mounts."""
    pod = template["spec"]
    for label, value in template["metadata"]["labels"].items():
        yield f"pod label {label}", value
    for field in ("runAsUser", "fsGroup"):
        yield field, pod.get("securityContext", {}).get(field)
    volumes = {one["name"]: one for one in pod.get("volumes", ())}
    for container in pod["containers"]:
        title = f"container {container['name']}"
        variables = {
            one["name"]: one.get("value", one.get("valueFrom")) for one in container.get("env", ())
        }
        for name in VARIABLES:
            yield f"{title}: {name}", variables.get(name)
        for port in container.get("ports", ()):
            yield f"{title}: port {port['name']}", port["containerPort"]
        for mount in container.get("volumeMounts", ()):
            place = f"{title}: mount {mount['mountPath']}"
            volume = volumes.get(mount["name"], {"claim template": mount["name"]})
            yield place, [sorted(volume.keys() - {"name"}), mount.get("subPath")]
            yield from ((f"{place} has {source}", True) for source in sources(volume))


def sources(value: Any) -> Iterator[str]:
    """The Secrets, ConfigMaps and claims that a part of an object names, and their keys."""
    if isinstance(value, list):
        for one in value:
            yield from sources(one)
    if not isinstance(value, dict):
        return
    for field, inner in value.items():
        if field == "claim template":
            yield f"{field} {inner}"
        elif field == "claimName":
            yield f"PersistentVolumeClaim {inner}"
        elif REFERENCE.fullmatch(field) and isinstance(inner, dict):
            kind = "ConfigMap" if field.startswith("configMap") else "Secret"
            if not inner.get("optional"):
                yield (name := f"{kind} {inner.get('secretName') or inner['name']}")
                keys = (one["key"] for one in [inner, *inner.get("items", ())] if "key" in one)
                yield from (f"{name}, key {key}" for key in keys)
        else:
            yield from sources(inner)


def facts_of(one: Object) -> Facts:
    """What an upgrade must keep of an object."""
    kind, spec = one["kind"], one.get("spec", one)
    yield "API group", one["apiVersion"].rpartition("/")[0]
    if policy := one["metadata"].get("annotations", {}).get("helm.sh/resource-policy"):
        yield "resource policy", policy
    for field in (*IMMUTABLE.get(kind, ()), *RELIED_ON.get(kind, ())):
        yield field, spec.get(field, "(not set)")
    for key in one.get("data", ()):
        yield f"key {key}", True
    for port in spec.get("ports", ()):
        target = port.get("targetPort", port["port"])
        yield f"port {port['name']}", [port["port"], target, port.get("protocol", "TCP")]
    for rule in one.get("rules", ()):  # the old pods' hooks run during the rollout
        for resource in rule["resources"]:
            yield from ((f"right to {verb} {resource}", True) for verb in rule["verbs"])
    if "template" in spec:
        yield from pod_facts(spec["template"])


def is_hook(one: Object) -> bool:
    """Helm creates these again each time."""
    return "helm.sh/hook" in one["metadata"].get("annotations", {})


def needs(objects: dict[str, Object]) -> set[str]:
    """What the objects use but don't contain, so that the user must provide it."""
    named = set(sources(list(objects.values())))
    provided = {f"{name}, key {key}" for name in objects for key in objects[name].get("data", ())}
    for one in (one for one in objects.values() if one["kind"] == "ConfigMap"):
        files = re.findall(r"/run/secrets/dkv/(\S+)", "\n".join(one["data"].values()))
        named |= {f"the file {file}" for file in files if f"Secret db, key {file}" not in provided}
    return named - provided - objects.keys()


def differences(old: dict[str, Object], new: dict[str, Object]) -> Iterator[str]:
    """Why an upgrade from the old objects to the new ones would fail or do harm."""
    for name in (name for name in old if not is_hook(old[name])):
        if name not in new or is_hook(new[name]):
            yield f"{name} is gone"
            continue
        now = dict(facts_of(new[name]))
        for fact, value in facts_of(old[name]):
            if fact not in now:
                yield f"{name}: {fact} is gone"
            elif now[fact] != value:
                yield f"{name}: {fact} was {value}, is {now[fact]}"
    yield from (f"now needs {name}" for name in sorted(needs(new) - needs(old)))


def breaks_of(rendering: Object, chart: Path) -> list[str]:
    """Upgrades one recorded rendering, as `helm upgrade --reset-then-reuse-values` does."""
    try:
        return list(differences(rendering["objects"], render(chart, rendering["values"])))
    except RefusedError as error:
        return [f"the values are refused: {error}"]


def record(file: Path, chart: Path) -> None:
    """Writes a recording."""
    renderings = {
        title: {"values": values, "objects": render(chart, values)}
        for title, values in VALUES.items()
    }
    recording = {"version": dkv.__version__, "renderings": renderings}
    file.write_text(json.dumps(recording, indent=1) + "\n")


def main() -> int:
    """Records or compares."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("files", nargs="*", type=Path, default=RECORDINGS)
    parser.add_argument("--record", type=Path, metavar="FILE")
    arguments = parser.parse_args()
    if not arguments.files and not arguments.record:
        parser.error("there is no recorded chart")
    with tempfile.TemporaryDirectory() as directory:
        chart = unpack(Path(directory))
        if arguments.record:
            record(arguments.record, chart)
            print(f"sets of values recorded: {len(VALUES)}")
            return 0
        breaks = [
            f"{file.name}, {title}: {line}"
            for file in arguments.files
            for title, rendering in json.loads(file.read_text())["renderings"].items()
            for line in breaks_of(rendering, chart)
        ]
    print(*breaks, f"breaks: {len(breaks)}", sep="\n")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main())
