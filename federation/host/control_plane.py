"""
Creates, starts, stops, inspects and removes a federation control plane on this host.

`init` can be interrupted at any point and run again: it keeps existing state and starts stopped services.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from cluster.api.resources import LEASES, SECRETS, Resource
from cluster.client.kubeconfig import KubeconfigError
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.notifications.listing import read_problems
from cluster.notifications.receivers import NAME as RECEIVERS
from cluster.pki.authority import PkiError
from cluster.problems import Problem, most_urgent_first, reported_fields
from cluster.waiting import Wait
from federation.api.kinds import SYSTEM_NAMESPACE, definitions
from federation.applications.command.keys.holders import key_warnings, read_holders
from federation.applications.state.reading import read_states
from federation.applications.status.groups import data_summaries
from federation.applications.status.liveness import LEASE_NAME, silent_controller
from federation.dns.cluster_problems import ClusterProblem, problems_in
from federation.dns.key_files import KeyFileError
from federation.dns.public_addresses import warnings_in
from federation.errors import FederateError, UnfitHostError, UnreachableError, WrongInputError
from federation.host.admin_kubeconfig import renewed_kubeconfig
from federation.host.deletions import read_deletions, summary_of
from federation.host.dns_provider import NO_FILES, ProviderFiles, configure_provider
from federation.host.home import FederationConfig, Home
from federation.host.host_problems import ControlPlaneState
from federation.host.processes import Processes, Service
from federation.host.services import APISERVER, DNS_SERVICE, SERVICES, expected, prepare, processes, url
from federation.host.supervisor import SUPERVISOR, supervisor_of
from federation.membership.cluster_status import credential_problem
from federation.membership.isolation.holds import failover_holds
from federation.membership.ownership.mark import HOLD_CONDITION
from federation.membership.remedies import is_drained
from federation.membership.taints import as_text
from federation.membership.turns import describe_turn, turn_of
from federation.membership.versions import AGENT, MEMBER, upgrade_problem
from federation.placement.status.holds import holds_of
from federation.problems.find import CERTIFICATES, Observed
from federation.problems.status import current_problems

START_SECONDS = 45.0
FIRST_CHECK_SECONDS = 10.0
"""How long the status waits for the first list of problems, which follows shortly after `init`."""
SETTLE_SECONDS = 0.5
"""How long a service must keep running after it is ready."""


async def init(
    home: Home,
    wanted: FederationConfig,
    files: ProviderFiles = NO_FILES,
    *,
    before_controllers: Callable[[], Awaitable[None]] | None = None,
) -> tuple[list[str], Sequence[str]]:
    """
    Create the control plane or restart failed and outdated services. Return the started services and DNS warnings.

    `files` holds the credentials of an external DNS provider, which are copied. Raises WrongInputError if the
    federation exists with a different zone or data directory; also UnfitHostError and FederateError.
    """
    present = home.read()
    if present is not None and _difference(present, wanted):
        raise WrongInputError(
            f"federation {home.name} already exists with a different configuration",
            why=_difference(present, wanted),
            next_step=f"Omit these options, or run `federate destroy {home.name}` first.",
        )
    try:
        warnings = await configure_provider(home, present, wanted, files, must_respond=True)
        home.write(wanted)
        services = prepare(home, wanted)
    except (OSError, PkiError, KeyFileError) as error:
        raise UnfitHostError(
            f"cannot prepare federation {home.name}", why=str(error), next_step="Check the paths and their owners."
        ) from error
    running = processes(home)
    is_supervised = running.stop(SUPERVISOR)
    try:
        started = await _start_services(home, wanted, services, before_controllers)
        is_supervised = True
    finally:
        if is_supervised:
            _start(running, supervisor_of(running))
    return started, warnings


async def _start_services(
    home: Home,
    wanted: FederationConfig,
    services: Sequence[Service],
    before_controllers: Callable[[], Awaitable[None]] | None,
) -> list[str]:
    running, started = processes(home), []
    for name in SERVICES:
        if name not in [service.name for service in services]:
            running.stop(name)
    for service in services:
        if _start(running, service):
            started.append(service.name)
        if service.name == APISERVER:
            try:
                await _wait_ready(home, wanted, running)
            except FederateError:
                _start_name_server_alone(home, services)
                raise
            if before_controllers is not None:
                await before_controllers()
    # Also those that were running: the supervisor may just have restarted one that keeps failing.
    await check_alive(running, [service.name for service in services if service.name != APISERVER])
    return started


def _start_name_server_alone(home: Home, services: Sequence[Service]) -> None:
    """Serve the saved zone, if there is one, although the API server does not start."""
    for service in services:
        if service.name == DNS_SERVICE and home.dns_state.exists():
            _start(processes(home), service)


def _start(running: Processes, service: Service) -> bool:
    try:
        return running.start(service)
    except OSError as error:
        raise UnfitHostError(f"cannot start {service.name}", why=str(error), next_step="Try again.") from error


async def check_alive(running: Processes, names: Sequence[str]) -> None:
    """Wait until the services are ready. Raises FederateError if one exits, as it does for a port that is in use."""
    wait = Wait(START_SECONDS, 0.1)
    while starting := [name for name in names if running.running(name) and not running.is_ready(name)]:
        if not await wait.pause():
            raise _not_started(running, starting[0], f"was not ready within {START_SECONDS:.0f} s")
    await asyncio.sleep(SETTLE_SECONDS)
    for name in names:
        if running.running(name) is None:
            raise _not_started(running, name, "exited right after starting")


def _not_started(running: Processes, name: str, failure: str) -> FederateError:
    next_step = f"See {running.log(name)}, then run the same command again."
    return FederateError(f"{name} {failure}", why=running.last_log_line(name), next_step=next_step)


def _difference(present: FederationConfig, wanted: FederationConfig) -> str:
    fields = [name for name in ("dns_zone", "data_dir") if getattr(present, name) != getattr(wanted, name)]
    return ", ".join(f"{name} is {getattr(present, name)}, not {getattr(wanted, name)}" for name in fields)


async def _wait_ready(home: Home, description: FederationConfig, running: Processes) -> None:
    wait = Wait(START_SECONDS, 0.1)
    async with client(home) as api:
        while True:
            with contextlib.suppress(ApiError, TimeoutError):
                async with asyncio.timeout(1):
                    await api.request("GET", "/readyz")
                    return
            if running.running(APISERVER) is None:
                raise UnfitHostError(
                    f"the API server of federation {home.name} exited",
                    why=running.last_log_line(APISERVER),
                    next_step=f"See {running.log(APISERVER)}. If the port is in use, change it with --secure-port.",
                )
            if not await wait.pause():
                raise UnreachableError(
                    f"{url(description)} was not ready within {START_SECONDS:.0f} s",
                    why=running.last_log_line(APISERVER),
                    next_step="Run the same command again.",
                )


def client(home: Home) -> ApiClient:
    """Return an API client with the administrator's credentials. Raises FederateError."""
    try:
        return ApiClient.from_kubeconfig(renewed_kubeconfig(home), user_agent="federate")
    except KubeconfigError as error:
        raise FederateError(
            f"cannot use the kubeconfig of federation {home.name}",
            why=str(error),
            next_step=f"Run `federate init {home.name}` with the original options to recreate it.",
        ) from error


def is_running(home: Home) -> bool:
    return processes(home).running(APISERVER) is not None


def is_up_to_date(home: Home) -> bool:
    """Return whether all services are ready with the installed version of Hanse."""
    running = processes(home)
    return all(running.runs_installed_code(name) and running.is_ready(name) for name in expected(home.require()))


def stop(home: Home, *, keep: str = "") -> list[str]:
    """Stop all services except `keep`, and return the names of those that were running."""
    running = processes(home)
    running.stop(SUPERVISOR)
    return [name for name in SERVICES if name != keep and running.stop(name)]


def run_alone(home: Home, service: Service) -> None:
    """Start and supervise one service, and stop the others. Raises FederateError."""
    running = processes(home)
    stop(home, keep=service.name)
    _start(running, service)
    try:
        asyncio.run(check_alive(running, [service.name]))
    finally:
        _start(running, supervisor_of(running))


def destroy(home: Home) -> None:
    """Stop the services and delete the keys, store, logs and, last, the configuration."""
    description = home.require()
    stop(home)
    data = Path(description.data_dir)
    try:
        for file in data.glob("store.db*"):
            file.unlink()
    except OSError as error:
        raise FederateError(
            f"cannot remove the store of federation {home.name}",
            why=str(error),
            next_step="Fix the error and run the command again.",
        ) from error
    home.forget(keep=data)


# Status.


async def status(home: Home, state: ControlPlaneState) -> dict[str, Any]:
    """
    Return the status of members, placements, DNS, and local services or hosts as JSON-compatible data.

    Raises UnreachableError if the API server does not respond.
    """
    description = home.require()
    report: dict[str, Any] = {
        "name": home.name,
        "server": url(description),
        "dnsZone": description.dns_zone,
        "services": dict(state.services),
        "hosts": list(state.hosts),
    }
    try:
        async with asyncio.timeout(10 + FIRST_CHECK_SECONDS), client(home) as api:
            async with asyncio.timeout(10):
                listed = await read_problems(api)
            wait = Wait(FIRST_CHECK_SECONDS, 0.25)
            while listed.time is None and await wait.pause():
                listed = await read_problems(api)
            clusters, placements, wide, records, certificates = await asyncio.gather(
                *(_list(api, kind) for kind in ("Cluster", "Placement", "ClusterPlacement", "DNSRecordSet")),
                list_all(api, CERTIFICATES),
            )
            deletions, data = await read_deletions(api), await read_states(api, placements)
            silent = silent_controller(await get_or_none(api, LEASES, LEASE_NAME, SYSTEM_NAMESPACE), utc_now())
            receivers = await get_or_none(api, SECRETS, RECEIVERS, SYSTEM_NAMESPACE) or {}
    except (ApiError, TimeoutError) as error:
        raise unreachable_error(home, description, error, state.problems) from error
    report["clusters"] = [_cluster(cluster) for cluster in clusters]
    report["holds"] = [
        {"cluster": hold.subject, "reason": hold.reason, "message": hold.message, "command": hold.command}
        for hold in failover_holds(clusters)
    ]
    states = (entry.get("state", "Pending") for placement in (*placements, *wide) for entry in _states(placement))
    counted = Counter(states)
    report["placements"] = {"total": len(placements) + len(wide)} | {
        name.lower(): counted[name] for name in ("Applied", "Pending", "Conflict", "Failed", "Deleting")
    }
    report["rollouts"] = [hold for placement in (*placements, *wide) for hold in holds_of(placement)]
    report["data"] = data_summaries(data, clusters, utc_now(), silent)
    report["dataWarnings"] = await _key_warnings(home) if data else []
    report["deletions"] = [summary_of(deletion) for deletion in deletions if deletion.is_kept]
    report["dns"] = _dns(records)
    report["dnsWarnings"] = warnings_in(records)
    observed = Observed(clusters, [*placements, *wide], records, certificates, deletions, data, name=home.name)
    observed = observed._replace(key_warnings=report["dataWarnings"], receivers=receivers)
    report["problems"] = [
        reported_fields(problem)
        | {"ofControlPlane": problem in state.problems, "acknowledged": problem.acknowledged, "since": problem.since}
        for problem in most_urgent_first([*state.problems, *current_problems(observed, listed, silent, utc_now())])
    ]
    return report


async def _key_warnings(home: Home) -> list[str]:
    try:
        async with asyncio.timeout(10), client(home) as api:
            return key_warnings(await read_holders(api))
    except (ApiError, TimeoutError) as error:
        return [f"Whether namespaces share a bucket key was not checked: {str(error) or 'the request timed out'}."]


async def stop_warnings(home: Home) -> list[str]:
    """Say what a stop of the federation means for the applications that fail over with their data."""
    try:
        async with asyncio.timeout(5), client(home) as api:
            specs = [placement["spec"] for placement in await _list(api, "Placement")]
        names = ", ".join(
            f"{each['template']['namespace']}/{each['template']['name']}" for each in specs if "data" in each
        )
    except (ApiError, TimeoutError, FederateError):
        names = "any protected application"
    if not names:
        return []
    return [
        f"until `federate init {home.name}`, there are no failovers, warm standby updates or notifications for "
        f"{names}. Backups continue. An application with fencing runs only while its nodes reach the bucket."
    ]


async def _list(api: ApiClient, kind: str) -> list[Object]:
    [definition] = [crd for crd in definitions() if crd["spec"]["names"]["kind"] == kind]
    spec = definition["spec"]
    resource = Resource(
        spec["group"], spec["versions"][0]["name"], spec["names"]["plural"], kind, spec["scope"] == "Namespaced"
    )
    items: list[Object] = (await api.list(resource))["items"]
    return items


def _cluster(cluster: Object) -> dict[str, Any]:
    spec, status = cluster.get("spec") or {}, cluster.get("status") or {}
    login, old = credential_problem(cluster), upgrade_problem(cluster)
    return {
        "name": cluster["metadata"]["name"],
        "phase": status.get("phase") or "Pending",
        "cordoned": bool(spec.get("unschedulable")),
        "drained": is_drained(cluster),
        "maintenance": describe_turn(turn) if (turn := turn_of(cluster)) else "",
        "taints": [as_text(taint) for taint in spec.get("taints") or ()],
        "version": status.get("kubernetesVersion") or "",
        "hanseVersion": status.get(MEMBER) or "",
        "agentVersion": status.get(AGENT) or "",
        "outdated": old and {"reason": old.reason, "message": old.message, "command": old.command},
        "region": status.get("region") or "",
        "nodes": status.get("nodes") or {},
        "lastProbe": status.get("lastProbeTime") or "",
        "since": _since(status),
        "credentials": login and {"reason": login.reason, "message": login.message, "command": login.command},
        "blocked": next(
            (
                condition.get("message") or ""
                for condition in status.get("conditions") or ()
                if condition["type"] == HOLD_CONDITION
            ),
            "",
        ),
    }


def _since(status: Object) -> str:
    """Return when the Ready condition last changed, or an empty string if the cluster has not been probed."""
    conditions = status.get("conditions") or ()
    return next(
        (str(condition.get("lastTransitionTime") or "") for condition in conditions if condition["type"] == "Ready"), ""
    )


def _states(placement: Object) -> Iterable[Object]:
    """Return the state in each cluster. Assigned clusters without a status count as pending."""
    reported = {entry["name"]: entry for entry in (placement.get("status") or {}).get("clusters") or []}
    wanted = [entry["name"] for entry in (placement.get("spec") or {}).get("clusters") or []]
    return [*reported.values(), *({"name": name} for name in wanted if name not in reported)]


def _dns(record_sets: Sequence[Object]) -> dict[str, int]:
    """Count record sets, records, record sets that are stale, and record sets that cannot be published."""
    records = [(record_set.get("spec") or {}).get("records") or [] for record_set in record_sets]
    return {
        "recordSets": len(record_sets),
        "records": sum(len(record_list) for record_list in records),
        "stale": sum(any(record.get("stale") for record in record_list) for record_list in records),
        "failing": sum(bool(_errors(record_set)) for record_set in record_sets),
    }


def _errors(record_set: Object, statuses: tuple[str, ...] = ("False",)) -> list[str]:
    conditions = (record_set.get("status") or {}).get("conditions") or []
    return [
        str(condition.get("message") or condition["type"])
        for condition in conditions
        if condition.get("status") in statuses
    ]


async def dns_status(home: Home) -> tuple[list[dict[str, Any]], list[ClusterProblem]]:
    """Return every DNS record with its targets and errors, and the clusters' problems. Raises UnreachableError."""
    description = home.require()
    try:
        async with asyncio.timeout(10), client(home) as api:
            record_sets = await _list(api, "DNSRecordSet")
    except (ApiError, TimeoutError) as error:
        raise unreachable_error(home, description, error) from error
    problems = {problem[:2]: problem for record_set in reversed(record_sets) for problem in problems_in(record_set)}
    records = [
        {
            "name": record["name"],
            "type": record["type"],
            "ttl": record["ttl"],
            "targets": [
                {key: target[key] for key in ("value", "cluster", "weight") if key in target}
                for target in record.get("targets") or []
            ],
            "stale": bool(record.get("stale")),
            "of": f"{record_set['metadata']['namespace']}/{record_set['metadata']['name']}",
            "faults": _errors(record_set, ("False", "Unknown")),
        }
        for record_set in record_sets
        for record in (record_set.get("spec") or {}).get("records") or []
    ]
    return records, sorted(problems.values())


def unreachable_error(
    home: Home, description: FederationConfig, error: Exception, problems: Sequence[Problem] = ()
) -> UnreachableError:
    next_step = f"Run `federate init {home.name}` to restart failed services."
    if cause := next((problem for problem in problems if problem.subject not in (*SERVICES, SUPERVISOR)), None):
        next_step = f"{cause.message} Run `{cause.command}`."
    return UnreachableError(
        f"federation {home.name} is unreachable at {url(description)}",
        why=str(error) or "the request timed out",
        next_step=next_step,
    )
