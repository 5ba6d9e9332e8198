"""The parts of `make soak`. Each can run alone. tests/unit/gate/test_soak_parts.py checks that no test is left out."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

LONG = {"HANSE_LONG": "1"}
WORKERS = ("-n4", "--dist=loadfile", "--no-loadscope-reorder")
_PROVIDER_TESTS = ("test_aws_commands.py", "test_clouds.py", "test_hetzner.py", "test_libvirt.py")


@dataclass(frozen=True)
class Part:
    patterns: tuple[str, ...]
    """Test files and folders, as glob patterns relative to tests/. They run in the order of their names."""
    options: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    repeated: bool = False
    """Whether it runs ROUNDS times."""
    excluded: tuple[str, ...] = ()
    """Files that match the patterns but belong to another part."""


def _soak(*names: str) -> Part:
    return Part(tuple(f"soak/test_{name}.py" for name in names))


def _machines(*names: str) -> Part:
    return Part(tuple(f"machines/test_{name}.py" for name in names), ("--timeout=1200",), LONG, repeated=True)


def _integration(*patterns: str) -> Part:
    return Part(tuple(f"integration/{pattern}" for pattern in patterns), ("--timeout=600", *WORKERS), LONG)


def _divided(name: str, part: Part, *keywords: str) -> dict[str, Part]:
    """Return a part for the tests that match each keyword, and one for the other tests."""
    selections = {name: f"not ({' or '.join(keywords)})"} | {f"{name}-{keyword}": keyword for keyword in keywords}
    return {name: replace(part, options=(*part.options, "-k", selection)) for name, selection in selections.items()}


PARTS = {
    "properties": Part(("unit",), ("-n2", "--dist=loadfile"), {**LONG, "HANSE_HYPOTHESIS": "searching"}),
    "fuzzing": _soak("fuzzing"),
    "long-lists": _soak("long_lists"),
    "invalid-manifests": Part(("integration/badinput",), ("--timeout=7200",), {**LONG, "HANSE_CORPUS_SIZE": "1000"}),
    # The integration tests, including those marked long_run.
    "apiserver": _integration("apiserver", "clients", "etcd"),
    "node": _integration("compare", "conformance", "ingress", "kubelet", "network"),
    "federation": _integration("acme", "federation"),
    "services": replace(_integration("test_*.py"), excluded=tuple(f"integration/{name}" for name in _PROVIDER_TESTS)),
    "building": _integration("release"),
    **_divided("providers", _integration("test_clouds.py", "test_hetzner.py", "test_libvirt.py"), "duplicating"),
    **_divided("aws", _integration("test_aws_commands.py"), "rejected", "lost", "outage"),
    # The machine tests, including those marked long_run. These four parts each create the five-node cluster.
    "applications": _machines("1_*", "2_*", "3_*", "9_destroy"),
    "host-faults": _machines("6_damaged_files", "6_diagnosis", "6_killed_storage", "6_*_faults", "6_out_of_service"),
    "maintenance": _machines("6_certificates", "6_*snapshots", "6_nodes", "8_os_update", "8_upgrade"),
    "offsite": _machines("8_offsite"),
    "runbooks": _machines("7_*"),
    "interruptions": _machines("4_*", "5_*"),
    "masters": _machines("6_masters", "6_zones", "8_etcd_versions"),
    "settings": _machines("8_settings", "8_rollout", "8_tokens"),
    "certificates": _soak("unattended_renewal"),
    "hardening": _machines("8_hardening"),
    "teams": _machines("8_teams", "8_ansible_users", "8_guides", "8_host_keys"),
    **_divided("clouds", _machines("8_clouds"), "documented", "lifecycle", "outage"),
    "pools": _machines("8_verify_provider", "8_*pools"),
    "autoscaling": _machines("8_autoscaler"),
    "upgrades": _machines("8_released_upgrade", "8_release_transfer", "8_mixed_hosts"),
    "federated-features": _machines("6_federated_*"),
    "federated-hosts": _machines("6_federation", "8_federation_hosts", "8_shop"),
    # Tests that exist only here.
    "controller-interruptions": _soak("controller_interruptions"),
    **_divided("api-histories", _soak("long_history"), "workers"),
    **_divided("placement-histories", _soak("placement", "placement_histories"), "second", "third", "fourth"),
    "federation-histories": Part(("soak/test_platform_histories.py",), ("-n2",)),
    "data-histories": _soak("data_histories"),
    "fleet-upgrade-histories": _soak("upgrade_histories"),
    "site-loss": _soak("site_loss"),
    "federation-chaos": _soak("federation_chaos"),
    "federation-dns": _soak("federation_dns", "federation_dns_attacks"),
    "upstream-member": _soak("upstream_member"),
    "load": _soak("ingress_under_load", "log_shipper"),
    "scale": _soak("scale"),
    "memory": _soak("memory_under_churn"),
    "operator-histories": _soak("operator_histories"),
    "operator-histories-on-hosts": Part(("machines/test_8_operator_histories.py",), environment=LONG),
    "kill-points": _soak("kill_points"),
    "software": Part(("soak/software",)),
    "postgresql": _soak("postgresql"),
    "postgresql-move": _soak("postgresql_move"),
    "libvirt": _soak("libvirt_cluster"),
    "unusual-hosts": _soak("host_policies", "slow_hosts"),
    "other-systems": _soak("project_quotas", "red_hat_tools", "virtual_machine"),
    "installation": _soak("fresh_debian"),
    "release": _soak("release"),
}
