"""Starts the sites of a history, and installs and protects its application."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.api.resources import CONFIG_MAPS, ENDPOINTS, NAMESPACES, SERVICE_ACCOUNTS
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.data.kinds import DEFINITIONS
from cluster.machinery.objects import copy_object, name_of
from federation.api.resources import CLUSTERS
from federation.applications.command.options import Options
from federation.errors import FederateError
from tests.federations.simulated.data_applications import in_namespace
from tests.federations.simulated.data_copies import CLASS, DEFAULT_CLASS, REPLICATED_CLASS
from tests.federations.simulated.data_groups import FRONT, install_in
from tests.federations.simulated.data_history import NAMES, DataHistory, starting_application
from tests.federations.simulated.data_protection import (
    BUCKET,
    change_spec,
    create_notebook,
    install,
    lasting_pods,
    protect,
    protector,
)
from tests.federations.simulated.data_restic import Storage
from tests.federations.simulated.data_sites import NAMESPACE, Site, returning_member
from tests.federations.simulated.data_workloads import DATABASE_DEFINITION
from tests.federations.simulated.generator.shapes import OUTSIDE_ENDPOINTS, Shape
from tests.federations.simulated.properties import BINDINGS
from tests.federations.simulated.stack import TENANT, background
from tests.federations.simulated.staged_application import put

_STATE = {"position": "100"}
"""What the database's program keeps in ConfigMaps."""
_ACCOUNT = {"imagePullSecrets": [{"name": "registry"}]}


@contextlib.asynccontextmanager
async def installed(
    home: Path, seed: int, shape: Shape, *, has_twin: bool, has_names: bool
) -> AsyncIterator[DataHistory]:
    """After the block, check that the database has its ConfigMaps and its account wherever it has its data."""
    settings = {"names": NAMES[: 2 + shape.has_north], "pulls": shape.pulls, "warm": bool(shape.copy_seconds)}
    settings |= {"nodes": dict.fromkeys(NAMES[: 2 - shape.has_idle_standby], shape.nodes), "has_names": has_names}
    settings |= {"has_probes": shape.has_probes, "manifests": shape.rules() if shape.deployed else shape.manifests()}
    settings["has_replicas"] = bool(shape.replicated_claims)
    async with (
        starting_application(home, seed, is_checked=False, every_claim=True, **settings) as history,
        _running_twin(history, shape) if has_twin else contextlib.nullcontext(),
    ):
        east, has_state = history.sites["east"], shape.deployed == "in a member" and not has_twin
        for site in filter(None, (*history.sites.values(), east.twin)):
            site.namespaces, site.has_journal = (NAMESPACE, FRONT), shape.has_journal
            if shape.replicated_claims and shape.deployed != "in a member":  # otherwise `federate protect` creates it
                site.member.put(STORAGE_CLASSES, copy_object(REPLICATED_CLASS))
            if shape.has_dead_api:
                site.lose_apis("solver.test/v1alpha1")
        east.nodes.has_twin = has_twin or bool(shape.front)
        if shape.deployed:
            await _deploy(history, shape)
            if has_state:
                member = history.commands.members["east"]
                await member.create(CONFIG_MAPS, {"metadata": {"name": "cursor"}, "data": _STATE}, namespace=NAMESPACE)
                await member.patch(CONFIG_MAPS, "settings", {"data": _STATE}, namespace=NAMESPACE)
            if shape.has_pull_secret:
                await history.commands.members["east"].patch(SERVICE_ACCOUNTS, "default", _ACCOUNT, namespace=NAMESPACE)
            await _protect(history, shape)
        first_write = east.volume[:1]
        async with background(_keep_endpoints(history)) if shape.has_outside_service else contextlib.nullcontext():
            yield history
        for site in history.sites.values():
            for name in ("cursor", "settings") if has_state and site.has_database else ():
                data = (site.member.get(CONFIG_MAPS, name, NAMESPACE) or {}).get("data", {})
                is_right = data.items() >= _STATE.items() or site.volume[:1] != first_write
                assert is_right, f"WRONG: {site.name} has the data without ConfigMap {name}: {data}"
            if shape.has_pull_secret and site.has_database and site.volume[:1] == first_write:
                account = site.member.get(SERVICE_ACCOUNTS, "default", NAMESPACE)
                assert account.items() >= _ACCOUNT.items(), f"WRONG: {site.name} has the data without the pull secret"


async def _keep_endpoints(history: DataHistory) -> None:
    """Do as the status says. A site that the application has left deletes the Endpoints together with their Service."""
    kind, endpoints = OUTSIDE_ENDPOINTS
    while True:
        await asyncio.sleep(10)
        for member in (site.member for site in history.sites.values()):
            if member.get(NAMESPACES, NAMESPACE) and not member.get(kind, name_of(endpoints), NAMESPACE):
                member.put(kind, in_namespace(kind, endpoints))


async def _deploy(history: DataHistory, shape: Shape) -> None:
    history.manifests, api = shape.manifests(), history.stack.api
    if shape.has_operator:
        await history.install_operator()
    if shape.deployed == "in a member":
        if shape.is_group:
            await install_in(history, FRONT, shape.objects(FRONT))
        await install(history, [*shape.objects(), *[OUTSIDE_ENDPOINTS] * shape.has_outside_service])
    elif shape.deployed == "before" and not shape.has_operator:  # without a policy, every member gets its resource
        await api.patch(CLUSTERS, "west", {"spec": {"unschedulable": True}})
        await history.apply_manifests()
        await asyncio.sleep(15)
        await api.patch(CLUSTERS, "west", {"spec": {"unschedulable": False}})
    else:
        await protect(history, cluster="east")
        await history.apply_manifests()
        await asyncio.sleep(15)


async def _protect(history: DataHistory, shape: Shape) -> None:
    api, before = history.stack.api, lasting_pods(history)
    # A namespace that was protected while empty has a drill, which cannot start an operator's database.
    has_only_operator = shape.deployed != "in a member" and shape.has_operator and not (shape.cache or shape.web)
    options = {"loss_seconds": shape.accepted_loss, "drills": False if shape.front or has_only_operator else None}
    if shape.has_outside_service:
        with pytest.raises(FederateError, match="standby west lacks Endpoints"):
            await protect(history, privileged=shape.tunes_kernel, **options)
        await install(history, [OUTSIDE_ENDPOINTS], "west")
    lines = await protect(history, privileged=shape.tunes_kernel, **options)
    assert lines[-1] == f"Namespace {NAMESPACE} is Protected.", lines
    if shape.has_outside_service:
        name, subsets = name_of(OUTSIDE_ENDPOINTS[1]), OUTSIDE_ENDPOINTS[1]["subsets"]
        assert any(f"Endpoints {name} does not fail over" in line for line in lines), "WRONG: the plan omits Endpoints"
        kept = history.sites["east"].member.get(ENDPOINTS, name, NAMESPACE)
        assert kept["subsets"][0]["addresses"] == subsets[0]["addresses"], "WRONG: east has lost its Endpoints"
    if shape.is_group:
        await (await protector(history, [])).protect(
            Options(namespace=FRONT, group=[NAMESPACE], bucket=BUCKET, **options), 600
        )
        role = {"apiGroup": BINDINGS.group, "kind": "ClusterRole", "name": "edit"}
        await put(api, BINDINGS, FRONT, TENANT, roleRef=role, subjects=[{"kind": "User", "name": TENANT}])
    if shape.accepted_loss or shape.max_age:
        limits = {"maxLossSeconds": shape.max_age, "lossObjectiveSeconds": shape.accepted_loss}
        for namespace in (NAMESPACE, *[FRONT] * shape.is_group):
            await change_spec(history, namespace, **limits)
    assert before and lasting_pods(history) == before, "a Pod has restarted"  # noqa: PT018 - one property
    if shape.has_notebook:
        await create_notebook(history, "east", is_warm=bool(shape.copy_seconds), has_labels=not shape.lacks_labels)
        await asyncio.sleep(30)


@contextlib.asynccontextmanager
async def _running_twin(history: DataHistory, shape: Shape) -> AsyncIterator[None]:
    """Run the application in a site like `east`, with its own disks, that the federation does not know."""
    east = history.sites["east"]
    async with returning_member(east.name) as member:
        twin = Site(member, Storage(history.bucket.folder / "twin"), [])
        async with twin.running():
            twin.writes_every_claim = twin.nodes.has_twin = True
            for kind, obj in (
                (STORAGE_CLASSES, CLASS),
                (STORAGE_CLASSES, DEFAULT_CLASS),
                (DEFINITIONS, DATABASE_DEFINITION),
            ):
                member.put(kind, copy_object(obj))
            for name in east.machines:
                twin.nodes.add_node(name)
            for namespace in (FRONT, NAMESPACE):
                twin.nodes.create(NAMESPACES, {"name": namespace})
                for kind, manifest in shape.objects(namespace):
                    member.put(kind, in_namespace(kind, manifest, namespace))
            east.twin = twin
            try:
                yield
            finally:
                east.twin = None
