"""Assembles and runs all propagation controllers on shared informers, for the federation controller manager."""

import asyncio
from collections.abc import Callable, Coroutine

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.data.leases.timers import Timers
from cluster.machinery.objects import Key
from federation.api.resources import (
    CLUSTER_PROPAGATION_POLICIES,
    DATA_OPERATIONS,
    KIND_RULES,
    PROPAGATION_POLICIES,
    PROTECTED_APPLICATIONS,
    SCALING_SCHEDULES,
)
from federation.applications.decisions.gate import Replacement, replacement_of
from federation.applications.fencing.caches import schedule_ref
from federation.applications.fencing.safeguards import Safeguards
from federation.applications.state.data import ApplicationData
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.policy_index import PolicyInformers
from federation.caches.templates import MAX_BACKOFF, Templates
from federation.controllers.default_namespace import DefaultNamespaceController
from federation.controllers.end_namespaces import NamespaceDeletionController
from federation.controllers.expire_jobs import JobTtlController
from federation.controllers.member_sync.controller import MemberSyncController
from federation.controllers.member_sync.sources import Sources, informers
from federation.controllers.member_sync.status_reporter import StatusReporter
from federation.controllers.placement.controller import PlacementController, PlacerSources
from federation.controllers.scale_on_schedule import ScalingScheduleController
from federation.controllers.status.controller import StatusController
from federation.controllers.status.history import RevisionHistory
from federation.controllers.status.kind_rules import KindRuleStatuses
from federation.controllers.watch_members import ClusterStatusController

TemplateController = Callable[[Sources, ApplicationData], Coroutine[None, None, None]]
DataController = Callable[[ApplicationData, Informer, Informer], Coroutine[None, None, None]]
"""Gets the informers of DataOperations and of ProtectedApplications."""


async def run_propagation(
    client: ApiClient, members: ClusterStatusController, *more: TemplateController, operate: DataController
) -> None:
    """Run until cancelled, with `more` controllers on the same template cache. The caller runs `members`."""
    # One watch per kind would exhaust the shared connection pool, so use a separate client.
    async with ApiClient(client.config, user_agent="hanse-federation-propagation", connections=0) as reading:
        templates = Templates(reading)
        read = informers(reading)
        policies = PolicyInformers(
            Informer(reading, PROPAGATION_POLICIES, last_backoff=MAX_BACKOFF),
            Informer(reading, CLUSTER_PROPAGATION_POLICIES, last_backoff=MAX_BACKOFF),
            read["overrides"],
            read["cluster_overrides"],
        )
        kind_rules = Informer(reading, KIND_RULES, last_backoff=MAX_BACKOFF)
        rules = KindRuleIndex(kind_rules)
        sources = Sources(templates, clusters=members.clusters, **read)
        reporter = StatusReporter(client, sources.placements, sources.cluster_placements)
        operations = Informer(reading, DATA_OPERATIONS, last_backoff=MAX_BACKOFF)
        applications = Informer(reading, PROTECTED_APPLICATIONS, last_backoff=MAX_BACKOFF)
        placer = PlacementController(
            client,
            PlacerSources(
                templates,
                sources.placements,
                sources.cluster_placements,
                members.clusters,
                policies,
                rules,
                operations,
                applications,
            ),
            isolated=lambda: members.isolated,
        )
        safeguards = _safeguards(client, sources, placer)
        placer.data.evidence = safeguards.evidence
        statuses = StatusController(
            client, templates, sources.placements, sources.cluster_placements, members.clusters, rules
        )
        history = RevisionHistory(client, statuses.template, templates.wait_synced)
        statuses.listen(history.changed)
        templates.listen(lambda ref, _: history.changed(ref))
        expiring = JobTtlController(client, templates, statuses.template)
        statuses.listen(expiring.changed)
        propagate = MemberSyncController(sources, members.secrets, reporter)
        members.more_conditions = propagate.conditions
        schedules = Informer(reading, SCALING_SCHEDULES, last_backoff=MAX_BACKOFF)
        namespaces = Informer(reading, resources.NAMESPACES, last_backoff=MAX_BACKOFF)
        default_namespace = DefaultNamespaceController(client.config, namespaces, members.clusters, members.secrets)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(templates.run(), name="templates")
            tasks.create_task(namespaces.run(), name="namespaces")
            tasks.create_task(_end_namespaces(client, namespaces, placer.data), name="end namespaces")
            for informer in (*read.values(), policies.propagation, policies.cluster_propagation, kind_rules):
                tasks.create_task(informer.run(), name=informer.resource.qualified)
            tasks.create_task(placer.run(), name="placer")
            tasks.create_task(default_namespace.run(), name="level of the namespace default")
            tasks.create_task(safeguards.run(), name="safeguards of data")
            tasks.create_task(operations.run(), name="data operations")
            tasks.create_task(applications.run(), name="protected applications")
            tasks.create_task(operate(placer.data, operations, applications), name="operate on data")
            tasks.create_task(KindRuleStatuses(client, kind_rules, rules).run(), name="kind rules")
            tasks.create_task(schedules.run(), name="scaling schedules")
            tasks.create_task(ScalingScheduleController(client, templates, schedules).run(), name="scale on schedule")
            tasks.create_task(reporter.run(), name="status of placements")
            tasks.create_task(statuses.run(), name="status of templates")
            tasks.create_task(history.run(), name="history of workloads")
            tasks.create_task(expiring.run(), name="finished jobs")
            tasks.create_task(propagate.run(), name="propagate")
            for run in more:
                tasks.create_task(run(sources, placer.data))


async def _end_namespaces(client: ApiClient, namespaces: Informer, data: ApplicationData) -> None:
    """Begin when the ProtectedApplications are read, because that of a group has the state of other namespaces too."""
    controller = NamespaceDeletionController(client, namespaces)
    await data.started.wait()
    await controller.run()


def _safeguards(client: ApiClient, sources: Sources, placer: PlacementController) -> Safeguards:
    def lease_of(schedule: Key) -> Timers | None:
        return placer.data.failover_of(schedule).lease

    def replacement(schedule: Key) -> Replacement:
        if (state := placer.data.state_of(schedule)) is None:
            return Replacement.NONE
        operations = placer.data.operations.on(schedule_ref(schedule))
        return replacement_of(state, operations, placer.data.checks_of(schedule).silence)

    def target_of(schedule: Key) -> str:
        if (state := placer.data.state_of(schedule)) is None or (owner := state.operation) is None or owner.switches:
            return ""
        operations = placer.data.operations.on(schedule_ref(schedule))
        return next((each.status.target for each in operations if each.uid == owner.uid), "")

    return Safeguards(
        client,
        sources,
        state_of=lambda schedule: placer.data.stored_part(schedule).state,
        lease_of=lease_of,
        replacement=replacement,
        target_of=target_of,
        changed=placer.data.queue.keys.add,
        started=placer.data.started,
    )
