"""Wait for what the surfaces and the webhook say, and check a bystander that no fault may harm."""

import time
from typing import Any

import pytest

from tests.machines.problems.faults import THIRD
from tests.machines.problems.manifests import DATA, SERVE, ingress, on_node, service, stateful_set
from tests.machines.problems.site import Watched
from tests.machines.problems.surfaces import Shown, Surface, listed_problems, sent_at
from tests.waiting import eventually

BYSTANDER = "bystander"
UNRELATED = ("NoBackup", "BackupsDestructible", "BackupMayNotRestore")
"""Most claims have no backup, the bucket has no versions, and the class `local` has no instant copies."""
Surfaces = dict[str, Surface]


def install_bystander(site: Watched) -> None:
    database = stateful_set(pod=on_node(THIRD), script=SERVE)
    shop = site.install(BYSTANDER, database, service(), ingress("bystander.example.com"))
    shop.wait_for_rollout("statefulset/web")
    shop.kubectl("exec", "web-0", "--", "sh", "-c", f"echo kept > {DATA}/row")


def check_bystander(site: Watched) -> None:
    eventually(lambda: site.page("bystander.example.com", "/data/row", THIRD) == "kept\n", "the bystander serves")


def wait_until_shown(surfaces: Surfaces, problem: Shown, deadline: float, *, is_shown: bool = True) -> None:
    """Wait until each surface shows the problem, or until each knows that it has ended with any cause."""

    def agrees(shown: set[Shown]) -> bool:
        return problem in shown if is_shown else problem[:2] not in {each[:2] for each in shown}

    for name, surface in surfaces.items():
        try:
            eventually(lambda surface=surface: surface.has(agrees), name, max(20, deadline - time.monotonic()))
        except AssertionError:
            pytest.fail(f"{name} {'lacks' if is_shown else 'still has'} {problem}: {surface.last}", pytrace=False)


def wait_until_sent(site: Watched, status: str, problem: Shown, began: float, seconds: float) -> float:
    """Return the seconds from `began` to the message."""
    timeout = max(20, began + seconds - time.monotonic())
    try:
        return eventually(lambda: sent_at(site, status, began).get(problem), status, timeout) - began
    except AssertionError:
        pytest.fail(f"{problem} was not sent as {status}: {list(sent_at(site, status, began))}", pytrace=False)


def status_of(site: Watched, problem: Shown) -> dict[str, Any]:
    return eventually(lambda: (listed_problems(site) or {}).get(problem), f"{problem} is listed")


def wait_until_well(site: Watched, surfaces: Surfaces) -> None:
    """Wait until no problem is left and each message is resolved."""
    for name, surface in surfaces.items():
        surface.forget()
        try:
            eventually(lambda surface=surface: surface.has(_is_well), name, 180)
        except AssertionError:
            pytest.fail(f"{name} still has {surface.last}", pytrace=False)

    def unresolved() -> list[dict[str, str]]:
        return [body for body in {each["id"]: each for each in site.webhook.bodies()}.values() if not body["endsAt"]]

    eventually(lambda: not unresolved(), "each message is resolved", 120)
    check_bystander(site)


def _is_well(shown: set[Shown]) -> bool:
    return all(each.reason in UNRELATED for each in shown)
