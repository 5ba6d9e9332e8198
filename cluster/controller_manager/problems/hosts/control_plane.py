"""Finds the problems of the API servers, the scheduler and the controllers. Pure."""

from collections.abc import Iterator

from cluster.api.resources import LEASES
from cluster.controller_manager.addons import record
from cluster.controller_manager.problems.hosts import planned
from cluster.controller_manager.problems.hosts.commands import REPAIRS, provision
from cluster.controller_manager.problems.hosts.machines import NOT_RESPONDING, SCHEDULER, outage_of, service_problem
from cluster.controller_manager.problems.hosts.reports import api_server_leases, read_reports
from cluster.controller_manager.problems.hosts.silence import is_lapsed
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.host_reports.records import API_SERVER_ENDPOINT, HostReport
from cluster.machinery.objects import annotations_of
from cluster.problems import Problem, Ref, Severity
from cluster.wording import printable

_API_SERVER = "kube-apiserver"
_NAMED = 5


def _find(observed: Observed) -> Iterator[Problem]:
    yield from _api_servers(observed)
    if (lease := observed.get(LEASES, SCHEDULER.name, "kube-system")) and is_lapsed(observed, lease):
        problem = Problem(
            "KubeSchedulerDown",
            "No scheduler leads, so new Pods get no node.",
            provision(observed, "cluster"),
            severity=Severity.CRITICAL,
            about=SCHEDULER,
            cause="NoLeader",
            remedy=f"{REPAIRS} `journalctl -u kube-scheduler` on the masters has the log.",
            delay=30,
        )
        yield planned.unless_changing(observed, problem)
    for name in observed.signs.stuck_controllers:
        yield Problem(
            "KubeControllerStuck",
            f"Controller {name} has made no progress for five minutes.",
            provision(observed, "diagnose"),
            severity=Severity.CRITICAL,
            about=Ref("Controller", name=name),
            cause="NoProgress",
            remedy="Collect the logs with the command, and then restart kube-controller-manager on the masters.",
            delay=60,
        )
    if failing := list(observed.signs.failing_addons):
        more = f" and {len(failing) - _NAMED} more" if failing[_NAMED:] else ""
        yield Problem(
            "AddonNotApplied",
            printable(f"These addons cannot be applied: {', '.join(failing[:_NAMED])}{more}."),
            f"kubectl -n {record.NAMESPACE} describe configmap {record.NAME}",
            about=Ref("Controller", name="addon-manager"),
            cause="Rejected",
            remedy=f"The command shows the errors. Correct the files, and run `{provision(observed, 'cluster')}`.",
            grace=120,
            delay=900,
        )


def _api_servers(observed: Observed) -> Iterator[Problem]:
    """The Lease of a removed master remains for an hour, so the members' reports say which hosts are masters."""
    reports = observed.shared(read_reports)
    lists = [set(report.masters.items()) for report in reports.healthy_members().values()]
    leases = [lease for lease in api_server_leases(observed) if not is_lapsed(observed, lease)]
    serving = {annotations_of(lease)[API_SERVER_ENDPOINT].rpartition(":")[0] for lease in leases}
    for name, address in sorted(set.intersection(*lists) if lists else ()):
        is_reported = _API_SERVER in reports.hosts.get(name, HostReport()).units and not outage_of(observed, name)
        if address not in serving and not is_reported:
            yield service_problem(observed, name, _API_SERVER, NOT_RESPONDING)


CHECK = Check("the control plane", planned.KINDS, _find)
