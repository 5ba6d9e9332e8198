"""The marker for tests whose command checks the requirements of local machines before it validates its input."""

import pytest

from provisioner.errors import HostUnfitError
from provisioner.machines.programs import require_programs


def _unmet_requirement() -> str:
    try:
        require_programs()
    except HostUnfitError as error:
        return error.why
    return ""


needs_local_machines = pytest.mark.skipif(bool(_unmet_requirement()), reason=_unmet_requirement())
