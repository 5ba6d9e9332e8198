"""Check with promtool that each Prometheus alert fires in one scenario and not in another."""

import pathlib
import subprocess
from collections.abc import Iterable
from typing import Any, NamedTuple

import yaml

import playbooks
from tests.integration.prometheus_programs import promtool as promtool

ALERTS = pathlib.Path(playbooks.__path__[0], "roles/monitoring/files/alerts.yml")
MINUTES = 90


class AlertCase(NamedTuple):
    """An alert's firing and non-firing inputs: per-minute series values in promtool's notation."""

    loud: dict[str, str]
    silent: dict[str, str]
    summary: str
    labels: dict[str, str]


def always(value: float) -> str:
    return f"{value:g}x{MINUTES}"


def growing(step: float) -> str:
    return f"0+{step:g}x{MINUTES}"


def requests(failed: int) -> dict[str, str]:
    """Return series for 1,000 requests per minute, of which `failed` fail."""
    codes = {"500": failed, "200": 1000 - failed}
    return {f'apiserver_request_total{{job="apiserver",code="{code}"}}': growing(n) for code, n in codes.items()}


def fsyncs(slow: int) -> dict[str, str]:
    labels = 'job="etcd",instance="m1"'
    counts = {"0.25": 100 - slow, "1": 100, "+Inf": 100}
    name = "etcd_disk_wal_fsync_duration_seconds_bucket"
    return {f'{name}{{{labels},le="{bound}"}}': growing(count) for bound, count in counts.items()}


def problem(reason: str, cause: str = "Other") -> AlertCase:
    """Return a problem that is sent. It is silent before that, if it is explained, or if it is itself an alert."""
    labels = {"reason": reason, "cause": cause, "severity": "critical", "kind": "Job", "namespace": "a", "name": "b"}

    def series(state: str, check: str = "jobs") -> dict[str, str]:
        pairs = {**labels, "state": state, "check": check, "job": "kube-controller-manager", "instance": "m1"}
        return {"hanse_problem{" + ",".join(f'{key}="{value}"' for key, value in pairs.items()) + "}": always(1)}

    silent = series("pending") | series("explained") | series("firing", "alerts")
    return AlertCase(series("firing"), silent, f"Job b has the problem {reason}: run provision status", labels)


def rules() -> dict[str, Any]:
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"] if "alert" in rule}


LEADER = 'etcd_server_has_leader{job="etcd",instance="m1"}'
MANAGER = {'up{job="kube-controller-manager"}': always(1)}
REASONS = [name for name, rule in rules().items() if f'{{reason="{name}"}}' in rule["expr"]]

STORIES = {
    "TargetDown": AlertCase(
        {'up{job="kubelet",instance="m1"}': always(0), 'up{job="kubelet",instance="m2"}': always(1)},
        {'up{job="kubelet",instance="m1"}': always(1)},
        "50 % of kubelet targets are down",
        {"job": "kubelet"},
    ),
    "KubeAPIErrorBudgetBurn": AlertCase(requests(200), requests(5), "20% of API requests fail", {}),
    "etcdNoLeader": AlertCase(
        {LEADER: always(0)},
        {LEADER: always(1)},
        "etcd member m1 has no leader",
        {"job": "etcd", "instance": "m1"},
    ),
    "etcdHighFsyncDurations": AlertCase(
        fsyncs(100), fsyncs(0), "etcd's disk on m1 takes 992.5ms for a write", {"instance": "m1"}
    ),
    "LogLinesLost": AlertCase(
        {'hanse_log_lines_lost_total{job="log-shipper",instance="n1"}': growing(2)},
        {'hanse_log_lines_lost_total{job="log-shipper",instance="n1"}': always(7)},
        "30 log lines were lost on n1",
        {"instance": "n1"},
    ),
    "ProblemsNotChecked": AlertCase(
        MANAGER | {"hanse_problem_check_timestamp_seconds": always(0)},
        MANAGER | {"hanse_problem_check_timestamp_seconds": growing(60)},
        "the controller manager does not check for problems, so they are unknown",
        {},
    ),
    "KubePodCrashLooping": problem("ApplicationDown", "CrashLoop"),
    "KubePodNotReady": problem("ApplicationDown"),
    "HanseProblem": problem("NoBackup"),
    **{reason: problem(reason) for reason in REASONS},
}


def group(inputs: Iterable[dict[str, str]], expected: dict[str, list[dict[str, Any]]]) -> dict[str, Any]:
    """Return one promtool test group with all these series. Each group creates a database, which is slow."""
    series = [
        {"series": name, "values": values} for values_by_name in inputs for name, values in values_by_name.items()
    ]
    alerts = [
        {"eval_time": f"{MINUTES - 5}m", "alertname": name, "exp_alerts": fired} for name, fired in expected.items()
    ]
    return {"interval": "1m", "input_series": series, "alert_rule_test": alerts}


def test_every_alert_fires_only_when_it_should(promtool: str, tmp_path: pathlib.Path) -> None:
    alerts = rules()
    assert alerts.keys() == STORIES.keys()
    fired = {
        name: [
            {
                "exp_labels": {**story.labels, **alerts[name]["labels"]},
                "exp_annotations": {"summary": story.summary},
            }
        ]
        for name, story in STORIES.items()
    }
    tests = [
        group((story.loud for story in STORIES.values()), fired),
        group((story.silent for story in STORIES.values()), {name: [] for name in STORIES}),
    ]
    file = tmp_path / "tests.yml"
    file.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "evaluation_interval": "1m", "tests": tests}))
    done = subprocess.run([promtool, "test", "rules", str(file)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    done = subprocess.run([promtool, "check", "rules", ALERTS], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_alert_from_a_problem_has_a_reason_that_the_manual_explains() -> None:
    pages = ALERTS.parents[4].glob("docs/reference/problems-*.md")
    text = "".join(page.read_text() for page in pages)
    assert [reason for reason in REASONS if f"`{reason}`" not in text] == []
