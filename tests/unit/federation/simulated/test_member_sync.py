"""Member sync against fake members: propagation, drift correction, deletion and status reporting."""

import asyncio
from typing import Any

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, SERVICES, Resource
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient
from federation.api.refs import placement_key, ref_of
from federation.api.resources import CLUSTERS, OVERRIDE_POLICIES, PLACEMENTS
from federation.controllers.member_sync.sources import PRIORITY_SECONDS
from federation.member_copies.copies import FIELD_MANAGER
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities, old_cluster
from tests.federations.simulated.member_syncs import fresh_name, linked
from tests.federations.simulated.settling import settle
from tests.federations.simulated.stack import Stack
from tests.federations.templates import DEFINITIONS, WIDGET, kind, namespace, widget_definition
from tests.integration.federation.members import config_map, deployment, entries
from tests.waiting import until, until_passes

SCALERS = kind("autoscaling/v2", "HorizontalPodAutoscaler")


@pytest.fixture
async def east() -> FakeMember:
    return FakeMember("east")


@pytest.fixture
async def west() -> FakeMember:
    return FakeMember("west")


async def test_deployment_is_divided_and_its_status_is_aggregated(
    stack: Stack, east: FakeMember, west: FakeMember
) -> None:
    async with linked(stack, east, west) as links:
        template = await links.federation.create(DEPLOYMENTS, deployment(fresh_name("web"), replicas=3))
        await links.place(template, {"name": east.name, "replicas": 2}, {"name": west.name, "replicas": 1})
        copy = await links.there(east.name, DEPLOYMENTS, template, spec__replicas=2)
        await links.there(west.name, DEPLOYMENTS, template, spec__replicas=1)
        managers = {(one["manager"], one["operation"]) for one in copy["metadata"]["managedFields"]}
        assert (FIELD_MANAGER, "Apply") in managers
        assert (FIELD_MANAGER, "Update") not in managers

        async def rolled_out() -> bool:
            found = await links.federation.get(DEPLOYMENTS, template["metadata"]["name"], namespace="default")
            status = found["status"]
            assert status.get("readyReplicas") == 3, status
            return bool(status.get("observedGeneration") == found["metadata"]["generation"])

        await until_passes(rolled_out, "the template says that all replicas run")


async def test_changes_and_deletions_arrive_and_are_confirmed(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        template = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings"), a="1", b="2"))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Applied")
        template = await links.federation.update(CONFIG_MAPS, {**template, "data": {"a": "3"}})
        await links.there(east.name, CONFIG_MAPS, template, data={"a": "3"})
        await links.add_tombstones(template, east.name)
        entry = await links.reported(template, east.name, "Gone")
        assert entry["uid"] == template["metadata"]["uid"]
        assert east.get(CONFIG_MAPS, template["metadata"]["name"], "default") is None


async def test_orphaned_copy_loses_federation_metadata(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        template = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Applied")
        await links.add_tombstones(template, east.name, propagation="Orphan")
        await links.reported(template, east.name, "Gone")
        copy = await links.there(east.name, CONFIG_MAPS, template, data={"a": "1"})
        assert "labels" not in copy["metadata"]
        assert "annotations" not in copy["metadata"]
        assert all(one["manager"] != FIELD_MANAGER for one in copy["metadata"].get("managedFields") or ())


async def test_a_restart_writes_nothing_where_nothing_changed(stack: Stack, east: FakeMember) -> None:
    east.behaves.sidecar = {"name": "proxy", "image": "registry.test/proxy:1"}
    async with linked(stack, east) as links:
        templates = [
            await links.federation.create(DEPLOYMENTS, deployment(fresh_name("web"))),
            await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings"))),
            await links.federation.create(SERVICES, service(fresh_name("front"))),
        ]
        for template in templates:
            await links.place(template, east.name)
            await links.reported(template, east.name, "Applied")
        before = east.writes.copy()
        await links.stop()
        changed = config_map(fresh_name("settings"))
        template = await links.federation.create(CONFIG_MAPS, changed)
        await links.start()
        await links.place(template, east.name)
        await links.reported(template, east.name, "Applied")
        await settle()
        assert east.writes - before == {("apply", "configmaps"): 1}


async def test_changes_during_an_outage_are_synced_after_recovery(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        kept = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("kept")))
        dropped = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("dropped")))
        for template in (kept, dropped):
            await links.place(template, east.name)
            await links.reported(template, east.name, "Applied")
        await east.crash()
        await links.federation.update(CONFIG_MAPS, {**kept, "data": {"a": "2"}})
        await links.add_tombstones(dropped, east.name)
        late = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("late")))
        await links.place(late, east.name)
        await links.reported(late, east.name, "Pending", message="is unreachable")
        await east.come_back()
        await links.there(east.name, CONFIG_MAPS, kept, data={"a": "2"})
        await links.reported(dropped, east.name, "Gone")
        await links.reported(late, east.name, "Applied")


async def test_member_is_probed_immediately_when_it_becomes_ready(
    stack: Stack, east: FakeMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("federation.controllers.member_sync.reachability.FIRST_PAUSE", 3600.0)
    async with linked(stack, east) as links:
        name = fresh_name("settings")
        template = await links.federation.create(CONFIG_MAPS, config_map(name))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Applied")
        await east.crash()
        template = await links.federation.update(CONFIG_MAPS, {**template, "data": {"a": "2"}})
        await links.reported(template, east.name, "Pending", message="is unreachable")
        await east.come_back()
        for phase in ("Unreachable", "Ready"):
            await links.federation.patch(CLUSTERS, east.name, {"status": {"phase": phase}}, subresource="status")
        await links.there(east.name, CONFIG_MAPS, template, data={"a": "2"})


async def test_drift_is_reverted_and_member_owned_fields_are_kept(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        template = await links.federation.create(DEPLOYMENTS, deployment(fresh_name("web")))
        await links.place(template, east.name)  # no replica count, so the member's autoscaler decides
        await links.reported(template, east.name, "Applied")
        copy = await links.there(east.name, DEPLOYMENTS, template)
        before = east.writes.copy()
        copy["spec"]["replicas"] = 7
        copy["metadata"]["labels"]["theirs"] = "1"
        east.put(DEPLOYMENTS, copy)
        await settle()
        assert east.writes == before
        copy = await links.there(east.name, DEPLOYMENTS, template, spec__replicas=7)
        copy["spec"]["template"]["spec"]["containers"][0]["image"] = "registry.test/other:1"
        east.put(DEPLOYMENTS, copy)
        image = "spec__template__spec__containers__0__image"
        copy = await links.there(east.name, DEPLOYMENTS, template, spec__replicas=7, **{image: "registry.test/web:1"})
        assert copy["metadata"]["labels"]["theirs"] == "1"
        east.remove(DEPLOYMENTS, template["metadata"]["name"], "default")
        await links.there(east.name, DEPLOYMENTS, template)


@pytest.mark.parametrize("applies", [True, False], ids=["server-side apply", "merges"])
async def test_replicas_stay_as_they_are_when_an_autoscaler_takes_them_over(stack: Stack, applies: bool) -> None:
    member = FakeMember(fresh_name("scaled"), Peculiarities(server_side_apply=applies))
    async with linked(stack, member) as links:

        async def label(template: dict[str, Any], text: str) -> dict[str, Any]:
            change, name = {"metadata": {"labels": {"round": text}}}, template["metadata"]["name"]
            return await links.federation.patch(DEPLOYMENTS, name, change, namespace="default")

        template = await links.federation.create(DEPLOYMENTS, deployment(fresh_name("web")))
        # Hand the count over, reclaim it, and hand it over again before the higher count is written.
        for had, initial, count in ((6, 2, 6), (4, 2, 4), (3, 5, 5)):
            await links.place(template, {"name": member.name, "replicas": had})
            await links.there(member.name, DEPLOYMENTS, template, spec__replicas=had)
            template = await label(template, f"handed-over-at-{had}")
            await links.place(template, {"name": member.name, "initialReplicas": initial})
            labels = template["metadata"]["labels"]["round"]
            await links.there(member.name, DEPLOYMENTS, template, metadata__labels__round=labels, spec__replicas=count)

        fresh = await links.federation.create(DEPLOYMENTS, deployment(fresh_name("web")))
        await links.place(fresh, {"name": member.name, "initialReplicas": 3})
        copy = await links.there(member.name, DEPLOYMENTS, fresh, spec__replicas=3)
        copy["spec"]["replicas"] = 7  # simulates its autoscaler
        member.put(DEPLOYMENTS, copy)
        fresh = await label(fresh, "scaled")
        await links.there(member.name, DEPLOYMENTS, fresh, metadata__labels__round="scaled", spec__replicas=7)
        # It is scaled up once to replace a copy elsewhere, and never scaled down.
        for least, count in ((9, 9), (8, 9)):
            await links.place(fresh, {"name": member.name, "initialReplicas": 3, "leastReplicas": least})
            marks = {"metadata__annotations__federation.hanse.io/least-replicas": str(least)}
            await links.there(member.name, DEPLOYMENTS, fresh, spec__replicas=count, **marks)
        await links.place(fresh, {"name": member.name, "initialReplicas": 3})
        fresh = await label(fresh, "idle")
        copy = await links.there(member.name, DEPLOYMENTS, fresh, metadata__labels__round="idle")
        copy["spec"]["replicas"] = 0  # its autoscaler scales it to zero
        member.put(DEPLOYMENTS, copy)
        await links.place(fresh, {"name": member.name, "initialReplicas": 3, "scaledReplicas": 0, "leastReplicas": 2})
        await links.there(member.name, DEPLOYMENTS, fresh, spec__replicas=2)


async def test_repeated_drift_backs_off(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        template = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Applied")

        async def drift() -> dict[str, Any] | None:
            copy = await links.there(east.name, CONFIG_MAPS, template)
            if copy["data"] == template["data"]:
                east.put(CONFIG_MAPS, {**copy, "data": {"a": "theirs"}})
            entry = (await entries(links.federation, template))[east.name]
            return entry if entry["state"] == "Conflict" else None

        entry = await until(drift, "the corrections to back off")
        assert "data is repeatedly changed by rival" in entry["message"]


def service(name: str) -> dict[str, Any]:
    spec = {"selector": {"app": name}, "ports": [{"port": 80}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"}, "spec": spec}


async def test_existing_object_is_adopted_if_equal_and_otherwise_conflicts(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        equal, other, forced = (fresh_name("theirs") for _ in range(3))
        for name, value in ((equal, "1"), (other, "2"), (forced, "2")):
            east.put(CONFIG_MAPS, config_map(name, a=value))
        template = await links.federation.create(CONFIG_MAPS, config_map(equal))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Applied")
        template = await links.federation.create(CONFIG_MAPS, config_map(other))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Conflict", message="whose data.a differs")
        assert east.get(CONFIG_MAPS, other, "default")["data"] == {"a": "2"}  # type: ignore[index]
        await links.place(template, east.name, conflictResolution="Overwrite")
        await links.there(east.name, CONFIG_MAPS, template, data={"a": "1"})
        template = await links.federation.create(CONFIG_MAPS, config_map(forced))
        await links.place(template, east.name, conflictResolution="Overwrite")
        await links.there(east.name, CONFIG_MAPS, template, data={"a": "1"})


async def test_adopted_namespace_is_never_deleted(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        foreign, own = fresh_name("theirs"), fresh_name("ours")
        east.put(NAMESPACES, namespace(foreign))
        for name in (foreign, own):
            template = await links.federation.create(NAMESPACES, namespace(name))
            await links.place(template, east.name)
            await links.reported(template, east.name, "Applied")
            await links.add_tombstones(template, east.name)
            await links.reported(template, east.name, "Gone")
        assert east.get(NAMESPACES, own) is None
        assert "annotations" not in east.get(NAMESPACES, foreign)["metadata"]  # type: ignore[index]


async def test_overrides_differ_between_members(stack: Stack, east: FakeMember, west: FakeMember) -> None:
    async with linked(stack, east, west) as links:
        name = fresh_name("web")
        rule = {
            "targetCluster": {"clusterNames": [west.name]},
            "overriders": {"image": [{"component": "Tag", "operator": "replace", "value": "2"}]},
        }
        selector = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
        policy = {
            "apiVersion": OVERRIDE_POLICIES.api_version,
            "kind": "OverridePolicy",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"resourceSelectors": [selector], "overrideRules": [rule]},
        }
        policy = await links.federation.create(OVERRIDE_POLICIES, policy)
        template = await links.federation.create(DEPLOYMENTS, deployment(name))
        await links.place(template, east.name, west.name)
        image = "spec__template__spec__containers__0__image"
        await links.there(east.name, DEPLOYMENTS, template, **{image: "registry.test/web:1"})
        await links.there(west.name, DEPLOYMENTS, template, **{image: "registry.test/web:2"})
        await links.federation.delete(OVERRIDE_POLICIES, name, namespace="default")
        await links.there(west.name, DEPLOYMENTS, template, **{image: "registry.test/web:1"})
        later = {**policy, "metadata": {"name": name, "namespace": "default"}}
        await links.federation.create(OVERRIDE_POLICIES, later)
        await links.there(west.name, DEPLOYMENTS, template, **{image: "registry.test/web:2"})


async def test_dependencies_are_created_before_dependents(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        team = fresh_name("team")
        space = await links.federation.create(NAMESPACES, namespace(team))
        settings = await links.federation.create(CONFIG_MAPS, config_map("settings", team))
        wanted = deployment("web", team)
        source = [{"configMapRef": {"name": "settings"}}]
        wanted["spec"]["template"]["spec"]["containers"][0]["envFrom"] = source
        web = await links.federation.create(DEPLOYMENTS, wanted)
        group = f"{team}.test"
        definition = await links.federation.create(DEFINITIONS, widget_definition(group))
        widgets = await served(links.federation, group)
        widget = await links.federation.create(widgets, {**WIDGET, "apiVersion": f"{group}/v1"}, namespace=team)
        for template in (widget, web, settings):
            await links.place(template, east.name)
        await links.place(space, {"name": east.name}, suspended=False)
        await links.reported(settings, east.name, "Applied")
        await links.reported(web, east.name, "Applied")
        await links.reported(widget, east.name, "Pending", message="does not serve Widget")
        await links.place(definition, east.name)
        await links.reported(widget, east.name, "Applied")
        versions = [
            int(east.get(resource, name, space)["metadata"]["resourceVersion"])  # type: ignore[index]
            for resource, name, space in (
                (NAMESPACES, team, ""),
                (CONFIG_MAPS, "settings", team),
                (DEPLOYMENTS, "web", team),
            )
        ]
        assert versions == sorted(versions)


async def served(federation: ApiClient, group: str) -> Resource:
    """Wait until the group's Widget kind is served, and return it."""

    async def check() -> Resource | None:
        found, _ = await served_resources(federation)
        return next((one for one in found if one.group == group), None)

    widgets: Resource = await until_passes(check, f"{group} is served")
    return widgets


async def test_a_member_without_server_side_apply_gets_merges(stack: Stack) -> None:
    east = FakeMember("east", old_cluster())
    async with linked(stack, east) as links:
        wanted = deployment(fresh_name("web"))
        containers = wanted["spec"]["template"]["spec"]["containers"]
        containers[0]["env"] = [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]
        template = await links.federation.create(DEPLOYMENTS, wanted)
        await links.place(template, {"name": east.name, "replicas": 2})
        await links.reported(template, east.name, "Applied")
        copy = await links.there(east.name, DEPLOYMENTS, template)
        copy["spec"]["template"]["spec"]["containers"].append({"name": "theirs", "image": "registry.test/theirs:1"})
        copy["spec"]["replicas"] = 5
        east.put(DEPLOYMENTS, copy)
        copy = await links.there(east.name, DEPLOYMENTS, template, spec__replicas=2)
        assert [one["name"] for one in copy["spec"]["template"]["spec"]["containers"]] == ["web", "theirs"]
        template = await links.federation.get(DEPLOYMENTS, template["metadata"]["name"], namespace="default")
        template["spec"]["template"]["spec"]["containers"][0]["env"].pop(0)
        del template["metadata"]["resourceVersion"]  # the status controller also writes the template
        template = await links.federation.update(DEPLOYMENTS, template)
        await links.place(template, {"name": east.name, "replicas": 2})
        env = "spec__template__spec__containers__0__env"
        await links.there(east.name, DEPLOYMENTS, template, **{env: [{"name": "B", "value": "2"}]})
        before = east.writes.copy()
        await links.stop()
        await links.start()
        await settle()
        assert east.writes == before
        await links.add_tombstones(template, east.name)
        await links.reported(template, east.name, "Gone")


async def test_unrequested_deletions_above_a_tenth_wait_for_confirmation(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        prefix = fresh_name("many")
        names = [f"{prefix}-{number}" for number in range(30)]
        templates = [await links.federation.create(CONFIG_MAPS, config_map(name)) for name in names]
        for template in templates:
            await links.place(template, east.name)
        for template in templates:
            await links.reported(template, east.name, "Applied")
        for template in templates:
            await links.add_tombstones(template, east.name, why="NotSelected")
        await links.reported(templates[-1], east.name, "Deleting", message="confirm-deletions")
        left = [name for name in names if east.get(CONFIG_MAPS, name, "default")]
        assert len(left) >= 10
        assert [one.reason for one in links.links[east.name].conditions] == ["TooMany"]
        confirmed = {"metadata": {"annotations": {"federation.hanse.io/confirm-deletions": "yes"}}}
        await links.federation.patch(CLUSTERS, east.name, confirmed)
        for template in templates:
            await links.reported(template, east.name, "Gone")

        async def is_used_up() -> bool:
            return not (await links.federation.get(CLUSTERS, east.name))["metadata"].get("annotations")

        await until_passes(is_used_up, "the confirmation is used up")
        assert links.links[east.name].conditions == []


async def test_stale_store_blocks_deletions_until_confirmed(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        known, forgotten = [
            await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings"))) for _ in range(2)
        ]
        for template in (known, forgotten):
            await links.place(template, east.name)
            await links.reported(template, east.name, "Applied")
        await links.stop()
        key = placement_key(ref_of(forgotten))
        await links.federation.delete(PLACEMENTS, key.name, namespace=key.namespace)
        await links.add_tombstones(known, east.name)
        await links.start()
        await links.reported(known, east.name, "Deleting", message="may have been restored")
        assert east.get(CONFIG_MAPS, known["metadata"]["name"], "default")
        confirmed = {"metadata": {"annotations": {"federation.hanse.io/confirm-deletions": "yes"}}}
        await links.federation.patch(CLUSTERS, east.name, confirmed)
        await links.reported(known, east.name, "Gone")
        assert east.get(CONFIG_MAPS, forgotten["metadata"]["name"], "default")


async def test_stale_store_is_detected_for_kinds_without_placements(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        known = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
        forgotten = await links.federation.create(DEPLOYMENTS, deployment(fresh_name("web")))
        for template in (known, forgotten):
            await links.place(template, east.name)
            await links.reported(template, east.name, "Applied")
        await links.stop()
        key = placement_key(ref_of(forgotten))
        await links.federation.delete(PLACEMENTS, key.name, namespace=key.namespace)
        await links.add_tombstones(known, east.name)
        await links.start()
        await links.reported(
            known, east.name, "Deleting", message=f"{forgotten['metadata']['name']}): the store may have"
        )
        assert east.get(CONFIG_MAPS, known["metadata"]["name"], "default")


async def test_hung_member_does_not_delay_others(
    stack: Stack, east: FakeMember, west: FakeMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Checks order instead of timing: one member gets everything while the other's first request is still open."""
    monkeypatch.setattr("federation.member_copies.member_api.REQUEST_TIMEOUT", 600.0)

    async def unanswered() -> list[object]:
        return [one for one in east.held if "/configmaps/" in one.path]

    async with linked(stack, east, west) as links:
        first = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
        await links.place(first, east.name, west.name)
        for name in (east.name, west.name):
            await links.reported(first, name, "Applied")
        before = len(east.objects(CONFIG_MAPS, "default"))
        east.hang()
        template = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
        await links.place(template, east.name, west.name)
        [oldest, *_] = await until_passes(unanswered, "the other member is asked and does not answer")
        for _ in range(40):  # more than a sync has workers
            template = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
            await links.place(template, east.name, west.name)
        await links.reported(template, west.name, "Applied")
        await links.there(west.name, CONFIG_MAPS, template)
        assert (await unanswered())[0] is oldest
        assert len(east.objects(CONFIG_MAPS, "default")) == before
        east.resume()
        await links.reported(template, east.name, "Applied")


async def test_user_edit_does_not_wait_behind_a_new_members_backlog(
    stack: Stack, east: FakeMember, west: FakeMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("federation.member_copies.member_api.REQUEST_TIMEOUT", 600.0)
    async with linked(stack, east, west) as links:
        made = [await links.federation.create(CONFIG_MAPS, config_map(fresh_name("many"))) for _ in range(150)]
        await asyncio.gather(*(links.place(one, west.name) for one in made))
        await links.reported(made[-1], west.name, "Applied")
        first = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("first")))
        await links.place(first, east.name)  # starts the informer for this kind
        await links.reported(first, east.name, "Applied")
        await asyncio.sleep(PRIORITY_SECONDS)
        east.hang()  # keeps the backlog, however long it takes to create
        await asyncio.gather(*(links.place(one, west.name, east.name) for one in made[:-1]))
        await links.place(made[-1], west.name, east.name)

        await links.federation.update(CONFIG_MAPS, {**made[-1], "data": {"a": "edited"}})
        await links.there(west.name, CONFIG_MAPS, made[-1], data__a="edited")
        east.behaves.latency = 0.5
        east.resume()
        await links.there(east.name, CONFIG_MAPS, made[-1], data__a="edited")

        assert len(east.objects(CONFIG_MAPS, "default")) < len(made) / 2


UNLUCKY = 80.0  # seconds; losing one response in five can lose five in a row, and the backoff grows


async def test_sync_converges_despite_throttling_errors_and_lost_responses(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east) as links:
        east.behaves.throttled, east.behaves.losing_answers, east.behaves.error_burst = 0.05, 0.2, 5
        templates = [await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings"))) for _ in range(30)]
        for template in templates:
            await links.place(template, east.name)
        for template in templates:
            await links.reported(template, east.name, "Applied", seconds=UNLUCKY)
        for template in templates:
            await links.add_tombstones(template, east.name)
        for template in templates:
            await links.reported(template, east.name, "Gone", seconds=UNLUCKY)
        assert not [one for one in east.objects(CONFIG_MAPS) if one["metadata"]["name"].startswith("settings-")]


async def test_member_rejection_is_reported_with_its_message(stack: Stack, east: FakeMember) -> None:
    east.behaves.refused = {"ConfigMap": "no settings here"}
    async with linked(stack, east) as links:
        template = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Failed", message="no settings here")


async def test_workload_is_not_written_to_a_member_that_drops_its_fields(stack: Stack, east: FakeMember) -> None:
    east.behaves.dropped_pod_fields = ("hostnameOverride",)
    field = "spec.template.spec.hostnameOverride"
    async with linked(stack, east) as links:
        name = fresh_name("db")

        async def change(patch: dict[str, Any]) -> dict[str, Any]:
            changed = await links.federation.patch(DEPLOYMENTS, name, patch, namespace="default")
            await links.place(changed, {"name": east.name, "replicas": 2})
            return changed

        await links.federation.create(DEPLOYMENTS, deployment(name))
        await links.reported(await change({}), east.name, "Applied")
        before = east.writes.copy()
        template = await change({"spec": {"template": {"spec": {"hostnameOverride": "db.example.com"}}}})
        entry = await links.reported(template, east.name, "Failed", message=f"does not support {field}")
        assert entry["dropped"] == {"fields": [field], "generation": template["metadata"]["generation"]}
        assert east.writes == before

        template = await change({"metadata": {"annotations": {"federation.hanse.io/allow-dropped-fields": "true"}}})
        assert "dropped" not in await links.reported(template, east.name, "Applied", message=field)


async def test_member_that_never_responds_is_reported(stack: Stack, east: FakeMember) -> None:
    async with linked(stack, east, start=False) as links:
        east.hang()
        await links.start()
        template = await links.federation.create(CONFIG_MAPS, config_map(fresh_name("settings")))
        await links.place(template, east.name)
        await links.reported(template, east.name, "Pending", message="API discovery in the cluster is not responding")
        east.resume()
        await links.reported(template, east.name, "Applied")


async def test_object_waits_until_the_member_serves_its_api_version(stack: Stack, east: FakeMember) -> None:
    east.behaves.without_groups = ("autoscaling/v2",)
    async with linked(stack, east) as links:
        name = fresh_name("web")
        target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
        scaler = {
            "apiVersion": "autoscaling/v2",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"scaleTargetRef": target, "maxReplicas": 3},
        }
        template = await links.federation.create(SCALERS, scaler)
        await links.place(template, east.name)
        await links.reported(template, east.name, "Pending", message="serves HorizontalPodAutoscaler in autoscaling/v1")
        east.behaves.without_groups = ()
        east.api.refresh()
        facts = {"status": {"apis": [{"groupVersion": "autoscaling/v2", "kinds": ["HorizontalPodAutoscaler"]}]}}
        await links.federation.patch(CLUSTERS, east.name, facts, subresource="status")
        await links.reported(template, east.name, "Applied")
