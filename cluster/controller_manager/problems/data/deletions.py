"""Reports that a deletion ended early, because the cluster keeps too many. Pure."""

import datetime as dt
from collections.abc import Iterator

from cluster.api.resources import NAMESPACES
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.data.deletions.records import GAVE_WAY, KEEP, NAMESPACE
from cluster.machinery.objects import annotations_of
from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem, Ref, Severity
from cluster.shell_quoting import shell_command
from cluster.wording import printable

_SHOWN = dt.timedelta(days=1)


def _find(observed: Observed) -> Iterator[Problem]:
    settings = observed.get(NAMESPACES, NAMESPACE) or {"metadata": {}}
    time, _, namespace = annotations_of(settings).get(GAVE_WAY, "").partition(" ")
    try:
        is_recent = observed.now - parse_time(time) < _SHOWN
    except ValueError:  # nothing has ended early
        return
    if is_recent:
        yield Problem(
            "DeletionEndedEarly",
            printable(f"A deletion in namespace {namespace} can no longer be undone, because too many are kept."),
            shell_command("provision", "backup", "list", observed.name),
            about=Ref("Namespace", name=NAMESPACE),
            severity=Severity.WARNING,
            remedy=f"Annotate the namespaces whose deletions you do not need with {KEEP}=0.",
        )


CHECK = Check("deletions", (NAMESPACES,), _find)
