"""Helm accepts the chart, and nodes and Prometheus accept what it renders. tests/lab runs it."""

import base64
import json
import os
import re
import subprocess

import pytest
import yaml
from chart import HELM
from click.testing import CliRunner

import support
from dkv import cli, node_program, tls

EVERYTHING = {
    "storageClass": "fast",
    "imagePullSecrets": [{"name": "registry"}],
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "databases", "operator": "Exists"}],
    "podAnnotations": {"team": "shop"},
    "clientTLS": True,
    "users": {"shop": {"read": ["shop:"], "write": ["shop:"], "databases": [1]}},
    "settings": {"limits": {"requests": 1000}, "listen": {"plain_write": "all"}},
    "backup": {"url": "/backups/prod", "claim": "archive", "options": ["--every", 5]},
    "prometheus": {"enabled": True, "labels": {"release": "monitoring"}},
}
MOVED = {"existingSecret": "own", "auth": False, "clientTLS": True, "clusterId": "1234567890123456"}

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not HELM.is_available, reason="micromamba installs Helm"),
]


class Chart:
    def __init__(self, directory):
        self.directory = directory
        packed = CliRunner().invoke(cli.main, ["files", "chart.tgz"]).stdout_bytes
        (directory / "dkv.tgz").write_bytes(packed)

    def helm(self, *words, values):
        (self.directory / "values.json").write_text(json.dumps(values))
        command = [HELM.install(), *words, "dkv.tgz", "--namespace=shop", "--values=values.json"]
        alone = {"HOME": str(self.directory)}  # without the user's clusters
        return subprocess.run(
            command, cwd=self.directory, env=alone, capture_output=True, text=True
        )

    def render(self, **values):
        """The objects by kind and name."""
        done = self.helm("template", "db", values=values)
        assert done.returncode == 0, done.stderr
        objects = yaml.safe_load_all(done.stdout)
        return {(one["kind"], one["metadata"]["name"]): one for one in objects if one}

    def pod(self, **values):
        return self.render(**values)["StatefulSet", "db"]["spec"]["template"]


@pytest.fixture
def chart(tmp_path):
    return Chart(tmp_path)


@pytest.mark.parametrize("values", [{}, EVERYTHING, MOVED], ids=["default", "everything", "moved"])
def test_helm_finds_no_fault(chart, values):
    done = chart.helm("lint", "--strict", values=values)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("values", [{}, EVERYTHING, MOVED], ids=["default", "everything", "moved"])
@pytest.mark.parametrize("node", ["db-0", "db-99"])
def test_a_node_accepts_its_variables_settings_and_certificate(chart, tmp_path, values, node):
    objects, mount = chart.render(**values), tmp_path / "mount"
    tls.issue(mount, {node: []}) if "existingSecret" in values else mount.mkdir()
    for name, data in objects.get(("Secret", "db"), {"data": {}})["data"].items():
        (mount / name).write_bytes(base64.b64decode(data))
    settings = objects["ConfigMap", "db-settings"]["data"]["settings.yaml"]
    (mount / "settings.yaml").write_text(settings.replace("/run/secrets/dkv", str(mount)))
    (container,) = objects["StatefulSet", "db"]["spec"]["template"]["spec"]["containers"]
    variables = {
        one["name"]: one.get("value", node).replace("/run/secrets/dkv", str(mount))
        for one in container["env"]
    }
    command = [node_program.path(), "--check", "--data", tmp_path / "data"]
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    first = "db-0.db.shop.svc:7001" if values is MOVED else "db-0.shop.svc:7001"
    assert (f"joins {first}," if node == "db-99" else "N = 3, 3 nodes") in done.stdout


@pytest.mark.parametrize(
    ("settings", "error"),
    [(EVERYTHING["settings"], ""), ({"limits": {"reqests": 1000}}, "unknown key reqests")],
)
def test_a_job_checks_the_settings_before_helm_changes_anything(chart, tmp_path, settings, error):
    job = chart.render(settings=settings)["Job", "db-check"]
    assert job["metadata"]["annotations"]["helm.sh/hook"] == "pre-install,pre-upgrade,pre-rollback"
    (container,) = job["spec"]["template"]["spec"]["containers"]
    variables = {one["name"]: one["value"] for one in container["env"]} | {
        "PATH": f"{node_program.path().parent}:{os.defpath}",
        "DKV_NODE_DATA": str(tmp_path / "data"),
    }
    done = subprocess.run(container["command"], env=variables, capture_output=True, text=True)
    assert bool(done.returncode) == bool(error) and error in done.stderr, done.stderr


def test_each_founder_has_a_fixed_address_even_before_it_is_ready(chart):
    objects = chart.render()
    for pod in ("db-0", "db-1", "db-2"):
        service = objects["Service", pod]["spec"]
        assert service["selector"] == {"statefulset.kubernetes.io/pod-name": pod}
        assert service["publishNotReadyAddresses"] and "clusterIP" not in service


def test_only_settings_that_need_it_restart_the_pods(chart):
    live = {name: EVERYTHING[name] for name in ("users", "backup", "prometheus")}
    assert chart.pod(replicas=6, **live) == chart.pod()
    assert chart.pod(settings=EVERYTHING["settings"]) != chart.pod()
    assert chart.pod(clientTLS=True, auth=False) != chart.pod(clientTLS=True)


def test_with_an_existing_secret_every_rendering_is_the_same(chart):
    values = EVERYTHING | {"existingSecret": "own"}
    assert chart.render(**values) == chart.render(**values)


def test_pods_need_their_own_machines_unless_that_is_turned_off(chart):
    rules = chart.pod()["spec"]["affinity"]["podAntiAffinity"]
    (rule,) = rules["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rule["topologyKey"] == "kubernetes.io/hostname"
    assert rule["labelSelector"]["matchLabels"].items() <= chart.pod()["metadata"]["labels"].items()
    assert "affinity" not in chart.pod(antiAffinity=False)["spec"]


def test_the_pod_has_a_temporary_directory_on_a_disk(chart):
    pod = chart.pod()["spec"]
    (container,) = pod["containers"]
    (path,) = (one["value"] for one in container["env"] if one["name"] == "TMPDIR")
    (mount,) = (one for one in container["volumeMounts"] if one["mountPath"] == path)
    assert not mount.get("readOnly") and {"name": mount["name"], "emptyDir": {}} in pod["volumes"]


def test_prometheus_gets_all_alerts_for_this_release_and_a_login(chart, tmp_path):
    objects = chart.render(**EVERYTHING)
    rules = objects["PrometheusRule", "db"]["spec"]
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(rules))
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules.yml"], check=True)
    (shipped,) = yaml.safe_load((support.ROOT / "dkv/alerts.yml").read_text())["groups"]
    (group,) = rules["groups"]
    assert [one["alert"] for one in group["rules"]] == [one["alert"] for one in shipped["rules"]]
    for rule in group["rules"]:
        selectors = re.findall(r"\b(?:up|dkv_\w+)\b(\{.*?\})?", rule["expr"])
        assert set(selectors) == {'{namespace="shop",service="db"}'}
    monitor = objects["ServiceMonitor", "db"]["spec"]
    wanted = monitor["selector"]["matchLabels"].items()
    services = [one["metadata"] for one in objects.values() if one["kind"] == "Service"]
    assert [one["name"] for one in services if wanted <= one["labels"].items()] == ["db"]
    (endpoint,) = monitor["endpoints"]
    for source in (*endpoint["basicAuth"].values(), endpoint["tlsConfig"]["ca"]["secret"]):
        assert source["key"] in objects["Secret", source["name"]]["data"]


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"replicas": 2}, "replicas must be 0, or at least 3"),
        ({"replicas": 101}, "/replicas"),
        ({"replicaCount": 3}, "replicaCount"),
        ({"auth": False}, "auth=false needs clientTLS=true"),
        ({"users": {"client": {}}}, "users.client is reserved"),
        ({"users": {"shop": {"password": "secret"}}}, "'password' not allowed"),
        ({"settings": {"listen": {"plain_tls": True}}}, "plain_tls"),
        ({"clusterId": "prod"}, "/clusterId"),
        ({"backup": {"url": "/backups/prod"}}, "needs backup.claim"),
        ({"backup": {"url": "/tmp/prod", "claim": "archive"}}, "/backup/url"),
    ],
)
def test_wrong_values_are_refused(chart, values, error):
    done = chart.helm("template", "db", values=values)
    assert done.returncode == 1 and error in done.stderr, done.stderr


def test_a_name_that_no_service_can_have_is_refused(chart):
    assert "must begin with a letter" in chart.helm("template", "db.1", values={}).stderr
