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

import dkv
import support
from dkv import cli, node_program, tls
from dkv._kubernetes.secret import TLS_FILES

PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
APART = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "postgres"}}}
EVERYTHING = {
    "storageClass": "fast",
    "imagePullSecrets": [{"name": "registry"}],
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "databases", "operator": "Exists"}],
    "podAnnotations": {"team": "shop"},
    "podLabels": {"team": "shop"},
    "priorityClassName": "high",
    "extraEnv": [{"name": "TZ", "value": "UTC"}],
    "affinity": {"nodeAffinity": {PREFERRED: []}, "podAntiAffinity": {REQUIRED: [APART]}},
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
        self.source = "dkv.tgz"

    def helm(self, *words, values):
        (self.directory / "values.json").write_text(json.dumps(values))
        command = [HELM.install(), *words, self.source, "--namespace=shop", "--values=values.json"]
        alone = {"HOME": str(self.directory)}  # without the user's clusters
        return subprocess.run(
            command, cwd=self.directory, env=alone, capture_output=True, text=True
        )

    def add_parent(self, *aliases):
        """From now on, the chart is a dependency of one from `helm create`."""
        subprocess.run([HELM.install(), "create", "app"], cwd=self.directory, check=True)
        (self.directory / "dkv.tgz").rename(self.directory / "app/charts/dkv.tgz")
        needed = {"name": "dkv", "version": dkv.__version__}
        listed = [needed | {"alias": one, "condition": f"{one}.enabled"} for one in aliases]
        with (self.directory / "app/Chart.yaml").open("a") as file:
            print(f"dependencies: {json.dumps(listed)}", file=file)
        self.source = "app"

    def render(self, *options, **values):
        """The objects by kind and name."""
        done = self.helm("template", "db", *options, values=values)
        assert done.returncode == 0, done.stderr
        objects = [one for one in yaml.safe_load_all(done.stdout) if one]
        named = {(one["kind"], one["metadata"]["name"]): one for one in objects}
        assert len(named) == len(objects)
        return named

    def pod(self, **values):
        return self.render(**values)["StatefulSet", "db"]["spec"]["template"]


def pods_in(objects):
    """The templates of pods, by the names of their objects."""
    kinds = ("StatefulSet", "Deployment", "Job")
    return {name: one["spec"]["template"] for (kind, name), one in objects.items() if kind in kinds}


def variables_of(pod):
    return {one["name"]: one.get("value") for one in pod["spec"]["containers"][0]["env"]}


def task_of(objects, name="db"):
    return json.loads(variables_of(pods_in(objects)[f"{name}-prepare"])["DKV_POD_TASK"])


@pytest.fixture
def chart(tmp_path):
    return Chart(tmp_path)


@pytest.mark.parametrize("values", [{}, EVERYTHING, MOVED], ids=["default", "everything", "moved"])
def test_helm_finds_no_fault(chart, values):
    done = chart.helm("lint", "--strict", values=values)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("values", [{}, EVERYTHING, MOVED], ids=["default", "everything", "moved"])
@pytest.mark.parametrize("node", ["db-0", "db-99"])
def test_a_node_accepts_its_variables_settings_and_certificate(chart, pods, tmp_path, values, node):
    objects, mount = chart.render(**values), tmp_path / "mount"
    tls.issue(mount, {node: []}) if "existingSecret" in values else mount.mkdir()
    pods.prepare(**variables_of(pods_in(objects)["db-prepare"])).ends()
    assert bool(pods.api.secret) != ("existingSecret" in values)
    for name, data in (pods.api.secret or {"data": {}})["data"].items():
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


def test_every_rendering_is_the_same(chart):
    assert chart.render(**EVERYTHING) == chart.render(**EVERYTHING)


def test_argo_cd_neither_prunes_the_secret_nor_reports_it(chart):
    notes = task_of(chart.render())["secret"]["metadata"]["annotations"]
    options = [notes[f"argocd.argoproj.io/{kind}-options"] for kind in ("sync", "compare")]
    assert options == ["Prune=false", "IgnoreExtraneous"]


def test_the_job_may_touch_secrets_only_if_it_makes_one(chart):
    (rule,) = chart.render(**MOVED)["Role", "db-prepare"]["rules"]
    assert rule["resources"] == ["statefulsets"]


def test_the_longest_names_fit_into_the_certificate(chart, tmp_path):
    name = "n" * 52
    objects = chart.render(fullnameOverride=name, clusterDomain=".".join(["d" * 30] * 4))
    hosts = task_of(objects, name)["secret"]["hosts"]
    tls.issue(tmp_path / "certs", {"client": hosts}, clients=())
    assert tls.hosts(tmp_path / "certs", "client") == hosts


def test_all_pods_get_the_users_labels_and_priority_but_no_sidecar(chart):
    pods = pods_in(chart.render(**EVERYTHING))
    assert pods.keys() == {"db", "db-backup", "db-check", "db-prepare"}
    for name, pod in pods.items():
        labels, affinity = pod["metadata"]["labels"], pod["spec"]["affinity"]
        assert (labels["team"], labels["sidecar.istio.io/inject"]) == ("shop", "false")
        assert pod["spec"]["priorityClassName"] == "high"
        assert ("podAntiAffinity" in affinity) == (name == "db") and "nodeAffinity" in affinity
        assert ("TZ" in variables_of(pod)) == (name in ("db", "db-backup"))
    given, own = pods["db"]["spec"]["affinity"]["podAntiAffinity"][REQUIRED]
    assert (given, own["topologyKey"]) == (APART, "kubernetes.io/hostname")


def test_a_mesh_need_not_guess_any_protocol(chart):
    services = [one for (kind, _), one in chart.render().items() if kind == "Service"]
    ports = [port for one in services for port in one["spec"]["ports"]]
    assert {port["appProtocol"] for port in ports} == {"tcp", "tls"}


@pytest.mark.parametrize(
    ("options", "given", "ids"),
    [
        ([], {}, (7001, 7001)),
        ([], {"runAsUser": 5}, (5, 7001)),
        (["--api-versions=security.openshift.io/v1"], {}, (None, None)),
        (["--api-versions=security.openshift.io/v1"], {"fsGroup": 0}, (None, 0)),
    ],
)
def test_pods_have_fixed_ids_except_on_openshift(chart, options, given, ids):
    for pod in pods_in(chart.render(*options, **EVERYTHING, podSecurityContext=given)).values():
        context = pod["spec"]["securityContext"]
        assert (context.get("runAsUser"), context.get("fsGroup")) == ids and context["runAsNonRoot"]


def test_as_a_dependency_it_has_its_own_names_and_selects_only_its_own_pods(chart):
    chart.add_parent("dkv", "cache", "unused")
    on, parent = (
        EVERYTHING | {"enabled": True},
        {"fullnameOverride": "db", "podLabels": {"app": "db"}},
    )
    objects = chart.render(dkv=on, cache=on, unused={"enabled": False}, **parent)
    assert {name for kind, name in objects if kind == "StatefulSet"} == {"db-dkv", "db-cache"}
    labels = {name: pod["metadata"]["labels"].items() for name, pod in pods_in(objects).items()}
    for name in ("db-dkv", "db-cache"):
        budget = objects["PodDisruptionBudget", name]["spec"]["selector"]["matchLabels"]
        for selector in (budget, objects["Service", f"{name}-redis"]["spec"]["selector"]):
            assert [pod for pod in labels if selector.items() <= labels[pod]] == [name]
        assert task_of(objects, name)["formerName"] == "db"


def test_a_dependency_can_keep_the_names_that_it_had_in_0_6_0(chart):
    alone = chart.render()
    chart.add_parent("dkv")
    assert alone.items() <= chart.render(dkv={"fullnameOverride": "db"}).items()


def test_it_renders_with_only_the_values_of_0_6_0(chart):
    new = ("fullnameOverride", "affinity", "podLabels", "podSecurityContext", "extraEnv")
    assert chart.render(**dict.fromkeys([*new, "priorityClassName"])) == chart.render()


def test_pods_need_their_own_machines_unless_that_is_turned_off(chart):
    rules = chart.pod()["spec"]["affinity"]["podAntiAffinity"]
    (rule,) = rules[REQUIRED]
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
    group, _ = rules["groups"]
    assert [one["alert"] for one in group["rules"]] == [one["alert"] for one in shipped["rules"]]
    for rule in group["rules"]:
        selectors = re.findall(r"\b(?:up|dkv_\w+)\b(\{.*?\})?", rule["expr"])
        assert set(selectors) == {'{namespace="shop",service="db"}'}
    monitor = objects["ServiceMonitor", "db"]["spec"]
    wanted = monitor["selector"]["matchLabels"].items()
    services = [one["metadata"] for one in objects.values() if one["kind"] == "Service"]
    assert [one["name"] for one in services if wanted <= one["labels"].items()] == ["db"]
    (endpoint,) = monitor["endpoints"]
    files = {
        "db": [*TLS_FILES, *task_of(objects)["secret"]["passwords"]],
        "db-prometheus": objects["Secret", "db-prometheus"]["data"],
    }
    for source in (*endpoint["basicAuth"].values(), endpoint["tlsConfig"]["ca"]["secret"]):
        assert source["key"] in files[source["name"]]


def test_an_alert_fires_while_surplus_pods_cannot_leave(chart, tmp_path):
    rules = chart.render(**EVERYTHING)["PrometheusRule", "db"]["spec"]
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(rules))

    def case(wanted, epochs, minute, fires):
        series = {
            'kube_statefulset_replicas{namespace="shop",statefulset="db"}': f"{wanted}x60",
            'kube_statefulset_status_replicas{namespace="shop",statefulset="db"}': "6x60",
            'dkv_epoch{namespace="shop",service="db"}': epochs,
        }
        count = 'count(ALERTS{alertname="DkvScaleDownBlocked",alertstate="firing"}) or vector(0)'
        check = {"expr": count, "eval_time": f"{minute}m", "exp_samples": [{"value": int(fires)}]}
        inputs = [{"series": name, "values": values} for name, values in series.items()]
        return {"interval": "1m", "input_series": inputs, "promql_expr_test": [check]}

    cases = [
        case(3, "1x60", 6, fires=True),
        case(6, "1x60", 6, fires=False),
        case(0, "1x60", 6, fires=False),
        case(3, "1 2x59", 25, fires=False),
        case(3, "1 2x59", 40, fires=True),
    ]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": cases}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)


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
        ({"podLabels": {"app": "shop"}}, "podLabels cannot set app"),
        ({"affinity": {"nodeAfinity": {}}}, "nodeAfinity"),
        ({"extraEnv": [{"name": "N", "value": 1}]}, "/extraEnv/0/value"),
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
