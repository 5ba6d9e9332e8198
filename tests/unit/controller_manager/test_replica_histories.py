"""A few histories and the smallest search of replicated volumes. tests/soak/test_replica_faults.py has the others."""

import asyncio

import pytest

from cluster.api.resources import DEPLOYMENTS
from cluster.api.storage.annotations import SELECTED_NODE
from cluster.backups.kinds import CLAIMS
from tests.fakes import virtual_time
from tests.federations.simulated.repeatable import repeatable
from tests.replicas.histories import draw, run_history
from tests.replicas.interleavings import Search
from tests.replicas.kept import QUICK, run_kept
from tests.replicas.mistakes import PROMOTION, SWITCH
from tests.replicas.simulation import Simulation
from tests.replicas.worlds import NAMESPACE, World, workload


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
