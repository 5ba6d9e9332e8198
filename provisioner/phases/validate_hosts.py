"""
Run the preflight checks that need only facts, and report all errors of all hosts together. Pure.

`provisioner.preflight.run` runs the checks that need more than facts.
"""

from collections.abc import Collection, Mapping

from inventory.model import ClusterSpec
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import raise_together
from provisioner.facts.host_facts import HostFacts
from provisioner.preflight import checks
from provisioner.preflight.model import Fleet, Result, Subject
from provisioner.preflight.results import errors_of


def validate_hosts(spec: ClusterSpec, facts: Mapping[str, HostFacts], skipped: Collection[str] = ()) -> None:
    """Raise HostUnfitError or SeveralHostsError. Hosts without facts do not exist yet and are skipped."""
    if failures := unfit_hosts(spec, facts, skipped):
        raise_together(failures, len(spec.hosts))


def unfit_hosts(
    spec: ClusterSpec, facts: Mapping[str, HostFacts], skipped: Collection[str] = ()
) -> list[ProvisionError]:
    """Return an error for each host that fails a check, and one for the checks that compare hosts."""
    return errors_of(check_facts(spec, facts, skipped))


def check_facts(spec: ClusterSpec, facts: Mapping[str, HostFacts], skipped: Collection[str] = ()) -> list[Result]:
    subjects = tuple(Subject(spec, host, facts[host.name]) for host in spec.hosts if host.name in facts)
    return checks.run_checks(Fleet(spec, subjects), skipped, facts_only=True)
