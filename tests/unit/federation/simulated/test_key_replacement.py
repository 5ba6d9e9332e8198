"""Replacing the bucket's key under a fenced application, and which namespaces never get the federation's key."""

import asyncio
from unittest import mock

import pytest

from cluster.api.resources import NAMESPACES, SECRETS
from cluster.client.rest import get_or_none
from cluster.data.kinds import SCHEDULES
from cluster.data.repositories.repository import KEY_ID, SECRET_KEY
from federation.applications.command.keys.choice import bucket_at
from federation.applications.command.keys.holders import DEFAULT, URL, encoded, key_warnings, read_holders, values_of
from federation.applications.command.keys.replacement import KeyReplacer
from federation.applications.description.objects import own_object
from federation.applications.description.spec import secret_name
from federation.errors import FederateError, WrongInputError
from federation.host.deletions import find_deletion, restore
from federation.placement.tenancy import allowed_clusters
from tests.federations.simulated import data_applications as manifests, data_restic
from tests.federations.simulated.data_protection import BUCKET, change_spec, protect
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE

DATABASE, SECRET = manifests.stateful_set(NAME), secret_name(NAMESPACE)
OLD, NEW = "secret", {KEY_ID: "new", SECRET_KEY: "of the new key"}


def replacer(app, seconds=180, report=lambda _: None):
    app.east.nodes.has_heartbeats = True
    return KeyReplacer(federation=app.api, members=app.history.commands.members, report=report, seconds=seconds)


async def share_key(app):
    """Hanse 0.5.0 made the key of the first namespace the federation's, although that has a user."""
    data = encoded({URL: str(BUCKET), **BUCKET.variables})
    await app.api.create(SECRETS, own_object(SECRETS, *DEFAULT, data=data))


async def replace_and_revoke(app, **options):
    result = await replacer(app, **options).replace([NAMESPACE], NEW)
    assert result["oldKeys"] == [{"key": OLD, "canBeRevoked": True, "neededBy": []}]
    app.history.bucket.revoked_keys[OLD] = 0


@protected_scenario(DATABASE, drills=False)
async def test_the_old_key_is_needed_until_a_node_that_was_cut_off_has_the_new_urls(app, first):
    await app.east.change_node("east-1", link=False)
    with pytest.raises(FederateError, match=f"(?s)node east-1 may not have read.*Do not revoke {OLD}"):
        await replacer(app, seconds=30).replace([NAMESPACE], NEW)
    assert f"may still use the bucket key {OLD}" in str(key_warnings(await read_holders(app.api)))

    await app.east.change_node("east-1", link=True)
    await replace_and_revoke(app)
    assert "may still use" not in str(key_warnings(await read_holders(app.api)))
    await app.history.stack.stop()
    await app.east.change(api=False)
    await app.keeps_running(app.east, 60)
    assert app.history.bucket.revoked_keys == {OLD: 0}


@protected_scenario(DATABASE, warm=False, drills=False)
async def test_a_long_backup_ends_with_the_old_key_and_a_failover_uses_the_new_one(app, first):
    lines = []
    with mock.patch.object(data_restic, "COPY_SECONDS", 100):
        await change_spec(app.history, schedule="@every 30s")
        await app.until(lambda _: any(each.locks for each in app.history.bucket.repositories.values()))
    await replace_and_revoke(app, report=lines.append)
    assert any("may have begun with the old key" in line for line in lines)
    await app.keeps_running(app.east, 60)
    await app.east.change(power=False)
    await app.runs_in(app.west, first)
    assert app.history.bucket.revoked_keys == {OLD: 0}


@protected_scenario(DATABASE, drills=False)
async def test_a_namespace_that_was_deleted_meanwhile_returns_and_gets_the_new_key(app, first):
    await share_key(app)
    await app.api.delete(NAMESPACES, NAMESPACE)
    await asyncio.sleep(60)
    [old] = (await replacer(app).replace_default(dict.fromkeys(NEW, "of the federation")))["oldKeys"]
    assert old == {"key": OLD, "canBeRevoked": True, "neededBy": []}
    app.history.bucket.revoked_keys[OLD] = 0
    async with asyncio.timeout(300):
        await restore(app.api, await find_deletion(app.api, NAMESPACE), lambda _: None)
    await replacer(app).replace([NAMESPACE], NEW)
    await app.protected()
    assert app.has_all_writes(app.east)


@protected_scenario(DATABASE, drills=False)
async def test_a_tenant_gets_the_federations_key_from_no_repair_and_no_replacement(app, first):
    async def secret():
        return values_of(await get_or_none(app.api, SECRETS, SECRET, NAMESPACE))

    with pytest.raises(WrongInputError, match=f"users of namespace {NAMESPACE} can read the key {OLD}"):
        await replacer(app).set_default(BUCKET)
    await share_key(app)
    with pytest.raises(WrongInputError, match=f"users of namespace {NAMESPACE} could read the federation's key"):
        await protect(app.history, seconds=0, namespace="next", cluster="east", bucket=None)
    result = await replacer(app).replace_default(NEW)
    assert result["oldKeys"] == [{"key": OLD, "canBeRevoked": False, "neededBy": [f"{NAMESPACE}/{SECRET}"]}]
    assert f"Namespace {NAMESPACE} keeps the old key" in str(result["steps"])
    with pytest.raises(WrongInputError, match="could read the federation's key"):
        await replacer(app).replace([NAMESPACE], NEW)
    with pytest.raises(WrongInputError, match="could read the federation's key"):
        await protect(app.history, seconds=0, bucket=bucket_at(str(BUCKET), NEW))
    assert (await secret())[KEY_ID] == OLD

    await app.api.delete(SECRETS, DEFAULT.name, namespace=DEFAULT.namespace)
    await share_key(app)
    own = {KEY_ID: OLD, SECRET_KEY: "the tenant knows only the ID"}
    await app.tenant.patch(SECRETS, SECRET, {"data": encoded(own)}, namespace=NAMESPACE)
    [old] = (await replacer(app).replace_default(NEW))["oldKeys"]
    assert old["neededBy"] == [f"{NAMESPACE}/{SECRET}"]
    assert (before := await secret()).items() >= own.items()

    await asyncio.sleep(5)
    await change_spec(app.history, bucket={"url": "s3:http://127.0.0.1/elsewhere"})
    with pytest.raises(WrongInputError, match="has another URL"):
        await replacer(app).replace([NAMESPACE], NEW)

    app.history.bucket.is_down = True
    app.history.stack.suspend_manager()  # the members keep their copies
    await app.tenant.delete(SECRETS, SECRET, namespace=NAMESPACE)
    await protect(app.history, seconds=0, bucket=None)
    assert await secret() == before

    for client in (app.tenant, *app.history.commands.members.values()):
        await client.delete(SECRETS, SECRET, namespace=NAMESPACE)
    with pytest.raises(WrongInputError, match="no member has a working copy"):
        await protect(app.history, seconds=0, bucket=None)
    await app.tenant.delete(SCHEDULES, NAMESPACE, namespace=NAMESPACE)
    with pytest.raises(WrongInputError, match="could read the federation's key"):
        await protect(app.history, seconds=0, bucket=None)
    assert await secret() == {}

    app.history.stack.wake_manager()
    await app.api.delete(SECRETS, DEFAULT.name, namespace=DEFAULT.namespace)
    await app.api.create(
        NAMESPACES, {"metadata": {"name": "team", "annotations": {allowed_clusters.NAMES: "east,west"}}}
    )
    await protect(app.history, seconds=0, namespace="team", cluster="east")
    assert await get_or_none(app.api, SECRETS, DEFAULT.name, DEFAULT.namespace) is None
