"""
The groups of `make test` and the pool of `make soak`. tests/unit/gate/test_table.py checks their files.

The number in each group is its rough cost, in minutes on two cores. It only decides what fits into `MINUTES`.
A group named `quick-NAME` leaves out the tests marked `long_run`, uses fixed seeds, and is part of CI's rotation.
Each group also belongs to a package in packages.py.
"""

from dataclasses import replace

from tests.groups.group import Group
from tests.groups.packages import PACKAGE_SETS

LONG = {"HANSE_LONG": "1"}
ONLY_LONG = ("-m", "long")
_BY_FILE = ("--dist=loadfile", "--no-loadscope-reorder")


def _soak(minutes: int, *names: str, on_hosts: bool = False) -> Group:
    return Group(minutes, tuple(f"soak/test_{name}.py" for name in names), on_hosts=on_hosts)


def _machines(minutes: int, *names: str) -> Group:
    """Return a group of tests/machines/. A name is a folder if it ends with a slash."""
    patterns = tuple(f"machines/{name}" if name.endswith("/") else f"machines/test_{name}.py" for name in names)
    return Group(minutes, patterns, ("--timeout=1200",), LONG, on_hosts=True)


def _guests(minutes: int, *names: str) -> Group:
    return Group(minutes, tuple(f"guests/test_{name}.py" for name in names), on_hosts=True)


def _integration(minutes: int, *patterns: str, workers: int = 4) -> Group:
    options = ("--timeout=600", f"-n{workers}", *_BY_FILE)
    return Group(minutes, tuple(f"integration/{name}" for name in patterns), options, LONG)


def _only_long(group: Group) -> Group:
    """Leave out the tests that `make test` or a quick group runs in the same way."""
    return replace(group, options=(*group.options, *ONLY_LONG))


def _divided(name: str, group: Group, **minutes: int) -> dict[str, Group]:
    """Return a group for the tests that match each keyword of `minutes`, and one for the other tests."""

    def selected(expression: str, cost: int) -> Group:
        return replace(group, minutes=cost, options=(*group.options, "-k", expression))

    parts = {f"{name}-{keyword}": selected(keyword, cost) for keyword, cost in minutes.items()}
    return {name: selected(f"not ({' or '.join(minutes)})", group.minutes), **parts}


def _quick(group: Group, minutes: int) -> Group:
    return replace(group, minutes=minutes, environment={})


def _simulated(minutes: int, names: str, *options: str) -> Group:
    return Group(minutes, _named("unit/federation/simulated/", names), ("--timeout=600", "-n2", *options), LONG)


def _named(folder: str, names: str) -> tuple[str, ...]:
    return tuple(f"{folder}test_{name}.py" for name in names.split())


_SLOW_INTEGRATION = {
    "federation": _integration(
        5,
        *_named("federation/", "chaos charts dashboard federate_command members registration_guide runbooks tunnels"),
        *_named("federation/", "dashboard_hosts lost_together recovery route53 tunnel_servers zone_leaders"),
    ),
    "provisioner": _integration(
        2,
        *_named("", "aws_commands clouds hetzner libvirt killed_commands login_text packages shared_state"),
        "test_cloud_load_balancers.py",
    ),
    "node": _integration(
        3,
        *_named("compare/", "containers dns node services storage"),
        *_named("kubelet/", "environment refusals termination web_page"),
        *_named("network/", "boundary pods services virtual_address"),
        "conformance/test_projections.py",
    ),
    "apiserver": _integration(
        2,
        *_named("apiserver/", "etcd_faults history upstream_answers workers"),
        *("badinput/test_bodies.py", "clients/test_kopf_operator.py", "etcd/test_client.py"),
        *_named("", "single_process pods_with_claims"),
    ),
    "web-ui": _integration(
        3,
        *_named("", "web_page page_connection page_data page_oidc page_problems page_protection page_tasks"),
        workers=2,
    ),
}
"""The integration tests that are too slow for `make test`."""

_ON_HOSTS = {
    # The first four each create the five-node cluster.
    "applications": _machines(20, "1_*", "2_*", "3_*", "9_destroy"),
    "maintenance": _machines(
        18, "6_certificates", "6_damaged_files", "6_diagnosis", "6_*snapshots", "6_nodes", "8_os_update"
    ),
    "rolling-upgrade": _machines(15, "8_upgrade"),
    "runbooks": _machines(20, "7_rotations", "7_runbooks"),
    "existing-hosts": _machines(15, "existing/", "8_host_keys"),
    "configured-hosts": _machines(20, "configured/"),
    "released-upgrade": _machines(25, "8_released_upgrade"),
    "pools": _machines(15, "8_verify_provider", "8_pools"),
    "federated-features": _machines(15, "6_federated_*"),
    "federated-members": _machines(20, "6_federation"),
    "federation-hosts": _machines(13, "8_federation_hosts"),
}
"""The machine tests that have both a quick and a long form."""
_CLOUDS = _machines(15, "8_clouds")
_PROVIDER_TESTS = _named("", "aws_commands clouds hetzner libvirt")
_SIMULATIONS = ("unit/federation/simulated",)
_ONLY_IN_POOL = {
    "simulated-volume-moves": _simulated(5, "volume_moves moves_of_several_workloads"),
    "simulated-points": _simulated(4, "recovery_points undone_deletions deleted_claims"),
    "simulated-protection": _simulated(3, "protect protect_drills real_applications standby_claims"),
    "simulated-changes": _simulated(3, "everyday_changes"),
    "simulated-takeovers": _simulated(4, "takeover spawned_pods"),
    "simulated-limits": _simulated(3, "protection_limits shared_fate silent_members"),
    "simulated-refusals": _simulated(2, "dry_runs standby_refusals"),
    "simulated-node-losses": _simulated(3, "node_losses standby_passes"),
    "simulated-lost-sites": _simulated(3, "lost_sites"),
    "simulated-groups": _simulated(4, "groups"),
    "simulated-specs": _simulated(2, "protected_applications"),
    "simulated-keys": _simulated(2, "key_replacement"),
    "simulated-protected-clusters": _simulated(2, "protected_cluster protected_members"),
    "simulated-rotations": _simulated(3, "member_rotation agent_upkeep"),
    "simulated-windows": _simulated(3, "window_controller drains replicated_drains"),
    "simulated-leases": _simulated(7, "lease_faults fenced_pods forgotten_failovers"),
    "simulated-buckets": _simulated(8, "real_buckets"),
    "simulated-move-to-hosts": _simulated(1, "move_to_hosts"),
    "simulated-upgrades": _simulated(5, "released_operations"),
}
"""Simulations whose quick tests, if they have any, are too slow for `make test`."""
_SLOW_SIMULATIONS = tuple(file for group in _ONLY_IN_POOL.values() for file in group.patterns)
_SIMULATED_DATA = {
    "simulated-moves": _simulated(8, "moves_with_data migration", *ONLY_LONG),
    "simulated-data": Group(
        3,
        (*_named("unit/federation/simulated/", "fencing warm_standby"), "unit/fencing/test_outages.py"),
        ("--timeout=600", "-n2", *ONLY_LONG),
        LONG,
    ),
}
"""Unit tests with many long variants."""
_SLOW_UNIT = _named("unit/provisioner/", "operator_histories amended_changes operator_losses")
_HISTORIES = (
    *_named("unit/provisioner/", "kubernetes_upgrade federation_host_histories offsite_histories node_autoscaler"),
    "unit/provisioner/test_protect.py",
    *_named("unit/federation/", "placement_histories rollout_stories rollout_guarantees rollout_histories"),
    *("unit/controller_manager/test_interruptions.py", "unit/node_autoscaler/test_seeded_autoscaling.py"),
    *_named("unit/federation/simulated/", "platform_histories migration every_kind rollouts"),
    *_named("unit/federation/simulated/", "notifications problems service_gateways"),
)
"""The unit tests that are too slow for `make test`."""
_LONG_INTEGRATION = ("integration/test_strict_buckets.py", "integration/federation/test_stolen_host.py")
_SHARES, _STREAMS = _named("unit/federation/simulated/", "fair_shares streams")

FIXED = {
    "unit": Group(
        3,
        ("unit", "docs"),
        options=("--timeout=60", "-n2", *_BY_FILE),
        excluded=(*_SIMULATIONS, *_SLOW_UNIT, *_HISTORIES),
    ),
    "simulations": Group(
        5, _SIMULATIONS, options=("--timeout=60", "-n2", *_BY_FILE), excluded=(*_SLOW_SIMULATIONS, *_HISTORIES)
    ),
    "integration": Group(
        8,
        ("integration",),
        options=("--timeout=180", "-n4", *_BY_FILE),  # they mostly wait
        excluded=(*(name for group in _SLOW_INTEGRATION.values() for name in group.patterns), *_LONG_INTEGRATION),
    ),
    "story": replace(_machines(5, "0_story"), environment={}),
}
"""What `make test` runs after the static checks."""

QUICK = {
    **{f"quick-{name}": _quick(group, group.minutes) for name, group in _SLOW_INTEGRATION.items()},
    "quick-applications": _quick(_ON_HOSTS["applications"], 15),
    "quick-maintenance": _quick(_ON_HOSTS["maintenance"], 11),
    "quick-rolling-upgrade": _quick(_ON_HOSTS["rolling-upgrade"], 8),
    "quick-runbooks": _quick(_ON_HOSTS["runbooks"], 5),
    "quick-existing-hosts": _quick(_ON_HOSTS["existing-hosts"], 10),
    "quick-configured-hosts": _quick(_ON_HOSTS["configured-hosts"], 15),
    "quick-released-upgrade": _quick(_ON_HOSTS["released-upgrade"], 2),
    "quick-pools": _quick(_ON_HOSTS["pools"], 3),
    "quick-federated-features": _quick(_ON_HOSTS["federated-features"], 5),
    "quick-federated-members": _quick(_ON_HOSTS["federated-members"], 8),
    "quick-federation-hosts": _quick(_ON_HOSTS["federation-hosts"], 2),
    "quick-clouds": _quick(_CLOUDS, 5),
    "quick-histories": Group(2, _HISTORIES, ("--timeout=60", "-n2", *_BY_FILE)),
}

SHORT_FORMS = {name: f"quick-{name}" for name in (*_ON_HOSTS, "clouds")}
"""The groups that also run all tests of a quick group, because the tests share a cluster and depend on each other."""

POOL = {
    **QUICK,
    "properties": Group(
        20,
        ("unit",),
        ("-n2", *_BY_FILE, *ONLY_LONG),
        {**LONG, "HANSE_HYPOTHESIS": "searching"},
        excluded=(*_SIMULATIONS, *_SLOW_UNIT, *_SIMULATED_DATA["simulated-data"].patterns),
    ),
    "simulated-federations": Group(
        8,
        _SIMULATIONS,
        ("--timeout=600", "-n2", *_BY_FILE, *ONLY_LONG),
        LONG,
        excluded=(
            *(file for group in _SIMULATED_DATA.values() for file in group.patterns),
            *_SLOW_SIMULATIONS,
            _SHARES,
            _STREAMS,
        ),
    ),
    **_SIMULATED_DATA,
    **_ONLY_IN_POOL,
    "fair-shares": Group(1, (_SHARES,), (), LONG),
    "streams": Group(
        2,
        (_STREAMS, "soak/test_streams.py"),
        ("-n2", *_BY_FILE),
        LONG,
    ),
    "fuzzing": _soak(5, "fuzzing"),
    "long-lists": _soak(2, "long_lists"),
    "invalid-manifests": Group(
        3, ("integration/badinput",), ("--timeout=1200", "-n2", *_BY_FILE), {**LONG, "HANSE_CORPUS_SIZE": "80"}
    ),
    # The long forms of the integration tests.
    "apiserver": _only_long(_integration(5, "apiserver", "clients", "etcd")),
    "node-comparison": _only_long(_integration(15, "compare", workers=2)),  # each suite keeps a core busy
    "node-services": _only_long(_integration(5, "conformance", "ingress", "kubelet", "network")),
    "federation": replace(_only_long(_integration(5, "acme", "federation")), excluded=_LONG_INTEGRATION),
    "services": replace(
        _only_long(_integration(3, "test_*.py")),
        excluded=(*(f"integration/{name}" for name in _PROVIDER_TESTS), *_LONG_INTEGRATION),
    ),
    "buckets": Group(3, _LONG_INTEGRATION, ("--timeout=600", "-n2", *_BY_FILE), LONG),
    "building": _only_long(_integration(10, "release")),
    "providers": _only_long(_integration(15, *_PROVIDER_TESTS)),
    # The machine tests, including those marked long_run.
    **_ON_HOSTS,
    **_divided("clouds", _CLOUDS, documented=8, lifecycle=15, outage=15),
    "host-faults": _machines(15, "6_killed_storage", "6_*_faults", "6_out_of_service"),
    "packages": _machines(4, "8_packages"),
    "node-disks": _machines(3, "8_node_disks"),
    **_divided("problems", _machines(20, "8_problems"), hosts=20, remedies=20),
    "quiet-cluster": _machines(35, "8_quiet_cluster"),
    "offsite": _machines(12, "8_offsite"),
    "host-repair": _machines(4, "8_repair"),
    "host-pasts": _machines(5, "8_host_pasts"),
    "renumbering": _machines(15, "8_renumbering"),
    "upstream-builds": _machines(3, "8_upstream_builds"),
    "wireguard": _machines(5, "8_wireguard"),
    "public-addresses": _machines(20, "8_public_*"),
    "single-master": _machines(5, "7_single_master"),
    "masters": _machines(20, "6_masters", "6_zones"),
    "etcd-versions": _machines(15, "8_etcd_versions"),
    "rollouts": _machines(10, "8_rollout", "8_tokens", "8_other_cni"),
    "guides": _machines(15, "8_guides"),
    "release-transfer": _machines(8, "8_release_transfer"),
    "cloud-pools": _machines(5, "8_cloud_pools"),
    "proxy": _machines(3, "8_proxy"),
    "upgrade-in-use": _machines(15, "8_upgrade_in_use"),
    "released-defaults": _machines(12, "8_released_defaults"),
    "autoscaling": _machines(10, "8_autoscaler"),
    "rebuild-with-data": _machines(5, "8_rebuild_with_data"),
    "instant-backups": _machines(2, "8_instant_copies"),
    "single-files": _machines(4, "8_files"),
    "federation-take-over": _machines(8, "8_federation_take_over"),
    "federation-rebuild": _machines(10, "8_federation_rebuild"),
    "federation-released": _machines(20, "8_federation_released"),
    "shop": _machines(3, "8_shop"),
    "operator-histories-on-hosts": _machines(10, "8_operator_histories"),
    # Tests that exist only in the pool.
    "certificates": _soak(15, "unattended_renewal"),
    "controller-interruptions": _soak(8, "controller_interruptions"),
    "api-histories": _soak(5, "long_history"),
    "placement-histories": _soak(2, "placement", "placement_histories"),
    "federation-histories": replace(_soak(5, "platform_histories"), options=("-n2",)),
    "data-histories": replace(_soak(18, "data_histories"), options=("-n2",)),
    "data-safeguards": replace(_soak(10, "data_safeguards", "kept_histories"), options=("-n2",)),
    "small-worlds": replace(_soak(7, "small_worlds"), options=("-n2",)),
    "data-operations": _soak(8, "data_operations", "replicas_and_objectives", "gitops_and_operators"),
    "data-mishaps": _soak(10, "data_mishaps", on_hosts=True),
    "versioned-buckets": _soak(2, "versioned_buckets"),
    "relayed-buckets": _soak(3, "relayed_bucket"),
    "backup-requests": _soak(3, "backup_requests"),
    "bucket-keys": _soak(5, "bucket_keys", "bucket_servers"),
    "key-replacement": _soak(8, "key_replacement", on_hosts=True),
    "adopting-operators": _soak(6, "adopting_operators"),
    "agent-image": _soak(5, "agent_image"),
    "maintenance-window": _machines(25, "8_window"),
    "maintenance-window-small": _machines(24, "8_window_small"),
    "repair-in-namespaces": _soak(2, "repair_in_namespaces"),
    "wireguard-in-namespaces": _soak(3, "wireguard_in_namespaces"),
    "member-upkeep": _soak(25, "member_upkeep", on_hosts=True),
    "maintenance-turns": _soak(8, "maintenance_turns"),
    "maintained-sites": _soak(18, "maintained_sites", on_hosts=True),
    "emptied-bucket": _soak(3, "emptied_bucket", on_hosts=True),
    "fencing": _soak(15, "fencing", on_hosts=True),
    "lease-guard": _soak(10, "lease_guard", on_hosts=True),
    "short-timers": _soak(15, "short_timers", on_hosts=True),
    "deletions": _soak(5, "deletions", on_hosts=True),
    "several-workers": _soak(10, "several_workers", on_hosts=True),
    "quorum": _soak(20, "quorum", on_hosts=True),
    "namespace-groups": _soak(16, "groups", on_hosts=True),
    "operator-fencing": _soak(5, "operator_fencing", on_hosts=True),
    "upgrade-with-data": _soak(20, "upgrade_with_data", on_hosts=True),
    "upgrade-of-protection": _soak(10, "upgrade_of_protection", on_hosts=True),
    "upgrade-to-replicas": _soak(15, "upgrade_to_replicas", on_hosts=True),
    "moving-volumes": _soak(5, "moving_volumes", on_hosts=True),
    "volume-space": _soak(10, "btrfs_space", "copy_streams"),
    "going-back": _soak(8, "going_back", on_hosts=True),
    "full-claims": _soak(5, "full_claims", on_hosts=True),
    "drills-and-replicas": _soak(10, "drills_and_replicas", on_hosts=True),
    "drill-names": _soak(6, "drill_names", on_hosts=True),
    "sites-lose-link": _soak(8, "sites_lose_link", on_hosts=True),
    "sites-lose-power": _soak(10, "sites_lose_power", on_hosts=True),
    "move-to-hosts": _soak(12, "move_to_hosts", on_hosts=True),
    "guide": _soak(18, "guide", on_hosts=True),
    "guide-services": _soak(1, "guide_services"),
    "fleet-upgrade-histories": _soak(2, "upgrade_histories"),
    "site-loss": _soak(15, "site_loss", on_hosts=True),
    "stolen-member": _soak(5, "stolen_member", on_hosts=True),
    "site-loss-without-workers": _soak(8, "site_loss_without_workers", on_hosts=True),
    "federation-chaos": _soak(2, "federation_chaos"),
    "federation-dns": _soak(1, "federation_dns", "federation_dns_attacks"),
    "upstream-member": _soak(3, "upstream_member"),
    "upstream-data": _soak(10, "upstream_data", on_hosts=True),
    "load": _soak(10, "ingress_under_load", "log_shipper"),
    "scale": _soak(3, "scale"),
    "memory": _soak(20, "memory_under_churn"),
    "operator-histories": Group(7, (*_SLOW_UNIT, "soak/test_operator_histories.py"), ("-n2",), LONG),
    "kill-points": _soak(20, "kill_points"),
    "software": Group(20, ("soak/software",)),
    "instant-copies": _soak(5, "instant_copies", "instant_databases", "copy_passes", "replica_roles"),
    "replicated-volumes": _soak(18, "replicated_volumes", on_hosts=True),
    "replicated-losses": _soak(12, "replica_losses", on_hosts=True),
    "replicated-application": _soak(10, "replicated_application", on_hosts=True),
    **_divided("replacements", _soak(12, "host_replacements", on_hosts=True), alive=25, dead=25),
    "interruptions": _soak(10, "interrupted_operations"),
    "replicated-window": _soak(25, "replicated_window", on_hosts=True),
    "replicated-member": _soak(12, "replicated_member", on_hosts=True),
    "outage-histories": _soak(12, "outage_histories"),
    "deletion-histories": _soak(12, "deletion_histories", "kept_volumes"),
    "protection-histories": _soak(6, "protection_histories"),
    "undone-deletions": _soak(8, "undone_deletions", on_hosts=True),
    "point-histories": _soak(6, "point_histories"),
    "node-points": _soak(12, "node_points"),
    "points-on-hosts": _soak(12, "points_on_hosts", on_hosts=True),
    "undo-requests": _soak(3, "undo_requests"),
    "tenant-undo-on-hosts": _soak(6, "tenant_undo_on_hosts", on_hosts=True),
    "replicated-histories": _soak(10, "replica_faults"),
    "replicated-commands": _soak(4, "replicated_operator_histories", "replicated_failovers"),
    "postgresql": _soak(8, "postgresql"),
    "postgresql-move": _soak(5, "postgresql_move", on_hosts=True),
    "libvirt": _soak(30, "libvirt_cluster"),
    "unusual-hosts": _soak(15, "host_policies", "slow_hosts"),
    "other-tools": _soak(3, "red_hat_tools"),
    "installation": replace(_soak(15, "fresh_debian"), has_own_root=True),
    "release": _soak(5, "release"),
    # Hosts with their own kernel. The first of these groups that runs also builds that kernel.
    "guest-cluster": _guests(25, "cluster", "guest"),
    "guest-lease-guard": replace(_soak(20, "lease_guard", on_hosts=True), environment={"HANSE_TEST_GUESTS": "1"}),
    "power-cuts-of-replicas": replace(
        _soak(30, "replicated_volumes", on_hosts=True),
        options=("-k", "dead_nodes"),
        environment={"HANSE_TEST_GUESTS": "1"},
    ),
    "power-cuts-of-undoing": _guests(15, "power_cuts_of_undoing"),
    "guest-wireguard": _guests(8, "wireguard"),
    "nfs": _guests(8, "nfs"),
    **_divided("power-cuts-of-hosts", _guests(25, "power_cuts_of_hosts"), upgrade=30, renewal=20),
    **_divided("power-cuts-of-data", _guests(20, "power_cuts_of_data"), backup=20, conversion=25),
}

TOO_SLOW = ("libvirt",)
"""Groups that emulate their machines. They run only by name, and a release does not depend on them."""

_SIMULATED = tuple(name for name, group in POOL.items() if group.is_simulated)
_BEFORE_RELEASE = (
    *("site-loss", "data-mishaps", "fencing", "instant-copies", "upgrade-with-data", "upgrade-of-protection"),
    *(
        "released-upgrade",
        "released-defaults",
        "upgrade-in-use",
        "installation",
        "release",
        "power-cuts-of-data",
        "small-worlds",
    ),
    *("upgrade-to-replicas", "guide"),
    *("replicated-volumes", "replicated-losses", "replicated-application", "replicated-histories"),
)
"""What a release needs besides all quick groups and all simulated groups."""

SETS = {
    "quick": tuple(QUICK),
    "power-cuts": tuple(name for name in POOL if name.startswith("power-cuts-")),
    "all": tuple(name for name in POOL if name not in (*SHORT_FORMS.values(), *TOO_SLOW)),
    "quick-on-hosts": tuple(name for name, group in QUICK.items() if group.on_hosts),
    "before-release": tuple(dict.fromkeys((*QUICK, *_SIMULATED, *_BEFORE_RELEASE))),
    **PACKAGE_SETS,
}
"""The sets of groups that `make soak PART=...` accepts."""
