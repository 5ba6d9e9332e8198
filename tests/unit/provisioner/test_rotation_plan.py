"""The remaining stages of a CA rotation and their actions."""

import itertools

import pytest

from inventory.sources.nspawn import local_cluster
from provisioner.actions.certs.rotate_ca import AuthorityRotation
from provisioner.actions.certs.rotation_stages import stage_before, stages_ahead, starts_new_rotation
from provisioner.errors import InventoryError
from provisioner.operation_record import CaRotation, Stage
from tests.unit.provisioner.planning import planning_run

SPEC = local_cluster("dev", 5, "10.89.0.0/24", "/key")
TRUST, SIGN, DROP, RETIRE = Stage.TRUST, Stage.SIGN, Stage.DROP, Stage.RETIRE


def plan_rotation(spec, progress, stages, *, dead=False):
    return AuthorityRotation(planning_run(spec), progress, stages, back=False, dead=dead).plan().plan


@pytest.mark.parametrize(
    ("progress", "until", "ahead"),
    [
        (CaRotation(), None, (TRUST, SIGN, DROP)),
        (CaRotation(), TRUST, (TRUST,)),
        (CaRotation(Stage.START, whole=False), None, (TRUST, SIGN, DROP)),
        (CaRotation(TRUST), None, (SIGN, DROP)),
        (CaRotation(TRUST, whole=False), None, (TRUST, SIGN, DROP)),
        (CaRotation(SIGN, whole=False, back=True), SIGN, (SIGN,)),
        (CaRotation(SIGN), SIGN, ()),
        (CaRotation(DROP, whole=False), None, (DROP,)),
        (CaRotation(DROP), None, (RETIRE,)),
        (CaRotation(DROP), TRUST, (TRUST,)),
        (CaRotation(RETIRE, whole=False), None, (RETIRE,)),
        (CaRotation(RETIRE), None, (RETIRE,)),
    ],
)
def test_remaining_stages(progress: CaRotation, until: Stage | None, ahead: tuple[Stage, ...]) -> None:
    assert stages_ahead(progress, until) == ahead


def test_expired_ca_does_not_wait_for_tokens_of_the_previous_rotation() -> None:
    assert stages_ahead(CaRotation(DROP), None, dead=True) == (TRUST, SIGN, DROP)
    assert starts_new_rotation(CaRotation(DROP), (TRUST, SIGN, DROP))
    assert not starts_new_rotation(CaRotation(SIGN), (DROP,))


@pytest.mark.parametrize(
    ("progress", "target"),
    [
        (CaRotation(TRUST, whole=False), Stage.START),
        (CaRotation(SIGN), TRUST),
        (CaRotation(SIGN, whole=False), TRUST),
        (CaRotation(TRUST, whole=False, back=True), TRUST),
        (CaRotation(DROP), SIGN),
        (CaRotation(Stage.START, whole=False, back=True), Stage.START),
    ],
)
def test_rollback_reverts_one_stage_and_can_be_resumed(progress: CaRotation, target: Stage) -> None:
    assert stage_before(progress) is target


@pytest.mark.parametrize("progress", [CaRotation(), CaRotation(RETIRE, whole=False)])
def test_impossible_rollback_is_rejected(progress: CaRotation) -> None:
    with pytest.raises(InventoryError):
        stage_before(progress)


def test_past_stage_is_rejected() -> None:
    with pytest.raises(InventoryError, match="past stage trust"):
        stages_ahead(CaRotation(SIGN), TRUST)


def test_etcd_members_restart_one_at_a_time_when_trusted_cas_change() -> None:
    plan = plan_rotation(SPEC, CaRotation(), (TRUST, SIGN, DROP))

    restarts = [action for action in plan if "etcd" in action.id]
    assert [action.id for action in restarts] == [
        f"{stage}/etcd dev-{number}" for stage in (TRUST, DROP) for number in (1, 2, 3)
    ]
    for earlier, other in itertools.pairwise(restarts[:3]):
        assert other.after == (earlier.id,)
    gates = [action.id for action in plan if action.id.endswith("/gate")]
    assert gates == ["trust/gate", "sign/gate", "drop/gate"]
    assert all(action.after for action in list(plan)[1:])


def test_gates_that_need_tls_are_skipped_with_an_expired_ca() -> None:
    plan = plan_rotation(SPEC, CaRotation(), (TRUST, SIGN, DROP), dead=True)

    assert [a.id for a in plan if a.id.startswith("trust/etcd")] == ["trust/etcd"]
    assert next(a for a in plan if a.id == "trust/gate").what == "record the progress"


def test_same_state_gives_the_same_plan() -> None:
    stages = stages_ahead(CaRotation(TRUST, whole=False), None)
    first, second = (plan_rotation(SPEC, CaRotation(TRUST, whole=False), stages) for _ in range(2))
    assert first.digest == second.digest
    assert first.digest != plan_rotation(SPEC, CaRotation(), stages).digest


@pytest.mark.parametrize(
    ("now", "stages", "options", "waits"),
    [
        (Stage.START, (TRUST, SIGN, DROP), {}, ["sign"]),
        (DROP, (RETIRE,), {}, ["retire"]),
        (DROP, (TRUST,), {}, []),
        (SIGN, (SIGN, DROP), {}, []),
        (DROP, (SIGN,), {"back": True}, []),
        (SIGN, (TRUST,), {"back": True}, ["trust"]),
        (TRUST, (Stage.START,), {"back": True}, ["start"]),
        (Stage.START, (TRUST, SIGN, DROP), {"allow_lockout": True}, []),
        (Stage.START, (TRUST, SIGN, DROP), {"dead": True}, []),
    ],
)
def test_a_stage_that_could_lock_the_federation_out_waits_for_it_first(now, stages, options, waits) -> None:
    rotation = AuthorityRotation(
        planning_run(SPEC), CaRotation(now), stages, **{"back": False, "dead": False} | options
    )

    ids = [action.id for action in rotation.plan().plan]
    followers = [after for action, after in itertools.pairwise(ids) if action.endswith("/federation")]
    assert followers == [f"{stage}/authorities" for stage in waits]
