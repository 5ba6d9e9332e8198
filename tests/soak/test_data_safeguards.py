"""Each property of the generated histories fails without the safeguard that keeps it."""

import contextlib
import datetime as dt
from dataclasses import replace as with_fields
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from cluster.api.storage.local_volumes import host_of_volume
from cluster.data.deletions.volumes import Rebound
from cluster.data.leases.lease import Lease
from cluster.problems import Problem
from federation.api.records.placed_data import PlacedData
from federation.applications.decisions.gate import Replacement
from federation.applications.decisions.situation import Inspection
from federation.applications.fencing.application import fence_for
from federation.applications.operations.losses import loss_of
from tests.federations.simulated.data_sites import current_place
from tests.federations.simulated.generator.histories import History
from tests.federations.simulated.generator.run import run_history
from tests.federations.simulated.generator.shapes import SMALL, Shape

DAILY = "@every 24h"
PROBED = with_fields(SMALL, has_probes=True)
REPLICATED = Shape(replicated_claims="all", copy_seconds=10)
PARTITION = ["partition east 70 no", "wait 70", "repair"]
QUORUM = {"is_quorum": True, "replicas": 3, "nodes": 3}
_record_renewal = Lease.record_bucket_renewal
NO_MAJORITY_RULE = {"federation.applications.inventory.dead_nodes._has_enough": lambda *_: False}
NO_REVIVAL = {
    "cluster.data.leases.lease.Lease.record_bucket_renewal": lambda *arguments, is_sealed=False: _record_renewal(
        *arguments
    )
}


def with_twin(*lines, **fields):
    return History([*lines, "calm"], Shape(deployed="in a member", **fields))


FIRST_HOSTS = {}


def first_host_of_volume(volume):
    return FIRST_HOSTS.setdefault(volume["metadata"]["uid"], host_of_volume(volume))


SAFEGUARDS = {
    # The ledger.
    "retention keeps the last good backup": (
        {"cluster.data.backups.catalog.kept": lambda _backups, current, _retention: {current.name}},
        "no copy has the writes",
        History(["federation_outage 40 stops", "lose_volume", "wait 35", "repair"], PROBED),
    ),
    "unmerged claims are not deleted with all others": (
        {"federation.host.retained._with_unmerged": lambda objects, *_: objects},
        "names no protected copy",
        History(PARTITION, PROBED),
    ),
    "unmerged writes are reported": (
        {"federation.applications.decisions.transitions._with_unmerged": lambda state, *_: state},
        "does not cover",
        History(PARTITION, PROBED),
    ),
    "an outage is a problem": (
        {"federation.problems.reporter.find_problems": lambda *_: []},
        "no problem says so",
        History(["dead_node db 130", "wait 130", "repair"], with_fields(PROBED, nodes=3)),
    ),
    "a problem ends": (
        {"cluster.notifications.tracking.shown_in": lambda *_: [Problem("Stuck", "", since="2026-01-01T00:00:00Z")]},
        "after the repair, there are problems",
        History(["repair"], PROBED),
    ),
    "a lease ends": (
        {"cluster.data.leases.lease.Lease.is_valid": lambda *_: True},
        "despite fencing",
        History(PARTITION, with_fields(PROBED, fencing=True)),
    ),
    "an application that answers stays": (
        {"federation.applications.operations.decider.Decider.gate": lambda *_, **__: None},
        "while the application answered",
        History(["api_outage east 40", "wait 40", "repair"], PROBED),
    ),
    "maintenance holds a failover": (
        {"federation.applications.fencing.lease_state.why_data_stays": lambda *_: ""},
        "during announced maintenance",
        History(["announced_reboot 50", "wait 50", "repair"], PROBED),
    ),
    "the site with the data cannot leave": (
        {"federation.membership.leave.why_data_stays": lambda *_, **__: ""},
        "without an outage, east and west both accept writes",
        History(["leave east force 60", "wait 40", "repair"], SMALL),
    ),
    "a first start reads the repository": (
        {"federation.applications.upkeep.source.inspect_repository": mock.AsyncMock(return_value=Inspection())},
        "the application is empty",
        History(["lose_federation site", "wait 20", "repair"], PROBED),
    ),
    "the federation notices that a claim has left its node": (
        {
            "cluster.data.applications.inventory.replicas": SimpleNamespace(is_replicated=lambda _: False),
            "cluster.data.applications.inventory.host_of_volume": first_host_of_volume,
        },
        "both the replicas in east and a copy are promoted",
        History(["lose_node db"], REPLICATED),
    ),
    "a member promotes its replica": (
        {"cluster.data.replicas.promotion._doubt": lambda *_: "It waits"},
        "whose replicas could take over",
        History(["lose_node db"], REPLICATED),
    ),
    "the lease of a replicated volume ends": (
        {"cluster.data.leases.lease.Lease.is_valid": lambda *_: True},
        "writes to data-db-0, which has left it",
        History(["isolate_claim_node db 60", "wait 60", "repair"], REPLICATED),
    ),
    "a claim gets a replica in its next site": (
        {"cluster.controller_manager.replicas.controller.needs_replica": lambda _: current_place() == "east"},
        "claims have no current replica",
        History(["switch_over", "repair"], REPLICATED),
    ),
    # The predictions.
    "a promotion states its loss": (
        {"cluster.data.replicas.takeover.format_time": lambda _: "2100-01-01T00:00:00Z"},
        "the replica of data-db-0 lacks",
        History(["isolate_claim_node db 60", "wait 60", "repair"], REPLICATED),
    ),
    "a new claim starts a backup": (
        {
            "cluster.controller_manager.backups.schedule_run.ScheduleRun._have_claims_changed": mock.AsyncMock(
                return_value=False
            )
        },
        "without a fault, it is not Protected",
        History(["scale", "lose_site"], Shape(schedule=DAILY)),
    ),
    "a lost node is a reason to fail over": (
        {"federation.applications.decisions.availability.has_lost_node": lambda *_: False},
        "has not become ready",
        History(["wait 30", "lose_node db"], Shape(copy_seconds=30)),
    ),
    "a standby needs nodes for all Pods": (
        {"federation.applications.standby.fitness.why_cannot_start": mock.AsyncMock(return_value="")},
        "has not become ready",
        History(["cordon west-1 lasting", "lose_site"], Shape(cache="apart", schedule=DAILY)),
    ),
    "a standby's pool must be able to grow enough": (
        {"federation.applications.standby.room.lack_of_room": lambda *_: None},
        "has not become ready",
        History(["leave west no lasting", "wait 30", "lose_site"], Shape(cache="apart", has_north=True)),
    ),
    "a standby needs CPUs for all Pods": (
        {"federation.applications.standby.fitness.why_cannot_start": mock.AsyncMock(return_value="")},
        "has not become ready",
        History(["crowd_standby 3", "lose_site"], Shape(cache="anywhere", cpus=2, nodes=1, schedule=DAILY)),
    ),
    "replicas must not take the room of the database": (
        {
            "federation.applications.state.data.replicas_of": lambda _: [],
            "cluster.data.applications.scheduling.crowding.pods_in_the_way": lambda *_: [],
        },
        "has not become ready",
        History(
            ["crowd_standby 5", "wait 30", "lose_site"],
            Shape(web="anywhere", files="1Gi", shares_files=True, cpus=2, nodes=1),
        ),
    ),
    "a standby must accept the objects": (
        {"federation.applications.standby.admission.ask": mock.AsyncMock(side_effect=lambda *_: [])},
        "has not become ready",
        History(["take_name", "lose_site"], Shape(schedule=DAILY)),
    ),
    "an application that is down is not Protected": (
        {"federation.applications.decisions.availability._outage": lambda *_: None},
        "the application does not run",
        History(["drain db lasting", "wait 140", "lose_site"], Shape(schedule=DAILY)),
    ),
    "a failover waits for the newer copy": (
        {"federation.applications.operations.decider.fallback_wait": lambda *_: (dt.timedelta(), None)},
        "lacks earlier writes",
        History(["wait 60", "cordon copy 60", "lose_site"], Shape(copy_seconds=10, schedule=DAILY)),
    ),
    "a replica that has lost its claim is not promoted": (
        {"federation.applications.decisions.situation.ReplicaReading.damage": lambda *_: ""},
        "data-db-0 lacks",
        History(["wait 70", "replace_claim west", "lose_site"], Shape(is_replicated=True)),
    ),
    "a lost claim is a loss": (
        {
            "federation.applications.operations.losses.loss_of": lambda *arguments, is_last: replace(
                loss_of(*arguments, is_last=is_last), lossless=is_last
            )
        },
        "the status says that no write was lost",
        History(
            ["wait 20", "replace_claim east data-cache-0 restore", "lose_site"], Shape(cache="anywhere", schedule=DAILY)
        ),
    ),
    "an operator's Pods are fenced": (
        {
            "federation.applications.fencing.member_link.fence_for": lambda grant, schedule, followers, _: replace(
                fence_for(grant, schedule, followers, PlacedData()), owners=()
            )
        },
        "despite fencing",
        History(["isolate_site bucket"], Shape(has_operator=True, fencing=True)),
    ),
    "a failover that cannot finish stops nothing": (
        {
            "federation.applications.decisions.gate.replacement_by": lambda operation, _: (
                Replacement.AUTOMATIC if operation else Replacement.NONE
            )
        },
        "a healthy application was stopped",
        History(["wait 70", "isolate_site no"], Shape(fencing=True, has_probes=True, schedule=DAILY, max_age=60)),
    ),
    "an undone deletion gets its volumes back": (
        {
            "federation.applications.operations.deletions.restoring.rebind": mock.AsyncMock(
                return_value=Rebound(is_bound=True)
            )
        },
        "data-db-0 (has lost|lacks)",
        History(["undo_deletion namespace 20", "lose_site"], Shape(schedule=DAILY)),
    ),
    "a claim keeps the identity of its files": (
        {"cluster.apiserver.registry.workload_strategies.CONTENTS": "another annotation"},
        "without a fault, data-db-0 has lost",
        History(
            ["switch_over", "wait 40", "remove_annotations", "wait 20", "lose_site"],
            Shape(has_operator=True, has_kind_rule=True, copy_seconds=10),
        ),
    ),
    "a template is applied to a restored claim without its data source": (
        {"federation.controllers.member_sync.writes.DATA_SOURCES": ()},
        "an upgrade is refused",
        History(
            ["switch_over", "wait 20", "expand", "lose_site"],
            Shape(web="anywhere", files="1Gi", has_cloned_files=True, deployed="in a member"),
        ),
    ),
    # The twin.
    "a majority is not down": (
        NO_MAJORITY_RULE,
        "the twin has never been down",
        with_twin("lose_member east-1 lasting", copy_seconds=5, **QUORUM),
    ),
    "a majority is no reason to wait for a node": (
        NO_MAJORITY_RULE,
        "a failover is left",
        with_twin("lose_member east-1 lasting", **QUORUM),
    ),
    "a read replica is not needed": (
        {"federation.placement.volumes.patterns.Declared.replicas_needed": lambda *_: None},
        "the twin has never been down",
        with_twin("reboot cache lasting", copy_seconds=5, cache="apart", is_cache_optional=True),
    ),
    "silence proves nothing without a guard": (
        {
            "tests.federations.simulated.data_machines.Machine.has_guard": False,
            "cluster.data.leases.node.NodeFences._has_other_run": lambda *_: True,
        },
        "without an outage that explains it, data-db-0 lacks",
        with_twin("stop_kubelet db 90", copy_seconds=5),
    ),
    "a lease comes back after a boot": (
        NO_REVIVAL,
        "does not serve 16 s after the twin's outage",
        with_twin("federation_outage 60 sleeps", "wait 10", "reboot east-1 20", copy_seconds=5, nodes=1),
    ),
    "a lease comes back with the bucket": (
        NO_REVIVAL,
        "does not serve 16 s after the site's isolation",
        with_twin("federation_outage 70 stops", "absent_bucket 40", copy_seconds=5, nodes=1),
    ),
    "reads of a slow member overlap": (
        {"cluster.data.leases.node_leases.NodeLeases._are_counters_due": lambda _: False},
        "the twin has never been down",
        with_twin("slow_member_without_bucket 70 4.5", copy_seconds=5, nodes=1),
    ),
    "a deletion is no loss": (
        {"federation.applications.decisions.transitions.with_deleted_claims": lambda state, _: state},
        "has the deleted writes",
        with_twin("reinstall delete 10", nodes=1, web="anywhere", files="1Gi"),
    ),
}
"""For each safeguard: what replaces it, the violation that follows, and the history."""


@pytest.mark.timeout(600)
@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def test_a_property_fails_without_its_safeguard(safeguard):
    replacements, violation, history = SAFEGUARDS[safeguard]
    run_history(history)
    with contextlib.ExitStack() as patches:
        for name, replacement in replacements.items():
            patches.enter_context(mock.patch(name, replacement))
        with pytest.raises(AssertionError, match=f"WRONG.*{violation}"):
            run_history(history)
