"""Applications in several namespaces: a front end in `wiki`, which uses the database of the other simulations."""

import asyncio

from cluster.api.resources import NAMESPACES
from cluster.clock import utc_now
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, SESSION
from cluster.machinery.objects import Object, copy_object, labels_of
from federation.api.resources import DATA_OPERATIONS, PLACEMENTS
from federation.applications.state.reading import read_states
from federation.applications.status.groups import data_summaries
from federation.applications.status.text import status_lines
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_applications import Manifest
from tests.federations.simulated.data_history import DataHistory
from tests.federations.simulated.data_sites import FILE, NAME, NAMESPACE, Site, Volume, numbers_on

FRONT = "wiki"


def front_end(claims: tuple[str, ...] = (), host: str = f"{NAME}.{NAMESPACE}") -> list[Manifest]:
    kind, web = manifests.deployment("web", claims=claims)
    web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "DATABASE", "value": f"{host}:5432"}]
    return [*map(manifests.claim, claims), (kind, web)]


async def install_in(history: DataHistory, namespace: str, objects: list[Manifest], cluster: str = "east") -> None:
    """Apply the objects straight to a member."""
    member = history.commands.members[cluster]
    for kind, manifest in ((NAMESPACES, {"metadata": {"name": namespace}}), *objects):
        metadata = manifest["metadata"] | ({"namespace": namespace} if kind.namespaced else {})
        obj = {"apiVersion": kind.api_version, "kind": kind.kind, **manifest, "metadata": metadata}
        await member.apply(kind, copy_object(obj), field_manager="helm")


def front_pods(site: Site) -> set[str]:
    """Return the UIDs of the front end's Pods whose processes run."""
    running = (each for machine in site.machines.values() for each in machine.processes.values() if not each.is_frozen)
    own = (each.pod for each in running if each.pod["metadata"]["namespace"] == FRONT)
    return {pod["metadata"]["uid"] for pod in own if SESSION not in labels_of(pod)}


class Group:
    """Observes both namespaces. The front end's claim `files` gets only the numbers that a test writes."""

    def __init__(self, history: DataHistory) -> None:
        self._history, self._api = history, history.stack.api

    async def summaries(self) -> dict[str, Object]:
        states = await read_states(self._api, await list_all(self._api, PLACEMENTS))
        listed = data_summaries(states, list(self._history.clusters()), utc_now())
        return {summary["namespace"]: summary for summary in listed}

    async def status(self) -> list[str]:
        return list(status_lines(list((await self.summaries()).values()), utc_now(), details=False))

    async def operations(self) -> list[Object]:
        return sorted(
            await list_all(self._api, DATA_OPERATIONS), key=lambda each: each["metadata"]["creationTimestamp"]
        )

    async def runs_in(self, site: Site, state: str = "", seconds: int = 240) -> dict[str, Object]:
        """Wait until both namespaces run in the site without an operation. They must never settle in different ones."""
        for _ in range(seconds):
            await asyncio.sleep(1)
            parts = (summaries := await self.summaries()).values()
            if not any(each["operation"] for each in parts):
                assert len({each["cluster"] for each in parts}) == 1, await self.status()
                is_there = all(each["cluster"] == site.name and state in ("", each["state"]) for each in parts)
                if is_there and site.has_database and front_pods(site):
                    return summaries
        raise AssertionError((await self.status(), [each.get("status") for each in await self.operations()]))

    def write(self, site: Site, number: int) -> None:
        with (site.folder(site.member.get(CLAIMS, "files", FRONT)) / FILE).open("a") as file:
            file.write(f"{number}\n")

    def files(self, site: Site) -> Volume:
        return numbers_on(site.folder(site.member.get(CLAIMS, "files", FRONT)))
