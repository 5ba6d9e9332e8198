"""The checks of hosts, with the reporter's graces and groups, on a cluster of three masters and a worker."""

import datetime as dt
from dataclasses import dataclass, field

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from msgspec.structs import replace

from cluster.acme.tls_secrets import encoded
from cluster.api.resources import CONFIG_MAPS, LEASES, NAMESPACES, NODE_LEASE_NAMESPACE, NODES, PODS
from cluster.controller_manager.heartbeats import Heartbeat
from cluster.controller_manager.nodes.maintenance_window import WINDOW_KEY
from cluster.controller_manager.problems.evaluate import evaluate, kinds_of
from cluster.controller_manager.problems.hosts import certificates, cordons
from cluster.controller_manager.problems.hosts.checks import CHECKS
from cluster.controller_manager.problems.hosts.signs import Signs
from cluster.controller_manager.problems.hosts.silence import is_silent
from cluster.controller_manager.problems.observed import WARNINGS, Check, Listed, Observed
from cluster.host_reports import records
from cluster.host_reports.records import Copies, DiskState, HostReport, MemberReport, MemberState, UnitFault, UnitState
from cluster.machinery import causes
from cluster.machinery.objects import Key
from cluster.machinery.timestamps import format_micro_time, format_time, from_unix
from cluster.maintenance.cordons import CORDONED_FOR, FOR_COMMAND, LEAVING
from cluster.maintenance.records import PROGRESS, Phase, Progress, Turn, encode
from cluster.net.node_prober import Answer
from cluster.notifications import tracking
from cluster.pki import vouching
from cluster.problems import Problem, Ref, Severity

START, DAY = 1_800_000_000, 86400
MASTERS = {"m1": "10.0.0.1", "m2": "10.0.0.2", "m3": "10.0.0.3"}
STOPPED = UnitFault(UnitState.STOPPED)


@dataclass
class Cluster:
    """Each Lease is renewed every ten seconds, unless it is in `stopped`."""

    now: int = START
    leads_since: int = START - 100
    nodes: dict = field(default_factory=dict)
    hosts: dict = field(default_factory=dict)
    members: dict = field(default_factory=dict)
    stopped: dict = field(default_factory=dict)
    clocks: dict = field(default_factory=dict)
    answers: dict = field(default_factory=dict)
    others: dict = field(default_factory=dict)
    applications: dict = field(default_factory=dict)
    """The node of each application that is down."""
    stuck: tuple = ()
    addons: tuple = ()
    tracked: dict = field(default_factory=dict)

    def __post_init__(self):
        for name in (*MASTERS, "w"):
            metadata = {"name": name, "creationTimestamp": stamp(START - DAY), "labels": {vouching.LABEL: "a"}}
            self.nodes[name] = {"metadata": metadata | {"annotations": {}}, "spec": {}, "status": {"conditions": []}}
            self.set_condition(name, "Ready", "True")
            self.hosts[name] = HostReport()
        for name in MASTERS:
            self.members[name] = MemberReport(dict.fromkeys(MASTERS, MemberState.HEALTHY), MASTERS)

    def set_condition(self, node, kind, status):
        others = [each for each in self.nodes[node]["status"]["conditions"] if each["type"] != kind]
        row = {"type": kind, "status": status, "lastTransitionTime": stamp(self.now)}
        self.nodes[node]["status"]["conditions"] = [*others, row]

    def set_member(self, name, state):
        for other in self.members.keys() - {name}:
            self.members[other].members[name] = state

    def change_members(self, **changes):
        self.members = {name: replace(report, **changes) for name, report in self.members.items()}

    def power_off(self, name):
        self.stopped |= dict.fromkeys((name, f"api-{name}"), self.now)
        if name in MASTERS:
            self.set_member(name, MemberState.SILENT)

    def cordon(self, name, **annotations):
        self.nodes[name]["spec"]["unschedulable"] = True
        self.nodes[name]["metadata"]["annotations"] |= annotations

    def observe(self):
        reports = encode({name: encode(report) for name, report in self.members.items()})
        leases = {Key(NODE_LEASE_NAMESPACE, name): {} for name in self.nodes} | {
            Key("kube-system", "kube-scheduler"): {}
        }
        for name, address in MASTERS.items():
            own = {records.API_SERVER_ENDPOINT: f"{address}:6443", records.MEMBER_REPORTS: reports}
            leases[Key("kube-system", f"api-{name}")] = own
        objects, heartbeats = {LEASES: [], NAMESPACES: [{"metadata": {"name": "shop"}}]}, {}
        for key, annotations in leases.items():
            at, ahead = self.stopped.get(key.name, self.now - self.now % 10), self.clocks.get(key.name, 0)
            spec = {"renewTime": format_micro_time(from_unix(at + ahead))}
            objects[LEASES].append({"metadata": key._asdict() | {"annotations": annotations}, "spec": spec})
            is_seen = at > self.leads_since
            heartbeats[key] = Heartbeat(self.now - max(at, self.leads_since), ahead if is_seen else None)
        for name, node in self.nodes.items():
            report = self.hosts.get(name)
            text = report if isinstance(report, str) else encode(report) if report else ""
            node["metadata"]["annotations"][records.HOST_REPORT] = text
        objects |= {NODES: self.nodes.values(), **self.others}
        shown = {problem.key for problem in self.shown()}
        listed = {kind: Listed(objects.get(kind, ())) for kind in kinds_of(CHECKS)}
        signs = Signs(heartbeats, self.answers, self.stuck, self.addons)
        return Observed("prod", from_unix(self.now), listed, shown=shown, signs=signs)

    def _applications(self, observed):
        for name, node in self.applications.items():
            if node not in self.stopped or is_silent(observed, node):
                about, cause = Ref("Deployment", "shop", name), Ref("Node", name=node)
                yield Problem("Down", "", severity=Severity.CRITICAL, about=about, caused_by=cause, delay=30)

    def shown(self):
        return [seen.shown for seen in self.tracked.values() if seen.shown and seen.last_seen >= self.now - 5]

    def run(self, seconds):
        """Return the last version of each problem that was sent."""
        sent = {}
        for self.now in range(self.now + 5, self.now + seconds + 1, 5):  # noqa: B020
            findings = evaluate(self.observe(), (*CHECKS, Check("applications", (), self._applications)))
            assert not findings.unchecked
            self.tracked = tracking.advance(self.tracked, findings, self.now)
            due = (each for each in tracking.shown_in(self.tracked, self.now) if tracking.is_due(each, self.now))
            sent |= {each.key: each for each in due}
        return list(sent.values())


def stamp(seconds):
    return format_time(from_unix(seconds))


def summary(problems):
    return sorted((each.reason, each.cause, each.about.name if each.about else "") for each in problems)


def pod(name, node, **metadata):
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    metadata |= {"namespace": "shop", "name": name, "uid": name, "labels": {"app": name}}
    return {"metadata": metadata, "spec": {"nodeName": node}, "status": status}


@pytest.fixture
def cluster():
    return Cluster()


def test_a_healthy_cluster_has_no_problem(cluster):
    assert cluster.run(60) == cluster.shown() == []


@pytest.mark.parametrize("new_leader_after", [None, 30])
def test_a_dead_master_with_its_applications_is_one_message_within_90_seconds(cluster, new_leader_after):
    cluster.applications = {f"app-{number}": "m1" for number in range(20)}
    cluster.hosts["m1"] = HostReport({"kube-proxy": STOPPED}, is_locked=True)
    cluster.power_off("m1")
    if new_leader_after:
        cluster.now = cluster.leads_since = START + new_leader_after

    (message,) = cluster.run(START + 85 - cluster.now)

    assert (message.reason, message.cause, message.severity) == ("KubeNodeNotReady", "HostSilent", "critical")
    explained = {(each.reason, each.occurrence) for each in cluster.shown() if each.is_explained}
    assert explained == {("Down", ""), ("etcdMembersDown", ""), ("HostServiceDown", "kube-apiserver")}


def test_old_leases_after_an_outage_and_a_late_clock_do_not_make_a_node_silent(cluster):
    cluster.leads_since, cluster.clocks["w"] = START, -50
    cluster.stopped = dict.fromkeys((*cluster.nodes, "kube-scheduler"), START - 3600)
    assert cluster.run(10) == cluster.shown() == []
    cluster.stopped = {}
    assert cluster.run(300) == cluster.shown() == []


def silent(answer):
    return lambda cluster: (cluster.stopped.update(w=cluster.now), cluster.answers.update(w=answer))


def reports(name, **fields):
    return lambda cluster: cluster.hosts.update({name: HostReport(**fields)})


def without_node(cluster):
    del cluster.nodes["m3"]
    cluster.members["m3"] = replace(cluster.members["m3"], host=HostReport())


def not_ready(cause):
    def change(cluster):
        cluster.set_condition("w", "Ready", "False")
        cluster.nodes["w"]["metadata"].setdefault("annotations", {})[causes.ANNOTATION] = cause

    return change


def sandbox_error(cause):
    def change(cluster):
        waiting = pod("web", "w") | {"status": {"phase": "Pending"}}
        metadata = {
            "name": "e",
            "namespace": waiting["metadata"]["namespace"],
            "annotations": {causes.ANNOTATION: cause},
        }
        event = {"metadata": metadata, "involvedObject": waiting["metadata"], "reason": "FailedCreatePodSandBox"}
        cluster.others |= {PODS: [waiting], WARNINGS: [event]}

    return change


FAULTS = {
    ("KubeNodeNotReady", "KubeletStopped", "w"): [silent(Answer.REFUSED)],
    ("KubeNodeNotReady", "KubeletNotReporting", "w"): [silent(Answer.ACCEPTED)],
    ("KubeNodeNotReady", "ContainerRuntimeDown", "w"): [
        reports("w", units={"containerd": STOPPED}),
        lambda c: c.set_condition("w", "Ready", "False"),
    ],
    ("KubeNodeNotReady", "NetworkNotReady", "w"): [not_ready("NetworkNotReady")],
    ("KubeNodePressure", "DiskPressure", "w"): [
        reports("w", disks={"/": DiskState.OUT_OF_SPACE}),
        lambda c: c.set_condition("w", "DiskPressure", "True"),
    ],
    ("NodeCannotStartPods", "NetworkSetupFailed", "w"): [sandbox_error("NetworkSetupFailed")],
    ("NodeFilesystemAlmostOutOfSpace", "OutOfInodes", "w"): [reports("w", disks={"/": DiskState.OUT_OF_INODES})],
    ("NodeFilesystemReadOnly", "ReadOnly", "w"): [
        reports("w", disks={"/": DiskState.READ_ONLY}),
        lambda c: c.applications.update(web="w"),
    ],
    ("NodeClockSkewDetected", "ClockAhead", "w"): [lambda c: c.clocks.update(w=600)],
    ("NodeClockSkewDetected", "ClockBehind", "m1"): [lambda c: c.clocks.update(m2=600, m3=600, w=600)],
    ("NodeLeftCordoned", "UpdateInterrupted", "w"): [lambda c: c.cordon("w", **{CORDONED_FOR: FOR_COMMAND})],
    ("HostServiceDown", "Failing", "w"): [reports("w", units={"kube-proxy": UnitFault(UnitState.FAILING, "why")})],
    ("HostServiceDown", "Stopped", "m2"): [
        reports("m2", units={"kube-apiserver": STOPPED}),
        lambda c: c.stopped.update({"api-m2": c.now}),
    ],
    ("HostServiceDown", "NotResponding", "m2"): [lambda c: c.stopped.update({"api-m2": c.now})],
    ("HostNotChecked", "CheckFailed", "w"): [reports("w", error="a disk does not respond")],
    ("KubeSchedulerDown", "NoLeader", "kube-scheduler"): [
        *(reports(name, units={"kube-scheduler": STOPPED}) for name in MASTERS),
        lambda c: c.stopped.update({"kube-scheduler": c.now}),
    ],
    ("KubeControllerStuck", "NoProgress", "job"): [lambda c: setattr(c, "stuck", ["job"])],
    ("etcdMembersDown", "Stopped", "m2"): [
        reports("m2", units={"etcd": STOPPED, "etcd-snapshot.timer": STOPPED}),
        lambda c: c.set_member("m2", MemberState.STOPPED),
    ],
    ("etcdMembersDown", "NotResponding", "m3"): [without_node, lambda c: c.power_off("m3")],
    ("etcdNoLeader", "NoLeader", "m2"): [lambda c: c.set_member("m2", MemberState.NO_LEADER)],
    ("etcdDatabaseQuotaLowSpace", "QuotaAlmostUsed", "etcd-database"): [
        lambda c: c.change_members(is_almost_full=True)
    ],
    ("etcdSnapshotMissing", "NoRecentSnapshot", "etcd"): [lambda c: c.change_members(snapshots=Copies(START, 180))],
    ("etcdSnapshotOld", "NoRecentSnapshot", "etcd"): [lambda c: c.change_members(snapshots=Copies(1, 180, START))],
    ("etcdOffsiteCopyMissing", "UploadFailed", "etcd-offsite"): [
        lambda c: c.change_members(offsite=Copies(START, 180, error="403"))
    ],
    ("etcdOffsiteCopyOld", "NoRecentSnapshot", "etcd-offsite"): [lambda c: c.change_members(offsite=Copies(1, 180, 2))],
    ("CertificateExpiration", "NotRenewed", "w"): [reports("w", expiring={"kube-proxy": START + 20 * DAY})],
    ("CertificateExpiration", "AuthorityExpires", "certificate-authorities"): [
        reports(name, expiring=dict.fromkeys(("ca", "kube-proxy"), START + DAY)) for name in MASTERS
    ],
}


@pytest.mark.parametrize("fault", FAULTS, ids="-".join)
def test_a_fault_is_one_message_with_its_cause_until_it_ends(cluster, fault):
    for change in FAULTS[fault]:
        change(cluster)
    (message,) = cluster.run(620)
    assert summary([message]) == [fault]
    assert message.command
    assert message.remedy

    repaired = Cluster(now=cluster.now, tracked=cluster.tracked)
    assert repaired.run(60) == repaired.shown() == []


def in_window(cluster, name, phase):
    data = {PROGRESS: encode(Progress(is_active=True, turn=Turn("1", name, phase)))}
    cluster.others[CONFIG_MAPS] = [{"metadata": WINDOW_KEY._asdict(), "data": data}]


def joining(cluster):
    cluster.nodes["w"]["metadata"]["creationTimestamp"] = stamp(cluster.now)
    not_ready("NetworkNotReady")(cluster)


PLANNED = {
    "drain": ("NodeCordoned", [lambda c: c.cordon("w"), lambda c: c.applications.update(db="w")]),
    "reboot after a drain": (
        "KubeNodeNotReady",
        [lambda c: c.cordon("m1"), lambda c: c.power_off("m1"), lambda c: c.applications.update(db="m1")],
    ),
    "os-update": (
        "KubeNodeNotReady",
        [lambda c: c.cordon("m1", **{CORDONED_FOR: FOR_COMMAND}), lambda c: c.power_off("m1")],
    ),
    "window": ("KubeNodeNotReady", [lambda c: in_window(c, "m1", Phase.REBOOTING), lambda c: c.power_off("m1")]),
    "slow start after a window's reboot": (
        "NodeCordoned",
        [lambda c: in_window(c, "w", Phase.VERIFYING), lambda c: c.applications.update(db="w")],
    ),
    "window on a host without a Node": (
        "etcdMembersDown",
        [without_node, lambda c: in_window(c, "m3", Phase.REBOOTING), lambda c: c.power_off("m3")],
    ),
    "removal": ("KubeNodeNotReady", [lambda c: c.cordon("w", **{LEAVING: "true"}), lambda c: c.power_off("w")]),
    "new node": ("KubeNodeNotReady", [joining]),
    "restart of a kubelet": ("KubeNodeNotReady", [reports("m1", is_locked=True), silent(Answer.REFUSED)]),
    "restart of etcd": (
        "etcdMembersDown",
        [reports("m1", is_locked=True), lambda c: c.set_member("m2", MemberState.STOPPED)],
    ),
}


@pytest.mark.parametrize("work", PLANNED)
def test_planned_work_is_sent_only_when_it_is_stuck(cluster, work):
    reason, changes = PLANNED[work]
    for change in changes:
        change(cluster)
    assert cluster.run(800) == []
    assert [each.reason for each in cluster.run(200)] == [reason]


@pytest.mark.parametrize("excuse", [reports("m1", is_locked=True), lambda c: c.cordon("w")])
def test_a_command_or_a_cordon_does_not_hide_a_host_that_dies_with_applications(cluster, excuse):
    excuse(cluster)
    cluster.others[PODS], cluster.applications = [pod("web", "w")], {"web": "w"}
    cluster.power_off("w")
    assert summary(cluster.run(70)) == [("KubeNodeNotReady", "HostSilent", "w")]


def test_a_problem_stays_due_while_its_remedy_runs(cluster):
    cluster.hosts["w"] = HostReport({"cluster-dns": STOPPED})
    (message,) = cluster.run(70)
    assert message.command == "provision cluster prod"
    cluster.hosts["w"] = HostReport({"cluster-dns": STOPPED}, is_locked=True)
    assert cluster.run(5) == [message]


@pytest.mark.parametrize("report", [None, "{", '{"units": 5}'])
def test_a_host_without_a_valid_report_is_shown_as_unchecked_and_not_sent(cluster, report):
    cluster.hosts["w"] = report
    assert cluster.run(1000) == []
    assert summary(cluster.shown()) == [("HostNotChecked", "NoReport", "w")]


def test_the_outdated_report_of_a_dead_member_is_outvoted(cluster):
    cluster.members["m1"].members.update(m2=MemberState.STOPPED, removed=MemberState.SILENT)
    cluster.members["m1"] = replace(cluster.members["m1"], masters=MASTERS | {"removed": "10.0.0.9"})
    cluster.power_off("m1")
    assert summary(cluster.run(120)) == [("KubeNodeNotReady", "HostSilent", "m1")]


def test_only_a_cordoned_node_that_has_just_protected_pods_is_a_stuck_drain(cluster):
    budget = {"metadata": {"namespace": "shop", "name": "db"}, "spec": {"selector": {"matchLabels": {"app": "db"}}}}
    cluster.others = {PODS: [pod("db", "w"), pod("web", "w")], cordons.BUDGETS: [budget]}
    cluster.cordon("w")
    assert cluster.run(1000) == []
    assert summary(cluster.shown()) == [("NodeCordoned", "Cordoned", "w")]
    cluster.others[PODS].pop()
    assert summary(cluster.run(1000)) == [("NodeDrainStuck", "DisruptionBudget", "w")]


def certificate(lifetime, left):
    key, name, end = ed25519.Ed25519PrivateKey.generate(), x509.Name([]), from_unix(START) + dt.timedelta(days=left)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, end - dt.timedelta(days=lifetime), end)
    return builder.sign(key, None).public_bytes(serialization.Encoding.PEM)


@pytest.mark.parametrize(
    ("pem", "causes"),
    [
        (certificate(90, 20), []),
        (certificate(6, 2), []),
        (certificate(90, 10), ["ExpiresSoon"]),
        (certificate(90, -1), ["Expired"]),
        (b"not a certificate", []),
    ],
    ids=range(5),
)
def test_the_certificate_of_an_ingress_is_reported_when_its_renewal_is_late(cluster, pem, causes):
    metadata = {"namespace": "shop", "name": "web"}
    cluster.others[certificates.TLS_SECRETS] = [{"metadata": metadata, "data": {"tls.crt": encoded(pem)}}]
    assert cluster.run(70) == [], "no Ingress uses it"
    cluster.others[certificates.INGRESSES] = [{"metadata": metadata, "spec": {"tls": [{"secretName": "web"}, {}]}}]
    assert [each.cause for each in cluster.run(70)] == causes


@pytest.mark.parametrize(("ready", "reason"), [("True", "NotRenewed"), ("False", "NotReady")])
def test_a_managed_certificate_and_an_addon_are_sent_after_a_quarter_of_an_hour(cluster, ready, reason):
    conditions = [{"type": "Ready", "status": ready}, {"type": "UpToDate", "status": "False", "reason": "Failed"}]
    managed = {"metadata": {"namespace": "shop", "name": "web"}, "status": {"conditions": conditions}}
    cluster.others[certificates.MANAGED], cluster.addons = [managed], ["a.yaml"]
    assert cluster.run(800) == []
    assert [reason for reason, *_ in summary(cluster.run(200))] == ["AddonNotApplied", f"ManagedCertificate{reason}"]
