"""
Upgrades one member: take its turn, drain it, run `provision upgrade`, probe it, soak, and return its traffic.

The ClusterRemedy that drains the member also records its earlier state, so that any later run can resume.
"""

import asyncio
import contextlib
import dataclasses
import datetime
import json
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from cluster.cli_support.version_checks import format_findings
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_time
from cluster.waiting import Wait
from federation.api.resources import CLUSTER_PLACEMENTS, CLUSTER_REMEDIES, CLUSTERS, DNS_RECORD_SETS, PLACEMENTS
from federation.dns.recordsets import longest_ttl
from federation.errors import FederateError, UnreachableError
from federation.host import control_plane
from federation.host.home import Home
from federation.host.lifecycle.member_state import MemberState
from federation.host.lifecycle.upgrades import UpgradeOptions
from federation.membership.remedies import DOWNTIME, DRAIN, SUSPEND
from federation.provisioning import Event, ProgressCallback, run_provision

RECORD = "federation.hanse.io/upgrade"
"""The annotation of a ClusterRemedy that holds a `MemberRecord`."""
SUSPENSION = datetime.timedelta(hours=1)
"""How long an upgrade suspends failover, in case it is abandoned. `provision upgrade` also announces itself."""
POLL_SECONDS = 2.0
_MAX_RECORDED = 500
"""The length of each list in the record. Annotations are limited to 256 KiB."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Pace:
    """How to treat each member. Durations are in seconds."""

    drain: float
    soak: float
    timeout: float
    allow_undrained: bool = False


@dataclass(frozen=True, slots=True)
class MemberRecord:
    """A member before its upgrade."""

    member: str
    cluster: str
    """Its name for `provision`."""
    release: str
    kubernetes: str
    served: Sequence[str] = ()
    problems: Sequence[str] = ()
    failure: str = ""
    """Why it is being rolled back, if it is."""


def call[ResultT](home: Home, request: Callable[[ApiClient], Awaitable[ResultT]]) -> ResultT:
    """Send requests to the federation. Raises UnreachableError."""

    async def send() -> ResultT:
        async with control_plane.client(home) as api:
            return await request(api)

    try:
        return asyncio.run(send())
    except (ApiError, TimeoutError) as error:
        raise control_plane.unreachable_error(home, home.require(), error) from error


def unfinished_members(home: Home) -> list[MemberRecord]:
    records = []
    for remedy in call(home, lambda api: api.list(CLUSTER_REMEDIES))["items"]:
        if text := (remedy["metadata"].get("annotations") or {}).get(RECORD):
            try:
                records.append(MemberRecord(**json.loads(text)))
            except (ValueError, TypeError) as error:
                raise FederateError(
                    f"cannot read the annotation {RECORD} of ClusterRemedy {remedy['metadata']['name']}",
                    why=str(error),
                    next_step="Use the version of Hanse that wrote it, or delete the ClusterRemedy.",
                ) from error
    return records


class MemberUpgrade:
    """The methods block, and raise FederateError."""

    def __init__(
        self, home: Home, record: MemberRecord, options: UpgradeOptions, pace: Pace, report: ProgressCallback
    ) -> None:
        self._home, self._record, self._options, self._pace = home, record, options, pace
        self._report: ProgressCallback = lambda line: report(f"{record.member}: {line}")
        self.name = record.member
        self._remedy = f"upgrade-{record.member}"

    def is_needed(self) -> bool:
        """Run the checks of `provision upgrade`, and return whether it would change anything."""
        return bool(self._provision("upgrade", *self._options.arguments(), "--dry-run")["actions"])

    def require_others_serving(self) -> None:
        if not self._pace.allow_undrained and (alone := self._state().served_alone()):
            raise FederateError(
                f"cluster {self.name} cannot be drained",
                why=f"no other member serves {format_findings(alone)}",
                next_step="Make another member serve them, or use --allow-undrained to upgrade the cluster while it "
                "keeps that traffic.",
            )

    def start(self) -> None:
        self._wait("cannot be upgraded", MemberState.why_not_ready)
        self.require_others_serving()
        state = self._state()
        served, problems = state.served()[:_MAX_RECORDED], state.problems()[:_MAX_RECORDED]
        self._record = dataclasses.replace(self._record, served=served, problems=problems)
        try:
            began = self._drain()
            self.require_others_serving()  # one may have failed in the meantime
        except FederateError:
            self._delete_remedy()
            raise
        self._upgrade(began)

    def resume(self) -> None:
        self._upgrade(self._drain())

    def _drain(self) -> str:
        """Return the time at which the first run began."""
        self._report("drain its traffic")
        remedy = self._store_remedy()
        self._wait("was not drained", MemberState.why_not_drained)
        # Resolvers may have its address even if it was in no record when the upgrade began.
        if record_sets := self._state().record_sets:
            time.sleep(longest_ttl(record_sets) + self._pace.drain)
        return str(remedy["metadata"]["creationTimestamp"])

    def _upgrade(self, began: str) -> None:
        if not self._record.failure:
            try:
                self._install(self._options, began, self._pace.soak)
            except FederateError as error:
                self._record = dataclasses.replace(self._record, failure=f"{error.what}: {error.why}"[:4096])
                self._store_remedy()
        if self._record.failure:
            self._roll_back(began)
        self._report("return its traffic")
        self._delete_remedy()
        self._wait("did not get its traffic back", lambda state: state.why_not_serving(self._record.served))
        if self._record.failure:
            raise FederateError(
                f"the upgrade of cluster {self.name} failed, and it was rolled back",
                why=self._record.failure,
                next_step="The remaining members were not changed. Fix the cause, then run the same command again.",
            )

    def _roll_back(self, began: str) -> None:
        record = self._record
        self._report(f"roll back, because {record.failure}")
        earlier = dataclasses.replace(self._options, release=record.release, kubernetes=record.kubernetes)
        try:
            self._install(earlier, began, soak=0)
        except FederateError as error:
            raise FederateError(
                f"the upgrade of cluster {self.name} and its rollback failed, so it stays drained",
                why=f"{record.failure}; then {error.what}: {error.why}",
                next_step=f"See `provision status {record.cluster}`. The same command resumes the rollback. To keep "
                f"the cluster as it is, delete the ClusterRemedy {self._remedy}.",
            ) from error

    def _install(self, options: UpgradeOptions, began: str, soak: float) -> None:
        version = self._provision("upgrade", *options.arguments())["kubernetes_version"]
        checks = self._provision("verify", *options.password)["checks"]
        if failed := [f"{check['name']}: {check['said']}" for check in checks if not check["ok"]]:
            raise FederateError("a test workload failed", why="; ".join(failed), next_step="")

        def new_problems(state: MemberState) -> list[str]:
            return sorted({*state.problems(version=version, created_until=began)} - {*self._record.problems})

        self._report(f"check that it stays healthy for {soak:g} s" if soak else "check its health")
        self._wait("is not healthy", new_problems, hold=soak)

    def _wait(self, failure: str, problems_of: Callable[[MemberState], list[str]], hold: float = 0) -> None:
        """Wait until there has been no problem for `hold` seconds. Any problem after the timeout is a failure."""
        wait, healthy_since = Wait(self._pace.timeout, POLL_SECONDS), None
        while True:
            try:
                problems = problems_of(self._state())
            except UnreachableError as error:
                problems = [f"{error.what}: {error.why}"]
            healthy_since = None if problems else healthy_since or monotonic()
            if healthy_since and monotonic() - healthy_since >= hold:
                return
            if not problems:
                time.sleep(POLL_SECONDS)
            elif not wait.pause_blocking():
                raise FederateError(
                    f"cluster {self.name} {failure}",
                    why=format_findings(problems),
                    next_step="Check `federate status` and `federate dns status`, then run the same command again.",
                )

    def _provision(self, verb: str, *arguments: str) -> Event:
        return run_provision([verb, self._record.cluster, *arguments], self._report)

    def _state(self) -> MemberState:
        async def read(api: ApiClient) -> MemberState:
            kinds = (DNS_RECORD_SETS, PLACEMENTS, CLUSTER_PLACEMENTS)
            record_sets, placements, cluster_placements = [(await api.list(kind))["items"] for kind in kinds]
            return MemberState(await api.get(CLUSTERS, self.name), record_sets, placements + cluster_placements)

        return call(self._home, read)

    def _store_remedy(self) -> Object:
        remedy = {
            "apiVersion": CLUSTER_REMEDIES.api_version,
            "kind": CLUSTER_REMEDIES.kind,
            "metadata": {"name": self._remedy, "annotations": {RECORD: json.dumps(dataclasses.asdict(self._record))}},
            "spec": {
                "clusterAffinity": {"clusterNames": [self.name]},
                "traffic": DRAIN,
                "failover": SUSPEND,
                "suspendUntil": format_time(utc_now() + SUSPENSION),
                DOWNTIME: 0,  # it takes a turn, but no application moves, because an upgrade stops no Pod
            },
        }
        return call(self._home, lambda api: api.apply(CLUSTER_REMEDIES, remedy, field_manager="federate"))

    def _delete_remedy(self) -> None:
        async def delete(api: ApiClient) -> None:
            with contextlib.suppress(NotFound):
                await api.delete(CLUSTER_REMEDIES, self._remedy)

        call(self._home, delete)
