"""Runs chaos rounds: make changes and inject faults, recover, and wait for the invariants to hold."""

import asyncio
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import orjson

from cluster.api.resources import NAMESPACES
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.api.resources import CLUSTERS, PLACEMENTS
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.chaos.invariants import InvariantChecker, meddle
from tests.federations.chaos.operator import confirm_deletions
from tests.federations.chaos.schedule import MEMBERS, NAMESPACE, Step, is_trouble, schedule
from tests.federations.chaos.trouble import Trouble
from tests.federations.chaos.user import User
from tests.federations.chaos.workloads import STEPS, SURPLUS, Workloads, workload_steps
from tests.federations.world import START_SECONDS, World, wait_ready, world

CONVERGENCE_TIMEOUT = 30.0
"""Seconds within which the invariants must hold, once the faults have ended and the API server is ready."""
JOB_SECONDS = 1.0
SETTLED = 0.3
"""Seconds for which the invariants must keep holding."""


@dataclass
class Report:
    rounds: int = 0
    findings: list[str] = field(default_factory=list)
    """Each starts with the seed and round in which it was found."""
    converged: list[float] = field(default_factory=list)
    """Seconds from recovery to convergence, per round."""
    changes: Counter[str] = field(default_factory=Counter)
    troubles: Counter[str] = field(default_factory=Counter)
    workloads: Counter[str] = field(default_factory=Counter)
    """Counts of autoscaler and Job events."""
    writes: Counter[str] = field(default_factory=Counter)
    """Writes to members, by verb."""
    confirmed: int = 0
    """How often mass deletions had to be confirmed."""
    logs: str = ""
    """After a finding: the end of the controller manager's log, and all Placements."""

    def lines(self) -> list[str]:
        took = sorted(self.converged) or [0.0]
        return [
            f"rounds {self.rounds}, findings {len(self.findings)}",
            f"converged after healing: median {took[len(took) // 2]:.2f} s, longest {took[-1]:.2f} s",
            f"changes by users: {dict(self.changes)}",
            f"troubles: {dict(self.troubles)}; workloads: {dict(self.workloads)}",
            f"writes into members: {dict(self.writes)}; deletions confirmed {self.confirmed} times",
            *self.findings,
        ]


async def run(
    seed: int,
    rounds: int,
    *,
    seconds: float = 3.0,
    first: int = 0,
    converge_seconds: float = CONVERGENCE_TIMEOUT,
    workloads: bool = False,
) -> Report:
    """
    Run rounds `first` to `first + rounds - 1` of a seed in one federation, stopping at the first finding.

    `workloads` adds autoscalers, Jobs and drained clusters.
    """
    numbered = [
        (number, steps_of(seed, number, seconds=seconds, workloads=workloads))
        for number in range(first, first + rounds)
    ]
    return await play(numbered, f"seed {seed}", converge_seconds)


def steps_of(seed: int, number: int, *, seconds: float, workloads: bool) -> list[Step]:
    """Return the steps of one round in time order."""
    more = workload_steps(seed, number, seconds=seconds) if workloads else []
    return sorted([*schedule(seed, number, seconds=seconds), *more], key=lambda step: step.at)


async def play(
    rounds: Sequence[tuple[int, Sequence[Step]]], name: str = "replay", converge_seconds: float = CONVERGENCE_TIMEOUT
) -> Report:
    """Run the given numbered schedules."""
    report = Report()
    with tempfile.TemporaryDirectory(prefix="chaos-") as home:
        async with world(Path(home)) as federation:
            for member in MEMBERS:
                await federation.add(member, Peculiarities(job_seconds=JOB_SECONDS))
            checker, user, trouble = InvariantChecker(federation), User(federation.api), Trouble(federation)
            workloads = Workloads(federation)
            checker.settle()
            await federation.wait_phase(*MEMBERS, seconds=max(START_SECONDS, converge_seconds))
            namespace: Object = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
            await federation.api.create(NAMESPACES, namespace)
            for number, steps in rounds:
                found = await _round(federation, steps, checker, user, trouble, workloads, report, converge_seconds)
                report.rounds += 1
                if found:
                    report.findings += [f"{name} round {number}: {one}" for one in found]
                    report.logs = await _evidence(federation)
                    break
                print(f"round {number} is right after {report.converged[-1]:.1f} s", flush=True)
            report.changes, report.troubles = user.done, trouble.done
            for one in federation.members.values():
                for (verb, _), times in one.writes.items():
                    report.writes[verb] += times
    return report


async def _evidence(federation: World) -> str:
    log = federation.manager.log.read_text(errors="replace")[-6000:]
    placements = (await federation.api.list(PLACEMENTS, namespace=NAMESPACE))["items"]
    reported = [
        orjson.dumps({"name": one["metadata"]["name"], "spec": one["spec"], "status": one.get("status")}).decode()
        for one in placements
    ]
    members = (await federation.api.list(CLUSTERS))["items"]
    clusters = [orjson.dumps(one.get("status")).decode()[:2000] for one in members]
    process = federation.manager.process
    ended = f"the controller manager's process: {process.returncode if process is not None else 'never started'}"
    return "\n".join([log, ended, *reported, *clusters])


async def _round(
    federation: World,
    steps: Sequence[Step],
    checker: InvariantChecker,
    user: User,
    trouble: Trouble,
    workloads: Workloads,
    report: Report,
    converge_seconds: float,
) -> list[str]:
    """Run one round and return the violations at its end."""
    checker.begin_round()
    user.touched.clear()
    workloads.drained.clear()
    began = time.monotonic()
    for step in steps:
        await asyncio.sleep(max(0.0, began + step.at - time.monotonic()))
        if is_trouble(step):
            trouble.begin(step)
        elif step.what in ("drift", "steal"):
            member, value, steal = step.details["member"], step.details["value"], step.what == "steal"
            if meddle(federation.members[member], step.target, value, steal=steal) and steal:
                checker.stolen.add((member, step.target))
        elif step.what in STEPS:
            report.workloads[step.what] += 1
            await workloads.do(step)
        else:
            await user.do(step)
    await asyncio.sleep(max(0.0, began + max(one.at + one.seconds for one in steps) - time.monotonic()))
    await trouble.heal()
    healed = time.monotonic()
    await wait_ready(federation.api, federation.apiserver)
    deadline = time.monotonic() + converge_seconds
    await workloads.heal()
    found = await user.violations()
    if found:
        return found
    while True:
        try:
            report.confirmed += await confirm_deletions(federation)
            found = [*await checker.violations(), *await workloads.violations()]
        except ApiError as error:
            found = [f"the federation's API does not answer: {error}"]
        seconds = time.monotonic() - healed
        if not found:
            await asyncio.sleep(SETTLED)
            found = [*await checker.violations(), *await workloads.violations()]
            # The total is also right just before a move, which starts new replicas before it stops the old ones.
            if not found or not all(violation.startswith(SURPLUS) for violation in found):
                found = [f"not for long: {violation}" for violation in found]
                break
        if time.monotonic() > deadline:
            break
        await asyncio.sleep(0.1)
    report.converged.append(seconds)
    return found or await checker.needless_deletions(user.touched, workloads.drained)
