"""A cluster lifecycle from `create` to `destroy`, in which each command is killed several times and then completed."""

import itertools
import json
import random
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from provisioner.operation_record import unfinished_operations
from tests.kill_points.releases import two_releases
from tests.kill_points.site import Site
from tests.kill_points.terminations import one_by_one, random_terminations
from tests.kill_points.verbs import VERBS, Verb, World

MAX_TERMINATIONS = 6
"""Maximum consecutive terminations of one command."""


@dataclass(slots=True)
class Report:
    """The results of all rounds."""

    points: int = 0
    findings: list[str] = field(default_factory=list)
    edges: dict[str, tuple[list[str], float]] = field(default_factory=dict)
    """Command -> the failpoint names and duration of an uninterrupted run."""

    def lines(self) -> list[str]:
        known = [f"{verb}: {len(edges)} edges, {seconds:.1f} s" for verb, (edges, seconds) in self.edges.items()]
        return [*known, f"{self.points} points", *self.findings]


def play(
    home: Path,
    seed: int,
    rounds: int,
    *,
    masters: int = 1,
    wanted: Sequence[str] = (),
    seconds: float = 0.0,
    most: int = MAX_TERMINATIONS,
) -> Report:
    """
    Run the rounds. The first round in a home is an uninterrupted baseline, which only counts each command's
    failpoints. Its results are stored in the home.

    Args:
        home: The operator's home, whose cache is reused.
        rounds: The number of rounds after the baseline.
        wanted: The commands to kill; all if empty.
        seconds: No round but the first starts after this time; 0 for no limit.
        most: Maximum random terminations per command; 0 terminates it at each failpoint in order.
    """
    home.mkdir(parents=True, exist_ok=True)
    site, report = Site(home, f"kp{masters}"), Report()
    began = time.monotonic()
    known = home / f"edges-{masters}.json"
    if known.exists():
        report.edges = {verb: (edges, took) for verb, (edges, took) in json.loads(known.read_text()).items()}
    site.provision("destroy", site.name, "--purge")
    try:
        for number in range(1 if report.edges else 0, rounds + 1):
            if seconds and number > 1 and time.monotonic() - began > seconds:
                break
            rng = random.Random(f"{seed} {masters} {number}")
            world = World(site, masters)
            if not _live(world, rng if number else None, wanted, most, report, f"round {number}"):
                break
            known.write_text(json.dumps(report.edges))
    finally:
        if not report.findings:
            site.provision("destroy", site.name, "--purge")
    return report


def _live(
    world: World, rng: random.Random | None, titles: Sequence[str], most: int, report: Report, title: str
) -> bool:
    """Run one lifecycle and return whether it had no findings."""
    for verb in VERBS:
        verb.before(world)
        where = f"{title}, {verb.name}"
        if rng is None:
            _trace(world, verb, report)
        elif not titles or verb.name in titles:
            where += f" ({_strike(world, verb, rng, most, report)})"
        if rng is not None and (faults := _converge(world, verb)):
            report.findings += [f"{where}: {fault}" for fault in faults]
            return False
        print(f"{where}: ok", flush=True)
        if verb.name == "create":
            world.releases = two_releases(world.site)
            world.runs = world.releases[0]
    return True


def _trace(world: World, verb: Verb, report: Report) -> None:
    trace = world.site.home / "trace"
    trace.unlink(missing_ok=True)
    done = world.site.provision(*verb.arguments(world), trace=trace)
    assert done.code == 0, done.err
    edges = trace.read_text().splitlines() if trace.exists() else []
    report.edges[verb.name] = (edges, done.seconds)
    verb.after(world)


def _strike(world: World, verb: Verb, rng: random.Random, most: int, report: Report) -> str:
    """Terminate a command repeatedly and return a summary."""
    edges, seconds = report.edges[verb.name]
    arguments, message = verb.arguments(world), []
    if edges and not most:
        planned = one_by_one(rng, edges)
    else:
        planned = itertools.islice(
            random_terminations(rng, len(edges), seconds), rng.randint(1, most or MAX_TERMINATIONS)
        )
    for blow in planned:
        if verb.gone and not world.site.state.read_record():
            break
        done = world.site.provision(*arguments, blow=blow)
        report.points += done.struck
        message.append(f"{blow}{'' if done.struck else ': too late'}")
        if not done.struck or done.code == 0:
            break
    return ", ".join(message)


def _converge(world: World, verb: Verb) -> list[str]:
    """Repeat the command and return the remaining problems. Errors in the harness's own queries count as findings."""
    site = world.site
    if verb.gone:
        site.provision(*verb.arguments(world))
        existing = [str(path) for path in (site.state.path,) if path.exists()]
        return [f"{name} still exists" for name in existing] + site.left_here()
    if not _is_done(world, verb):
        done = site.provision(*verb.arguments(world))
        if done.code != 0:
            return [f"the same command exited with {done.code}: {done.err}{done.out}"]
    verb.after(world)
    return world.faults()


def _is_done(world: World, verb: Verb) -> bool:
    """Return whether `nodes add` or `nodes remove` has finished. These two cannot be repeated once they have."""
    if verb.name not in ("add", "remove"):
        return False
    hosts = [host["name"] for host in world.site.status().get("hosts") or ()]
    if verb.name == "add":
        return len(hosts) == world.masters + 2 and not unfinished_operations(world.site.state, hosts)
    return len(hosts) == world.masters + 1
