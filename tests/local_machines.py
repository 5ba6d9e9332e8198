"""The marker for tests whose command checks the requirements of local machines before it validates its input."""

import os

import pytest

from provisioner.errors import HostUnfitError
from provisioner.machines.programs import require_programs
from tests.allowed_skips import NEEDS_ROOT


def _unmet_requirement() -> str:
    if os.geteuid() != 0:
        return NEEDS_ROOT
    try:
        require_programs()
    except HostUnfitError as error:
        return error.why
    return ""


needs_local_machines = pytest.mark.skipif(bool(_unmet_requirement()), reason=_unmet_requirement())
