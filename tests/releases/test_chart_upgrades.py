"""The chart upgrades those of all releases in place, see chart.py."""

import json

import chart
import pytest

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not chart.HELM.is_available, reason="micromamba installs Helm"),
]

RENDERINGS = {
    f"{file.stem}: {title}": rendering
    for file in chart.RECORDINGS
    for title, rendering in json.loads(file.read_text())["renderings"].items()
}


@pytest.fixture
def folder(tmp_path):
    return chart.unpack(tmp_path)


@pytest.mark.parametrize("name", RENDERINGS)
def test_a_released_chart_is_upgraded_in_place(folder, name):
    assert chart.breaks_of(RENDERINGS[name], folder) == []


def breaks_after(folder, title, old, new):
    """What the check says if this text is replaced in all files of the chart."""
    files = [file for file in folder.rglob("*.*") if old in file.read_text()]
    assert files
    for file in files:
        file.write_text(file.read_text().replace(old, new))
    return chart.breaks_of(RENDERINGS[f"chart-06c6edd: {title}"], folder)


HARMFUL = [
    ("matchLabels: {app: {{ $name }}}", "matchLabels: {app: x}", "StatefulSet db: selector was"),
    ("serviceName: {{ $name }}", "serviceName: other", "StatefulSet db: serviceName was db"),
    ("Policy: Parallel", "Policy: OrderedReady", "StatefulSet db: podManagementPolicy was"),
    (
        "        name: data\n",
        "        name: data\n        labels: {a: b}\n",
        "volumeClaimTemplates",
    ),
    ("storage: 10Gi", "storage: 20Gi", "StatefulSet db: volumeClaimTemplates was"),
    ("  clusterIP: None\n", "", "Service db: clusterIP was None, is (not set)"),
    ("kind: Role, name", "kind: ClusterRole, name", "RoleBinding db: roleRef was"),
    ("verbs: [list]", "verbs: [get]", "Role db: right to list pods is gone"),
    ("{app: {{ $name }}-backup}", "{app: x}", "Deployment db-backup: selector was"),
    ("name }}-redis\n", "name }}-clients\n", "Service db-redis is gone"),
    ("kind: StatefulSet", "kind: Deployment", "StatefulSet db is gone"),
    ('ternary "password"', 'ternary "login"', "Secret db: key password is gone"),
    ('"helm.sh/resource-policy" "keep"', '"a" "b"', "Secret db: resource policy is gone"),
    ("mountPath: /var/lib/dkv", "mountPath: /data", "mount /var/lib/dkv is gone"),
    ("{name: data, mountPath", "{name: temporary, mountPath", "has claim template data is gone"),
    ("containerPort: 8001", "containerPort: 6379", "port client was 8001, is 6379"),
    ("port: 6379", "port: 6380", "Service db-redis: port redis was"),
    ("%s.svc:7001", "%s.svc.cluster.local:7001", "DKV_NODE_NODES was"),
    ('"runAsUser" 7001', '"runAsUser" 1000', "StatefulSet db: runAsUser was 7001"),
    ('"secret"', '"credentials"', "the values are refused"),
]


@pytest.mark.parametrize(("old", "new", "said"), HARMFUL, ids=[said for *_, said in HARMFUL])
def test_the_check_finds_a_harmful_change(folder, old, new, said):
    breaks = breaks_after(folder, "backups to S3", old, new)
    assert any(said in line for line in breaks), breaks


@pytest.mark.parametrize(
    ("old", "new", "needed"),
    [
        ('"client.key" }}', '"client.key" "more" }}', "Secret own, key more"),
        ('$files "authority.pem"', '$files "ca.pem"', "the file ca.pem"),
    ],
)
def test_the_check_finds_what_an_existing_secret_would_lack(folder, old, new, needed):
    assert breaks_after(folder, "existing secret", old, new) == [f"now needs {needed}"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("image: dkv-node", "image: dkv-node:later"),
        ("periodSeconds: 2", "periodSeconds: 3"),
        ("$passwords := list", '$passwords := list "more"'),
        ("    - {name: redis,", "    - {name: more, port: 1}\n    - {name: redis,"),
    ],
)
def test_the_check_accepts_additions_and_changes_of_pods(folder, old, new):
    assert breaks_after(folder, "default", old, new) == []
