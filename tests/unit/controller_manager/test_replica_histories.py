"""A few histories and the smallest search of replicated volumes. tests/soak/test_replica_faults.py has the others."""

import asyncio
import re

import pytest

from cluster.api.resources import DEPLOYMENTS
from cluster.api.storage.annotations import SELECTED_NODE
from cluster.api.storage.replicas import MISSING_WRITES
from cluster.data.applications.contents import is_retained
from cluster.data.copies.instant.node_copies import NodeCopies
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.status_errors import ServiceUnavailable
from tests.fakes import virtual_time
from tests.federations.simulated.repeatable import repeatable
from tests.replicas.histories import draw, run_history
from tests.replicas.interleavings import Search
from tests.replicas.kept import QUICK, run_kept
from tests.replicas.ledger import Ledger
from tests.replicas.mistakes import PROMOTION, SWITCH
from tests.replicas.simulation import Simulation
from tests.replicas.worlds import NAMESPACE, Shape, World, workload


@pytest.mark.parametrize("name", QUICK)
def test_a_kept_history(name):
    run_kept(name)


@pytest.mark.parametrize("seed", [1, 2])
def test_a_generated_history(seed):
    run_history(*draw(seed))


@pytest.mark.parametrize("bounds", [SWITCH, PROMOTION._replace(has_slow_renewals=False)], ids=["switch", "promotion"])
def test_no_interleaving_breaks_a_rule(bounds):
    search = Search(bounds).run()
    assert not search.violations, "\n".join(search.violations.values())
    assert search.endings


def test_claims_on_different_nodes_meet_when_a_pod_needs_both(tmp_path):
    """If each moved to the other's node, they would keep changing places."""

    async def run():
        simulation = Simulation(World(3, 3), tmp_path)

        async def tick_until(condition):
            for _ in range(90):
                await asyncio.sleep(1)
                simulation.tick()
                if condition():
                    return
            pytest.fail(str(simulation.records()))

        async with simulation.running():
            await tick_until(lambda: any(record.replica for record in simulation.records().values()))
            [spec] = (claim["spec"] for claim in simulation.claims())
            spec = {field: spec[field] for field in ("accessModes", "storageClassName", "resources")}
            for name, node in (("data", "node-1"), ("log", "node-2")):
                metadata = {"name": name, "namespace": NAMESPACE, "annotations": {SELECTED_NODE: node}}
                simulation.plane.create(CLAIMS, metadata, spec=spec)
            await tick_until(lambda: sum(bool(record.replica) for record in simulation.records().values()) == 3)
            volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in ("data", "log")]
            simulation.create(DEPLOYMENTS, "both", workload("both", 1, volumes=volumes))
            await tick_until(lambda: sum(len(host.processes) for host in simulation.hosts.values()) == 2)
            return sum(record.revision for record in simulation.records().values())

    with repeatable(0):
        assert virtual_time.run(run(), 1_800_000_000.0) == 1


@pytest.mark.parametrize(
    ("shape", "event", "expected"),
    [
        (Shape.TWO_CLAIMS, "isolate", "Node {node} had writes that the claim lacks. Claim {kept} has its files."),
        (Shape.IDLE, "cut_power", ""),
        (Shape.SINGLE, "replace_disk", "The replica on node .* may be missing."),
    ],
    ids=["retained", "equal", "lost"],
)
def test_the_note_has_the_outcome_although_the_response_to_a_demotion_is_lost(shape, event, expected, monkeypatch):
    demote, check_writes, demoted, claims = NodeCopies.demote, Ledger.check_writes, {}, []

    async def demote_without_response(copies, volume, copy):
        await demote(copies, volume, copy)
        if volume not in demoted:
            demoted[volume] = copies.node
            raise ServiceUnavailable("the connection was closed")

    def read_claims(ledger):
        check_writes(ledger)
        claims.extend(ledger._simulation.member.objects(CLAIMS))

    monkeypatch.setattr(NodeCopies, "demote", demote_without_response)
    monkeypatch.setattr(Ledger, "check_writes", read_claims)
    ledger = run_history(World(3, 3, shape), [(8, event, "source", 60)])

    retained = [name_of(claim) for claim in claims if is_retained(claim)]
    promoted = [
        claim for claim in claims if claim["spec"].get("volumeName") in ledger.records and not is_retained(claim)
    ]
    assert len(promoted) == ledger.counts["promotions"] > 0
    for claim in promoted:
        kept = next((name for name in retained if name.startswith(name_of(claim))), "")
        pattern = expected.format(node=demoted.get(claim["spec"]["volumeName"]), kept=kept)
        assert re.fullmatch(pattern, annotations_of(claim).get(MISSING_WRITES, ""))
