"""Check with promtool that each Prometheus alert fires in one scenario and not in another."""

import pathlib
import subprocess
from collections.abc import Iterable
from typing import Any, NamedTuple

import yaml

import playbooks
from tests.integration.prometheus_programs import promtool as promtool

ALERTS = sorted(pathlib.Path(playbooks.__path__[0]).glob("roles/monitoring/files/*alerts.yml"))
STATE = 'job="kube-state-metrics"'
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


def pod(name: str, value: float, **more: str) -> dict[str, str]:
    """Return a series for the Pod `a/b`."""
    labels = ",".join([STATE, 'namespace="a"', 'pod="b"', *(f'{key}="{text}"' for key, text in more.items())])
    return {f"{name}{{{labels}}}": always(value)}


def offsite_copy(cluster: str, taken: str, host: str = "a") -> dict[str, str]:
    labels = f'{{job="node-exporter",cluster="{cluster}",instance="{host}"}}'
    figures = {"snapshot_timestamp": taken, "max_age": always(2700)}
    return {f"hanse_etcd_offsite_{name}_seconds{labels}": values for name, values in figures.items()}


def managed_certificate(**figures: float) -> dict[str, str]:
    labels = '{job="kube-controller-manager",namespace="a",secret="b"}'
    return {f"hanse_acme_certificate_{name}{labels}": always(value) for name, value in figures.items()}


def autoscaler(current: int) -> dict[str, str]:
    labels = f'{STATE},namespace="a",horizontalpodautoscaler="b"'
    figures = {"status_current_replicas": current, "spec_max_replicas": 5, "spec_min_replicas": 1}
    return {f"kube_horizontalpodautoscaler_{name}{{{labels}}}": always(value) for name, value in figures.items()}


def requests(failed: int) -> dict[str, str]:
    """Return series for 1,000 requests per minute, of which `failed` fail."""
    codes = {"500": failed, "200": 1000 - failed}
    return {f'apiserver_request_total{{job="apiserver",code="{code}"}}': growing(n) for code, n in codes.items()}


def share(part: str, whole: str, labels: str, value: float) -> dict[str, str]:
    return {f"{part}{{{labels}}}": always(value), f"{whole}{{{labels}}}": always(100)}


def filesystem(free: float) -> dict[str, str]:
    labels = 'job="node-exporter",instance="n1",fstype="ext4",mountpoint="/"'
    series = share("node_filesystem_avail_bytes", "node_filesystem_size_bytes", labels, free)
    return {**series, f"node_filesystem_readonly{{{labels}}}": always(0)}


def fsyncs(slow: int) -> dict[str, str]:
    labels = 'job="etcd",instance="m1"'
    counts = {"0.25": 100 - slow, "1": 100, "+Inf": 100}
    name = "etcd_disk_wal_fsync_duration_seconds_bucket"
    return {f'{name}{{{labels},le="{bound}"}}': growing(count) for bound, count in counts.items()}


def volume_problem(level: str, subject: str, **labels: str) -> AlertCase:
    labels |= {"job": "kubelet", "instance": "n1", "level": level, "reason": "VolumeFilesDamaged"}
    series = "hanse_volume_problem{" + ",".join(f'{key}="{value}"' for key, value in labels.items()) + "}"
    return AlertCase({series: always(1)}, {}, f"{subject} reports VolumeFilesDamaged: run provision status", labels)


def survives(**values: str) -> dict[str, str]:
    labels = f'{STATE},namespace="a",persistentvolumeclaim="b"'
    return {f'hanse_replicated_claim_survives{{{labels},reason="{reason}"}}': each for reason, each in values.items()}


DATABASE = "etcd_mvcc_db_total_size_in_bytes", "etcd_server_quota_backend_bytes", 'job="etcd",instance="m1"'
CLAIM = 'job="kubelet",metrics_path="/metrics",namespace="a",persistentvolumeclaim="b"'
VOLUME = "kubelet_volume_stats_available_bytes", "kubelet_volume_stats_capacity_bytes", CLAIM
CERTIFICATE = 'hanse_certificate_expiration_timestamp_seconds{certificate="kubelet-server",instance="n1"}'
DRILL = '{job="kube-controller-manager",namespace="a",drill="b"}'
BACKUP = '{job="kube-controller-manager",namespace="a",schedule="b"}'
STUCK = 'hanse_controller_stuck{job="kube-controller-manager",instance="m1",name="garbage-collector"}'
ADDONS = 'hanse_addons_failing{job="kube-controller-manager"}'
LEADER = 'etcd_server_has_leader{job="etcd",instance="m1"}'
NODE = f'kube_node_status_condition{{{STATE},node="n1",condition="Ready",status="true"}}'
ROLLOUT = f'{STATE},namespace="a",deployment="b",condition="Progressing",status="false"'
JOB = f'kube_job_failed{{{STATE},namespace="a",job_name="b",condition="true"}}'
OF_STATE = {"job": "kube-state-metrics"}
OF_POD = {"namespace": "a", "pod": "b"}

STORIES = {
    "TargetDown": AlertCase(
        {'up{job="kubelet",instance="m1"}': always(0), 'up{job="kubelet",instance="m2"}': always(1)},
        {'up{job="kubelet",instance="m1"}': always(1)},
        "50 % of kubelet targets are down",
        {"job": "kubelet"},
    ),
    "KubeAPIErrorBudgetBurn": AlertCase(requests(200), requests(5), "20% of API requests fail", {}),
    "KubeControllerStuck": AlertCase(
        {STUCK: always(1)},
        {STUCK: always(0)},
        "controller garbage-collector on m1 makes no progress",
        {"job": "kube-controller-manager", "instance": "m1", "name": "garbage-collector"},
    ),
    "ApplicationBackupFailed": AlertCase(
        {"hanse_backup_failed" + BACKUP: always(1)},
        {"hanse_backup_failed" + BACKUP: always(0)},
        "the last backup of a/b failed",
        {"job": "kube-controller-manager", "namespace": "a", "schedule": "b"},
    ),
    "ApplicationBackupOverdue": AlertCase(
        {"hanse_backup_overdue" + BACKUP: always(1)},
        {"hanse_backup_overdue" + BACKUP: always(0)},
        "a backup of a/b is overdue",
        {"job": "kube-controller-manager", "namespace": "a", "schedule": "b"},
    ),
    "ApplicationDataReplaced": AlertCase(
        {"hanse_backup_contents_unrelated" + BACKUP: always(1)},
        {"hanse_backup_contents_unrelated" + BACKUP: always(0)},
        "a claim of a/b has lost its data",
        {"job": "kube-controller-manager", "namespace": "a", "schedule": "b"},
    ),
    "ApplicationDrillFailed": AlertCase(
        {"hanse_drill_failed" + DRILL: always(1)},
        {"hanse_drill_failed" + DRILL: always(0)},
        "the last drill of a/b failed",
        {"job": "kube-controller-manager", "namespace": "a", "drill": "b"},
    ),
    "ApplicationDrillOverdue": AlertCase(
        {"hanse_drill_overdue" + DRILL: always(1)},
        {"hanse_drill_overdue" + DRILL: always(0)},
        "a drill of a/b is overdue",
        {"job": "kube-controller-manager", "namespace": "a", "drill": "b"},
    ),
    "BackupRepositoryCheckFailed": AlertCase(
        {"hanse_backup_check_failed" + BACKUP: always(1)},
        {"hanse_backup_check_failed" + BACKUP: always(0)},
        "the repository of a/b failed its check",
        {"job": "kube-controller-manager", "namespace": "a", "schedule": "b"},
    ),
    "AddonNotApplied": AlertCase(
        {ADDONS: always(2)},
        {ADDONS: always(0)},
        "2 addon files or objects cannot be applied",
        {"job": "kube-controller-manager"},
    ),
    "CertificateExpiration": AlertCase(
        {CERTIFICATE: always(6 * 86400)},
        {CERTIFICATE: always(30 * 86400)},
        "certificate kubelet-server of n1 expires in less than a week",
        {"certificate": "kubelet-server", "instance": "n1"},
    ),
    "etcdNoLeader": AlertCase(
        {LEADER: always(0)},
        {LEADER: always(1)},
        "etcd member m1 has no leader",
        {"job": "etcd", "instance": "m1"},
    ),
    "etcdDatabaseQuotaLowSpace": AlertCase(
        share(*DATABASE, 96),
        share(*DATABASE, 50),
        "the etcd database on m1 is 96% full",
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
    "KubeNodeNotReady": AlertCase(
        {NODE: always(0)},
        {NODE: always(1)},
        "node n1 is not Ready",
        {**OF_STATE, "node": "n1", "condition": "Ready", "status": "true"},
    ),
    "NodeFilesystemAlmostOutOfSpace": AlertCase(
        filesystem(4),
        filesystem(60),
        "/ of n1 has 4% left",
        {"job": "node-exporter", "instance": "n1", "fstype": "ext4", "mountpoint": "/"},
    ),
    "KubePodCrashLooping": AlertCase(
        pod("kube_pod_container_status_waiting_reason", 1, container="c", reason="CrashLoopBackOff"),
        pod("kube_pod_container_status_waiting_reason", 1, container="c", reason="ContainerCreating"),
        "container c of a/b is crash looping",
        {**OF_STATE, **OF_POD, "container": "c", "reason": "CrashLoopBackOff"},
    ),
    "KubePodNotReady": AlertCase(
        pod("kube_pod_status_phase", 1, phase="Pending"),
        # A Pod of a Job that has since succeeded.
        {**pod("kube_pod_status_phase", 1, phase="Failed"), **pod("kube_pod_owner", 1, owner_kind="Job")},
        "Pod a/b is not running",
        OF_POD,
    ),
    "KubeDeploymentRolloutStuck": AlertCase(
        {f"kube_deployment_status_condition{{{ROLLOUT}}}": always(1)},
        {f"kube_deployment_status_condition{{{ROLLOUT}}}": always(0)},
        "the rollout of a/b is stuck",
        {**OF_STATE, "namespace": "a", "deployment": "b", "condition": "Progressing", "status": "false"},
    ),
    "KubeHpaMaxedOut": AlertCase(
        autoscaler(5),
        autoscaler(4),
        "a/b has reached its maximum replicas",
        {**OF_STATE, "namespace": "a", "horizontalpodautoscaler": "b"},
    ),
    "ManagedCertificateNotRenewed": AlertCase(
        managed_certificate(renewal_timestamp_seconds=0, expiration_timestamp_seconds=12_000),
        managed_certificate(renewal_timestamp_seconds=0, expiration_timestamp_seconds=24_000),
        "the renewal of the certificate in a/b is overdue",
        {"job": "kube-controller-manager", "namespace": "a", "secret": "b"},
    ),
    "ManagedCertificateNotReady": AlertCase(
        managed_certificate(ready=0),
        managed_certificate(ready=1),
        "no valid certificate has been issued for a/b",
        {"job": "kube-controller-manager", "namespace": "a", "secret": "b"},
    ),
    "KubeJobFailed": AlertCase(
        {JOB: always(1)},
        {JOB: always(0)},
        "Job a/b has failed",
        {**OF_STATE, "namespace": "a", "job_name": "b", "condition": "true"},
    ),
    "etcdOffsiteCopyMissing": AlertCase(
        {'up{job="etcd",cluster="new"}': always(1)},
        {'up{job="etcd",cluster="new"}': always(1), **offsite_copy("new", growing(60))},
        "no etcd snapshot has reached the bucket of `etcd.offsite`",
        {"cluster": "new"},
    ),
    "etcdOffsiteCopyOld": AlertCase(
        offsite_copy("old", always(0)),
        offsite_copy("old", always(0)) | offsite_copy("old", growing(60), host="b"),
        "the newest off-site snapshot of etcd is 1h 25m 0s old",
        {"cluster": "old"},
    ),
    "KubePersistentVolumeFillingUp": AlertCase(
        share(*VOLUME, 2),
        share(*VOLUME, 50),
        "claim a/b has 2% left",
        {"job": "kubelet", "metrics_path": "/metrics", "namespace": "a", "persistentvolumeclaim": "b"},
    ),
    "LocalClaimFailing": volume_problem("critical", "claim a/b", namespace="a", persistentvolumeclaim="b"),
    "LocalClaimAtRisk": volume_problem("warning", "claim a/b", namespace="a", persistentvolumeclaim="b"),
    "ReplicatedClaimAtRisk": AlertCase(
        survives(Replicated="1x59 stale", NoOtherNode="_x60 0x19 stale", FirstCopy="_x80 0x10"),
        survives(Replicated="1x74 stale", ReplicaUnavailable="_x75 0x15"),
        "claim a/b would not survive its node: run provision status",
        {"namespace": "a", "persistentvolumeclaim": "b"},
    ),
    "LocalStorageFailing": volume_problem("critical", "node n1"),
    "LocalStorageAtRisk": volume_problem("warning", "node n1")._replace(
        silent={'hanse_volume_problem{job="kubelet",level="warning",reason="VolumeUnknown"}': always(1)}
    ),
}


def rules() -> dict[str, Any]:
    groups = [group for path in ALERTS for group in yaml.safe_load(path.read_text())["groups"]]
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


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
    file.write_text(yaml.safe_dump({"rule_files": [*map(str, ALERTS)], "evaluation_interval": "1m", "tests": tests}))
    done = subprocess.run([promtool, "test", "rules", str(file)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    done = subprocess.run([promtool, "check", "rules", *ALERTS], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
