"""Read a cluster's problems where a user sees them. A surface that says "unknown" gives None."""

import asyncio
import json
import re
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from cluster.api.problems.kinds import ACKNOWLEDGED, ALL, CURRENT
from cluster.api.problems.records import STALE_SECONDS, why_unknown
from cluster.clock import utc_now
from cluster.problems import Ref
from tests.integration.federation import chromium
from tests.integration.web_page import shown_problems, sign_in
from tests.machines.problems.site import Watched


class Shown(NamedTuple):
    subject: str
    """Such as `Deployment shop/web` or `Node dev-1`."""
    reason: str
    cause: str


Reading = set[Shown] | None


def _shown(about: dict[str, str], fields: dict[str, Any]) -> Shown:
    ref = Ref(about.get("kind", ""), about.get("namespace", ""), about.get("name", ""))
    return Shown(str(ref), fields["reason"], fields.get("cause", ""))


def listed_problems(site: Watched) -> dict[Shown, dict[str, Any]] | None:
    """Return the status of each problem that kubectl lists and that is not acknowledged."""
    kinds = ",".join(f"{kind.plural}.{kind.group}" for kind in ALL)
    done = site.try_kubectl("get", kinds, "-A", "-ojson", "--request-timeout=10s")
    objects = json.loads(done.out)["items"] if done.code == 0 else []
    check = next((obj for obj in objects if obj["metadata"]["name"] == CURRENT), None)
    if why_unknown(check, utc_now()):
        return None
    open_ones = [
        obj for obj in objects if obj is not check and ACKNOWLEDGED not in obj["metadata"].get("annotations", {})
    ]
    return {_shown(obj["status"].get("about", {}), obj["status"]): obj["status"] for obj in open_ones}


def in_kubectl(site: Watched) -> Reading:
    problems = listed_problems(site)
    return None if problems is None else set(problems)


def in_status(site: Watched) -> Reading:
    status = site.status()
    if status["problems_unknown"]:
        assert not status["healthy"]
        return None
    assert not (status["healthy"] and any(each["severity"] == "critical" for each in status["problems"]))
    return {_shown(each["about"] or {}, each) for each in status["problems"] if not each["acknowledged"]}


def in_metric(site: Watched) -> Reading:
    """Read the metric of all masters that respond, because any of them may lead."""
    request = ("get", "--raw=/metrics/kube-controller-manager", "--request-timeout=10s")
    text = "".join(site.try_kubectl(*request, f"--server=https://{each}:6443").out for each in site.addresses.values())
    checks = re.findall(r"^hanse_problem_check_timestamp_seconds (\S+)$", text, re.MULTILINE)
    if time.time() - max(map(float, checks), default=0) > STALE_SECONDS:
        return None
    series = re.findall(r"^hanse_problem\{(.*)\} 1", text, re.MULTILINE)
    return {_shown(labels, labels) for labels in (dict(re.findall(r'(\w+)="([^"]*)"', each)) for each in series)}


def in_browser(browser: str, url: str, token: str) -> Reading:
    async def read() -> Reading:
        async with chromium.page(browser) as page:
            await sign_in(page, url.removesuffix("/ui/"), token)
            problems = await shown_problems(page)
        return None if problems is None else {_shown(each, each) for each in problems if each["tone"] != "quiet"}

    return asyncio.run(read())


def sent_at(site: Watched, status: str, since: float) -> dict[Shown, float]:
    """Return when the webhook first got each problem with this status, of the messages after `since`."""
    received = reversed(list(zip(site.webhook.arrivals, site.webhook.bodies(), strict=False)))
    return {
        Shown(body["subject"], body["kind"], body["cause"]): arrived
        for arrived, body in received
        if body["status"] == status and arrived >= since
    }


class Surface:
    """Keeps its last reading, so that one slow reading answers for many faults."""

    def __init__(self, read: Callable[[], Reading]) -> None:
        self._read, self.last = read, None

    def forget(self) -> None:
        self.last = None

    def has(self, condition: Callable[[set[Shown]], bool]) -> bool:
        if self.last is None or not condition(self.last):
            self.last = self._read()
        return self.last is not None and condition(self.last)

    def is_unknown(self) -> bool:
        self.last = self._read()
        return self.last is None
