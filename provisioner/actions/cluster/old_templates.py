"""
Leave a cluster alone if only the templates have changed since its files were installed.

For releases with a runtime, the templates still produce the files that those releases were installed with. For older
ones they do not, and a run with nothing to do would restart every service. The first real change replaces the files.
"""

import dataclasses

from cluster.earlier_releases import for_releases_until
from provisioner.actions.describe import describe_record
from provisioner.bundle.features import ReleaseFeature
from provisioner.execution.ledger import read_entries
from provisioner.operation_record import unfinished_operations
from provisioner.phases.settings.variables import missing_features
from provisioner.plan import Observed, make_plan
from provisioner.report.runs import runs_in
from provisioner.run import Run

_INSTALLING_ALL_FILES = ("converge", "upgrade")


@for_releases_until("0.1.0")
def without_template_changes(run: Run, observed: Observed) -> Observed:
    """Return `observed` with the installed files counted as current, if that leaves nothing to do."""
    if ReleaseFeature.RUNTIME not in missing_features(run, observed.release) or not _inputs_are_installed(run):
        return observed
    installed_inputs = {name: inputs for name, (inputs, _) in observed.recorded.items()}
    unchanged = dataclasses.replace(observed, wanted_inputs={**observed.wanted_inputs, **installed_inputs})
    return observed if make_plan(run.spec, unchanged) else unchanged


def _inputs_are_installed(run: Run) -> bool:
    """The recorded hash cannot show this, because it includes the templates of the version that recorded it."""
    record, runs = run.home.read_record(), runs_in(read_entries(run.home.ledger))
    return (
        record is not None
        and describe_record(run.home, record) == run.spec
        and not unfinished_operations(run.home)
        and any(last.verb in _INSTALLING_ALL_FILES and last.outcome == "done" for last in runs[-1:])
    )
