"""
The groups of `make test` and the pool of `make soak`. tests/unit/gate/test_groups.py checks their files and costs.

A group named `quick-NAME` leaves out the tests marked `long_run`, uses fixed seeds, and is part of CI's rotation.
"""

from dataclasses import replace

from tests.groups.group import Group

LONG = {"HANSE_LONG": "1"}
QUICK_PREFIX = "quick-"
ONLY_LONG = ("-m", "long")
_BY_FILE = ("--dist=loadfile", "--no-loadscope-reorder")


def _soak(*names: str, on_hosts: bool = False) -> Group:
    return Group(tuple(f"soak/test_{name}.py" for name in names), on_hosts=on_hosts)


def _machines(*names: str) -> Group:
    """A name is a folder if it ends with a slash."""
    patterns = tuple(f"machines/{name}" if name.endswith("/") else f"machines/test_{name}.py" for name in names)
    return Group(patterns, ("--timeout=1200",), LONG, on_hosts=True)


def _integration(*patterns: str, workers: int = 4) -> Group:
    return Group(tuple(f"integration/{name}" for name in patterns), ("--timeout=600", f"-n{workers}", *_BY_FILE), LONG)


def _only_long(group: Group) -> Group:
    """Leave out the tests that `make test` or a quick group runs in the same way."""
    return replace(group, options=(*group.options, *ONLY_LONG))


def _divided(name: str, group: Group, *keywords: str) -> dict[str, Group]:
    """Return a group for the tests that match each keyword, and one for the other tests."""
    selections = {name: f"not ({' or '.join(keywords)})"} | {f"{name}-{keyword}": keyword for keyword in keywords}
    return {name: replace(group, options=(*group.options, "-k", selection)) for name, selection in selections.items()}


def _named(folder: str, names: str) -> tuple[str, ...]:
    return tuple(f"{folder}test_{name}.py" for name in names.split())


_SLOW_INTEGRATION = {
    "federation": _integration(
        *_named("federation/", "chaos charts dashboard federate_command members registration_guide runbooks tunnels"),
        *_named("federation/", "lost_together recovery route53 tunnel_servers zone_leaders"),
    ),
    "provisioner": _integration(
        *_named("", "aws_commands clouds hetzner libvirt killed_commands packages shared_state"),
        "test_cloud_load_balancers.py",
    ),
    "node": _integration(
        *_named("compare/", "containers dns node services storage"),
        *_named("kubelet/", "environment refusals termination web_page"),
        *_named("network/", "pods services virtual_address"),
        "conformance/test_projections.py",
    ),
    "apiserver": _integration(
        *_named("apiserver/", "etcd_faults history upstream_answers workers"),
        *("badinput/test_bodies.py", "clients/test_kopf_operator.py", "etcd/test_client.py"),
        *_named("", "single_process page_tasks pods_with_claims web_page"),
    ),
}
"""The integration tests that are too slow for `make test`."""

_ON_HOSTS = {
    # The first four each create the five-node cluster.
    "applications": _machines("1_*", "2_*", "3_*", "9_destroy"),
    "maintenance": _machines(
        *("6_certificates", "6_damaged_files", "6_diagnosis", "6_*snapshots", "6_nodes", "8_os_update"),
    ),
    "rolling-upgrade": _machines("8_upgrade"),
    "runbooks": _machines("7_rotations", "7_runbooks"),
    "existing-hosts": _machines("existing/", "8_host_keys"),
    "configured-hosts": _machines("configured/"),
    "released-upgrade": _machines("8_released_upgrade"),
    "pools": _machines("8_verify_provider", "8_pools"),
    "federated-features": _machines("6_federated_*"),
    "federated-members": _machines("6_federation"),
    "federation-hosts": _machines("8_federation_hosts"),
}
"""The machine tests that have both a quick and a long form."""
_CLOUDS = _machines("8_clouds")
_PROVIDER_TESTS = _named("", "aws_commands clouds hetzner libvirt")
_SIMULATIONS = ("unit/federation/simulated",)
_ONLY_IN_POOL = {
    "simulated-volume-moves": _named("unit/federation/simulated/", "volume_moves moves_of_several_workloads"),
    "simulated-points": _named("unit/federation/simulated/", "recovery_points undone_deletions"),
    "simulated-protection": _named("unit/federation/simulated/", "protect real_applications standby_claims"),
    "simulated-upgrades": _named("unit/federation/simulated/", "released_operations"),
}
"""Simulations whose quick tests, if they have any, do not fit into the budget of `make test`."""
_SLOW_SIMULATIONS = tuple(file for files in _ONLY_IN_POOL.values() for file in files)
_SIMULATED_DATA = {
    "simulated-moves": _named("unit/federation/simulated/", "moves_with_data migration"),
    "simulated-data": (
        *_named("unit/federation/simulated/", "released_moves fencing warm_standby"),
        "unit/fencing/test_outages.py",
    ),
}
"""Unit tests with many long variants."""
_SLOW_UNIT = ("unit/provisioner/test_operator_histories.py",)
_HISTORIES = (
    *_named("unit/provisioner/", "kubernetes_upgrade federation_host_histories offsite_histories node_autoscaler"),
    *_named("unit/federation/", "placement_histories rollout_stories rollout_guarantees rollout_histories"),
    *("unit/controller_manager/test_interruptions.py", "unit/node_autoscaler/test_seeded_autoscaling.py"),
    *_named("unit/federation/simulated/", "platform_histories migration every_kind released_moves rollouts"),
    *_named("unit/federation/simulated/", "notifications service_gateways"),
)
"""The unit tests that are too slow for `make test`."""
_LONG_INTEGRATION = ("integration/test_strict_buckets.py", "integration/federation/test_stolen_host.py")
_SHARES, _STREAMS = _named("unit/federation/simulated/", "fair_shares streams")

FIXED = {
    "unit": Group(
        ("unit", "docs"), options=("--timeout=60", "-n2", *_BY_FILE), excluded=(*_SIMULATIONS, *_SLOW_UNIT, *_HISTORIES)
    ),
    "simulations": Group(
        _SIMULATIONS, options=("--timeout=60", "-n2", *_BY_FILE), excluded=(*_SLOW_SIMULATIONS, *_HISTORIES)
    ),
    "integration": Group(
        ("integration",),
        options=("--timeout=180", "-n4", *_BY_FILE),  # they mostly wait
        excluded=(*(name for group in _SLOW_INTEGRATION.values() for name in group.patterns), *_LONG_INTEGRATION),
    ),
    "story": replace(_machines("0_story"), environment={}),
}
"""What `make test` runs after the static checks."""

QUICK = {
    f"{QUICK_PREFIX}{name}": replace(group, environment={})
    for name, group in (_SLOW_INTEGRATION | _ON_HOSTS | {"clouds": _CLOUDS}).items()
} | {f"{QUICK_PREFIX}histories": Group(_HISTORIES, ("--timeout=60", "-n2", *_BY_FILE))}

SHORT_FORMS = {name: f"{QUICK_PREFIX}{name}" for name in (*_ON_HOSTS, "clouds")}
"""The groups that also run all tests of a quick group, because the tests share a cluster and depend on each other."""

POOL = {
    **QUICK,
    "properties": Group(
        ("unit",),
        ("-n2", *_BY_FILE, *ONLY_LONG),
        {**LONG, "HANSE_HYPOTHESIS": "searching"},
        excluded=(*_SIMULATIONS, *_SLOW_UNIT, *_SIMULATED_DATA["simulated-data"]),
    ),
    "simulated-federations": Group(
        _SIMULATIONS,
        ("--timeout=600", "-n2", *_BY_FILE, *ONLY_LONG),
        LONG,
        excluded=(
            *(file for files in _SIMULATED_DATA.values() for file in files),
            *_SLOW_SIMULATIONS,
            _SHARES,
            _STREAMS,
        ),
    ),
    **{name: Group(files, ("--timeout=600", "-n2", *ONLY_LONG), LONG) for name, files in _SIMULATED_DATA.items()},
    **{name: Group(files, ("--timeout=600", "-n2"), LONG) for name, files in _ONLY_IN_POOL.items()},
    "fair-shares": Group((_SHARES,), (), LONG),
    "streams": Group(
        (_STREAMS, "soak/test_streams.py"),
        ("-n2", *_BY_FILE),
        LONG,
    ),
    "fuzzing": _soak("fuzzing"),
    "long-lists": _soak("long_lists"),
    "invalid-manifests": Group(
        ("integration/badinput",), ("--timeout=1200", "-n2", *_BY_FILE), {**LONG, "HANSE_CORPUS_SIZE": "80"}
    ),
    # The long forms of the integration tests.
    "apiserver": _only_long(_integration("apiserver", "clients", "etcd")),
    "node-comparison": _only_long(_integration("compare", workers=2)),  # each suite keeps a core busy
    "node-services": _only_long(_integration("conformance", "ingress", "kubelet", "network")),
    "federation": replace(_only_long(_integration("acme", "federation")), excluded=_LONG_INTEGRATION),
    "services": replace(
        _only_long(_integration("test_*.py")),
        excluded=(*(f"integration/{name}" for name in _PROVIDER_TESTS), *_LONG_INTEGRATION),
    ),
    "buckets": Group(_LONG_INTEGRATION, ("--timeout=600", "-n2", *_BY_FILE), LONG),
    "building": _only_long(_integration("release")),
    "providers": _only_long(_integration(*_PROVIDER_TESTS)),
    # The machine tests, including those marked long_run.
    **_ON_HOSTS,
    **_divided("clouds", _CLOUDS, "documented", "lifecycle", "outage"),
    "host-faults": _machines("6_killed_storage", "6_*_faults", "6_out_of_service"),
    "node-disks": _machines("8_node_disks"),
    "offsite": _machines("8_offsite"),
    "wireguard": _machines("8_wireguard"),
    "single-master": _machines("7_single_master"),
    "masters": _machines("6_masters", "6_zones"),
    "etcd-versions": _machines("8_etcd_versions"),
    "rollouts": _machines("8_rollout", "8_tokens", "8_other_cni"),
    "guides": _machines("8_guides"),
    "release-transfer": _machines("8_release_transfer"),
    "cloud-pools": _machines("8_cloud_pools"),
    "proxy": _machines("8_proxy"),
    "upgrade-in-use": _machines("8_upgrade_in_use"),
    "autoscaling": _machines("8_autoscaler"),
    "rebuild-with-data": _machines("8_rebuild_with_data"),
    "instant-backups": _machines("8_instant_copies"),
    "federation-take-over": _machines("8_federation_take_over"),
    "federation-rebuild": _machines("8_federation_rebuild"),
    "federation-released": _machines("8_federation_released"),
    "shop": _machines("8_shop"),
    "operator-histories-on-hosts": _machines("8_operator_histories"),
    # Tests that exist only in the pool.
    "certificates": _soak("unattended_renewal"),
    "controller-interruptions": _soak("controller_interruptions"),
    "api-histories": _soak("long_history"),
    "placement-histories": _soak("placement", "placement_histories"),
    "federation-histories": replace(_soak("platform_histories"), options=("-n2",)),
    "data-histories": replace(_soak("data_histories"), options=("-n2",)),
    "data-disasters": replace(_soak("data_disasters"), options=("-n2",)),
    "protected-histories": replace(_soak("protected_histories"), options=("-n2",)),
    "data-operations": _soak("data_operations", "replicas_and_objectives", "gitops_and_operators"),
    "data-mishaps": _soak("data_mishaps", on_hosts=True),
    "versioned-buckets": _soak("versioned_buckets"),
    "emptied-bucket": _soak("emptied_bucket", on_hosts=True),
    "fencing": _soak("fencing", on_hosts=True),
    "short-timers": _soak("short_timers", on_hosts=True),
    "deletions": _soak("deletions", on_hosts=True),
    "several-workers": _soak("several_workers", on_hosts=True),
    "operator-fencing": _soak("operator_fencing", on_hosts=True),
    "upgrade-with-data": _soak("upgrade_with_data", on_hosts=True),
    "moving-volumes": _soak("moving_volumes", on_hosts=True),
    "volume-space": _soak("btrfs_space", "copy_streams"),
    "going-back": _soak("going_back", on_hosts=True),
    "full-claims": _soak("full_claims", on_hosts=True),
    "drills-and-replicas": _soak("drills_and_replicas", on_hosts=True),
    "sites-lose-link": _soak("sites_lose_link", on_hosts=True),
    "sites-lose-power": _soak("sites_lose_power", on_hosts=True),
    "tutorial-services": _soak("tutorial_services"),
    "fleet-upgrade-histories": _soak("upgrade_histories"),
    "site-loss": _soak("site_loss", on_hosts=True),
    "stolen-member": _soak("stolen_member", on_hosts=True),
    "site-loss-without-workers": _soak("site_loss_without_workers", on_hosts=True),
    "federation-chaos": _soak("federation_chaos"),
    "federation-dns": _soak("federation_dns", "federation_dns_attacks"),
    "upstream-member": _soak("upstream_member"),
    "upstream-data": _soak("upstream_data", on_hosts=True),
    "load": _soak("ingress_under_load", "log_shipper"),
    "scale": _soak("scale"),
    "memory": _soak("memory_under_churn"),
    "operator-histories": Group((*_SLOW_UNIT, "soak/test_operator_histories.py"), ("-n2",), LONG),
    "kill-points": _soak("kill_points"),
    "software": Group(("soak/software",)),
    "instant-copies": _soak("instant_copies", "instant_databases"),
    "postgresql": _soak("postgresql"),
    "postgresql-move": _soak("postgresql_move", on_hosts=True),
    "libvirt": _soak("libvirt_cluster"),
    "unusual-hosts": _soak("host_policies", "slow_hosts"),
    "other-tools": _soak("project_quotas", "red_hat_tools"),
    "virtual-machine": _soak("virtual_machine"),
    "installation": replace(_soak("fresh_debian"), has_own_root=True),
    "release": _soak("release"),
}

TOO_SLOW = ("libvirt", "virtual-machine")
"""Groups that exceed a group's time on two cores. They run only by name, and the README's limits name them."""

SETS = {
    "quick": tuple(QUICK),
    "all": tuple(name for name in POOL if name not in (*SHORT_FORMS.values(), *TOO_SLOW)),
    "quick-on-hosts": tuple(name for name, group in QUICK.items() if group.on_hosts),
    "before-release": (
        *QUICK,
        *("data-histories", "site-loss", "data-mishaps", "fencing", "operator-histories", "federation-histories"),
        *("instant-copies", "simulated-data", "upgrade-with-data"),
        *("released-upgrade", "upgrade-in-use", "installation", "release"),
    ),
    "node": ("node-comparison", "node-services"),
    **dict.fromkeys(("aws", "aws-rejected", "aws-lost", "aws-outage", "providers-duplicating"), ("providers",)),
    "api-histories-workers": ("api-histories",),
    "simulated-outages": ("simulated-data",),
    "simulated-deletions": ("simulated-points",),
    "simulated-applications": ("simulated-protection",),
    "interruptions": ("existing-hosts",),
    "hardening": ("existing-hosts",),
    "settings": ("configured-hosts", "rollouts"),
    "teams": ("configured-hosts", "guides"),
    "upgrades": ("released-upgrade", "rolling-upgrade", "guides"),
    "federated-hosts": ("federated-members", "federation-hosts", "shop"),
    "other-systems": ("other-tools", "virtual-machine"),
    **{f"placement-histories-{quarter}": ("placement-histories",) for quarter in ("second", "third", "fourth")},
}
"""Other names that `make soak PART=...` accepts."""
