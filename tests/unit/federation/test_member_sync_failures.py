"""How a member's API errors are classified for the affected object."""

from cluster.machinery.status_errors import BadRequest, Conflict, Invalid
from federation.controllers.member_sync.failures import failure_of


def test_concurrently_deleted_object_is_retried() -> None:
    mismatch = "uid mismatch: the provided object specified uid, and no existing object was found"
    assert failure_of(BadRequest(mismatch)).look
    assert failure_of(BadRequest(mismatch)).after is None
    assert failure_of(Conflict("the object has been modified")).look
    assert not failure_of(BadRequest("unknown field")).look
    assert failure_of(Invalid("spec.x: Invalid value")).after == 300.0
