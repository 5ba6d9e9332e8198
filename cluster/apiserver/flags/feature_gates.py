"""`--feature-gates`. Only the gates below can be changed; the others have their default for this Kubernetes version."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass

_FIELDS = {
    "ConstrainedImpersonation": "constrained_impersonation",
    "ServiceAccountNodeAudienceRestriction": "node_audience_restriction",
}
_VALUES = {"true": True, "t": True, "1": True, "false": False, "f": False, "0": False}


@dataclass(frozen=True, slots=True)
class FeatureGates:
    constrained_impersonation: bool = True
    node_audience_restriction: bool = True


DEFAULT_GATES = FeatureGates()


def parse(flags: Sequence[str]) -> FeatureGates:
    """Parse values such as `A=true,B=false`. The last value of a gate applies. Raises ValueError."""
    fields = {}
    for entry in filter(None, (entry.strip() for flag in flags for entry in flag.split(","))):
        name, _, value = (part.strip() for part in entry.partition("="))
        if value.lower() not in _VALUES:
            raise ValueError(f"--feature-gates: {entry!r} is neither NAME=true nor NAME=false")
        if field := _FIELDS.get(name.removeprefix("kube:")):
            fields[field] = _VALUES[value.lower()]
        else:
            sys.stderr.write(f"flag --feature-gates={name} has no effect here\n")
    return FeatureGates(**fields)
