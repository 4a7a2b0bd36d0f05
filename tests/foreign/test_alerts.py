"""The alert rules of `dkv alerts` fire when they should, as promtool confirms."""

import json
import re
import shutil
import subprocess
import urllib.request

import pytest
from click.testing import CliRunner

import support
from dkv import _net, cli

RULES = CliRunner().invoke(cli.main, ["alerts"]).output
ALERTS = re.findall(r"- alert: (\w+)", RULES)
CAUSES = [
    name.removeprefix("refused_") for name, *_ in _net.metrics() if name.startswith("refused_")
]
MINUTES = 70

# Each case: series that differ from those of a healthy node, one value for each minute; the alert;
# a minute in which it does not fire yet, and one in which it does.
CASES = [
    ({"up": "1 0+0x69"}, "DkvNodeDown", 1, 2),
    ({"dkv_unreachable": "1+0x70"}, "DkvNodeUnreachable", 4, 5),
    ({"dkv_in_sync": "0+0x70"}, "DkvNodeNotInSync", 59, 60),
    ({"dkv_clock_off": "1+0x70"}, "DkvClockOff", 4, 5),
    ({"dkv_certificate_expires_seconds": f"{30 * 86400 + 90}+0x70"}, "DkvCertificateExpires", 1, 2),
    ({"dkv_deletions_delay_seconds": "0+60x70"}, "DkvDeletionsNotForgotten", 30, 31),
    ({"dkv_index_used_bytes": "79+0x9 80+0x60"}, "DkvIndexFills", 14, 15),
    ({"dkv_index_used_bytes": "0 100+0x69", "dkv_index_full": "0 1+0x69"}, "DkvIndexFull", 0, 9),
    ({"dkv_disk_used_bytes": "79+0x9 80+0x60"}, "DkvDiskFills", 14, 15),
    ({"dkv_disk_used_bytes": "0 100+0x69", "dkv_full": "0 1+0x69"}, "DkvDiskFull", 0, 9),
    ({"dkv_backup_age_seconds": "9+60x70", "dkv_backup_late": "0 1+0x69"}, "DkvBackupLate", 1, 2),
    ({"dkv_disk_hangs": "0 1+0x69"}, "DkvDiskHangs", 1, 2),
    ({"dkv_damaged_records_total": "0+0x9 1+0x60"}, "DkvDiskDamaged", 9, 10),
    # Damage at a start: in the first sample, and as much as the former process has counted.
    ({"dkv_damaged_records_total": "_x10 3+0x60"}, "DkvDiskDamaged", 9, 10),
    (
        {"dkv_damaged_records_total": "3+0x70", "dkv_uptime_seconds": "9000+60x64 5+60x5"},
        "DkvDiskDamaged",
        64,
        65,
    ),
    *(({f"dkv_refused_{one}_total": "0+1x70"}, "DkvRequestsRefused", 5, 6) for one in CAUSES),
]
# These fire no alert: a healthy node, one without a disk, a start, a restart, and a short burst of
# refusals.
QUIET = [
    {},
    {"dkv_disk_limit_bytes": "0+0x70"},
    {"dkv_uptime_seconds": "0+60x70"},
    {"up": "1 0 1+0x68", "dkv_refused_busy_total": "9 _ 0+0x68"},
    {"dkv_refused_busy_total": "0 0 5000+0x68"},
]


def test_the_manual_and_the_cases_have_every_alert():
    manual = (support.ROOT / "docs/reference/metrics.md").read_text()
    guide = (support.ROOT / "docs/monitoring.md").read_text()
    assert set(re.findall(r"`(Dkv\w+)`", manual)) == set(ALERTS) == {case[1] for case in CASES}
    assert len(CAUSES) > 5 and all(f"| `{cause}` |" in guide for cause in CAUSES)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("promtool"), reason="needs csrc/apt.sh install long")
def test_each_alert_fires_alone_and_in_time(cluster3, tmp_path):
    """The names of the series are those of a real node."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{cluster3.plain_address('n1')}/metrics") as answer:
        served = set(re.findall(r"^(\w+)\{", answer.read().decode(), re.MULTILINE))
    used = set(re.findall(r"\bdkv_\w+", RULES))
    assert used <= served
    healthy = dict.fromkeys(used, 0) | {"up": 1, "dkv_in_sync": 1, "dkv_uptime_seconds": 9000}
    healthy |= {f"dkv_{part}_used_bytes": 79 for part in ("index", "disk")}
    healthy |= {f"dkv_{part}_limit_bytes": 100 for part in ("index", "disk")}

    def case(series, firing):
        """`firing`: the labels of the only alert for some minutes, or None."""
        values = {name: f"{value}+0x{MINUTES}" for name, value in healthy.items()} | series
        labels = '{job="dkv",instance="a:1",cluster="c",node="n1"}'
        return {
            "interval": "1m",
            "input_series": [{"series": name + labels, "values": v} for name, v in values.items()],
            "promql_expr_test": [
                {
                    "expr": 'count by (alertname, cause) (ALERTS{alertstate="firing"})',
                    "eval_time": f"{minute}m",
                    "exp_samples": [{"labels": alert, "value": 1}] if alert else [],
                }
                for minute, alert in firing.items()
            ],
        }

    tests = [case(series, dict.fromkeys((*range(10), MINUTES))) for series in QUIET]
    for series, alert, early, due in CASES:
        causes = "".join(
            f',cause="{one}"' for one in CAUSES if f"dkv_refused_{one}_total" in series
        )
        tests.append(case(series, {early: None, due: f'{{alertname="{alert}"{causes}}}'}))
    (tmp_path / "rules.yml").write_text(RULES)
    plan = {"rule_files": ["rules.yml"], "evaluation_interval": "1m", "tests": tests}
    (tmp_path / "tests.yml").write_text(json.dumps(plan))
    for command in (["check", "rules", "rules.yml"], ["test", "rules", "tests.yml"]):
        done = subprocess.run(["promtool", *command], cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
