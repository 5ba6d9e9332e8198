"""Assembles the controllers of ProtectedApplications and of DataOperations, with the steps of each type."""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path

from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from federation.api.records.operation import Type
from federation.applications.controller.applications import ApplicationController
from federation.applications.controller.specs import SpecController
from federation.applications.decisions.findings import Installation
from federation.applications.members.access import Members
from federation.applications.operations import previews
from federation.applications.operations.context import Environment, OpenSteps
from federation.applications.operations.continuing import promotion_slots
from federation.applications.operations.controller import OperationController
from federation.applications.operations.deletions import steps as undeleting
from federation.applications.operations.deletions.controller import DeletionController
from federation.applications.operations.moves import steps as moves
from federation.applications.operations.steps import open_steps
from federation.applications.standby.confirmations import Confirmations
from federation.applications.standby.updates import WarmStandbys
from federation.applications.state.data import ApplicationData
from federation.applications.upkeep.heartbeats import HeartbeatWatch
from federation.applications.upkeep.job import Tools
from federation.applications.upkeep.liveness import renew_liveness_lease
from federation.applications.upkeep.runner import Upkeep
from federation.controllers.watch_members import ClusterStatusController

CLOSE_SECONDS = 60.0
"""Seconds between the closing of clients whose member has left or has new credentials."""


async def run_operations(
    client: ApiClient,
    members: ClusterStatusController,
    data: ApplicationData,
    operations: Informer,
    applications: Informer,
    directory: Path | None,
    installation: Installation,
    *more: Callable[[ApplicationData, Members], Coroutine[None, None, None]],
) -> None:
    """Run until cancelled. The caller runs the informers. `more` are controllers that share the members' clients."""
    data.installation = installation
    access = Members(client.config, members.clusters, members.secrets)
    environment = Environment(
        federation=client,
        member=access.client,
        data=data.state_of,
        written=data.operations.take_newer,
        decide=data.queue.decide,
        toleration=lambda schedule: data.failover_of(schedule).toleration_seconds,
        evidence=data.evidence,
        directory=directory,
    )
    standbys = WarmStandbys(data, access, confirmations := Confirmations(client, data))
    recover = partial(open_steps, data, access, standbys, promotion_slots())
    steps: dict[Type, OpenSteps] = dict.fromkeys((Type.FAILOVER, Type.RESTORE, Type.DECLARE), recover)
    steps[Type.MOVE] = moves.open_steps
    steps[Type.PREVIEW] = partial(previews.open_steps, data, access, standbys)
    steps[Type.UNDELETE] = partial(undeleting.open_steps, data, access)
    deletions = DeletionController(client, members.secrets, operations, data, access, standbys)
    data.deleted_claims, data.deleted_generation = deletions.deleted_claims, deletions.deleted_generation
    data.spawned_at_deletion, data.awaited_claims = deletions.spawned_at_deletion, deletions.awaited_claims
    await members.secrets.wait_synced()
    await data.started.wait()
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(OperationController(environment, operations, steps).run(), name="data operations")
            tasks.create_task(ApplicationController(client, data).run(), name="decisions on applications")
            tasks.create_task(SpecController(client, data, applications).run(), name="specs of applications")
            tasks.create_task(Upkeep(Tools(data, access, standbys)).run(), name="data checks")
            tasks.create_task(renew_liveness_lease(client, data), name="liveness of data checks")
            tasks.create_task(HeartbeatWatch(data, access).run(), name="heartbeats of nodes")
            tasks.create_task(standbys.run(), name="former warm standbys")
            tasks.create_task(confirmations.run(), name="current copies")
            tasks.create_task(deletions.run(), name="deletions")
            for run in more:
                tasks.create_task(run(data, access))
            while True:
                await asyncio.sleep(CLOSE_SECONDS)
                await access.close_unused()
    finally:
        await access.close()
