"""Applications that span namespaces, in a whole simulated federation."""

import asyncio

import pytest

from cluster.backups.kinds import SCHEDULES
from federation.errors import FederateError
from federation.failover.inventory.services import OPTIONAL_SERVICES
from federation.host.protection.options import Options
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_groups import FRONT, front_end, install_in
from tests.federations.simulated.data_history import MOVED
from tests.federations.simulated.data_protection import BUCKET, protector
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE

DATABASE = manifests.stateful_set(NAME), manifests.service(NAME)
USE = f"Deployment wiki/web uses Service {NAMESPACE}/{NAME} (named in the variable DATABASE)"


@protected_scenario(*DATABASE, drills=False)
async def test_the_plan_the_status_a_move_and_a_removal_name_a_service_of_another_namespace(app, before):
    history, lines = app.history, []
    for cluster in ("east", "west"):
        await install_in(history, "tools", [manifests.deployment("traces"), manifests.service("traces")], cluster)
    await install_in(history, FRONT, front_end(("files",), host=f"traces.tools,absent.tools,{NAME}.{NAMESPACE}"))
    await asyncio.sleep(15)
    command, options = await protector(history, lines), Options(namespace=FRONT, bucket=BUCKET, drills=False)

    with pytest.raises(FederateError) as error:
        await command.protect(options, 600)
    assert f"{USE}, which does not run in west" in error.value.why
    assert f"  {USE}, which does not run in west. The namespace is AtRisk until it does." in lines
    assert "tools/" not in str(lines)
    limits = (await command.preview(Options(namespace=NAMESPACE)))["limits"]
    assert f"{USE}, and does not fail over with it." in limits

    moved = await history.commands.command("east", "west", objects=MOVED).move(dry_run=True)
    assert f"{USE}, and stays in east without it" in moved["warnings"]
    await command.remove(NAMESPACE, dry_run=True)
    assert f"Warning: {USE}, which will no longer fail over." in lines

    optional = {"metadata": {"annotations": {OPTIONAL_SERVICES: f"{NAMESPACE}/{NAME}"}}}
    await app.api.patch(SCHEDULES, FRONT, optional, namespace=FRONT)
    await command.protect(options, 600)
    assert lines[-1] == f"Namespace {FRONT} is Protected."
