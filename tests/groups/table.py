"""
The groups of `make test` and the pool of `make soak`. tests/unit/gate/test_groups.py checks their files and costs.

A group named `quick-NAME` leaves out the tests marked `long_run`, uses fixed seeds, and is part of CI's rotation.
"""

from dataclasses import replace

from tests.groups.group import Group

LONG = {"HANSE_LONG": "1"}
QUICK_PREFIX = "quick-"
_BY_FILE = ("--dist=loadfile", "--no-loadscope-reorder")

_API = ("cluster/api/", "cluster/apiserver/", "cluster/machinery/", "cluster/store/", "cluster/client/")
_CONTROLLERS = ("cluster/controller_manager/", "cluster/scheduler/")
_NETWORK = ("cluster/kube_proxy/", "cluster/dns/", "cluster/net/", "cluster/ingress/")
_NODE = ("cluster/kubelet/", "cluster/process/", *_NETWORK)
_PROVISIONER = ("provisioner/", "inventory/", "playbooks/", "cluster/cli_support/")
_RELEASE = ("provisioner/bundle/", "pyproject.toml", "hatch_build.py")
_PROVIDERS = ("provisioner/machines/", "provisioner/cloud_disks/", "cluster/controller_manager/cloud/")
_POOLS = (*_PROVIDERS, "provisioner/pools/", "provisioner/actions/pools/")
_AUTOSCALER = (*_POOLS, "cluster/node_autoscaler/", "provisioner/actions/autoscaler/", "provisioner/actions/scaling/")
_ETCD = ("provisioner/actions/etcd/", "provisioner/snapshots/", "cluster/snapshots/")
_UPGRADES = (*_RELEASE, "provisioner/actions/upgrade/", "playbooks/roles/", "cluster/stored_formats.py")
_PLACEMENT = ("federation/placement/", "federation/controllers/")
_DNS = ("federation/dns/", "federation/dns_server/", "federation/controllers/dns/")
_VERSIONS = ("cluster/bucket_versions/", "provisioner/actions/rewind.py", "provisioner/snapshots/versions.py")
_BACKUPS = ("cluster/backups/", "cluster/controller_manager/backups/", "provisioner/cli/backup/")
_INSTANT = ("cluster/kubelet/volumes/", "cluster/kubelet/server/instant_copies.py", "cluster/backups/instant/")
_FENCING = ("cluster/fencing/", "cluster/kubelet/node/fencing.py")
_DATA = (*_BACKUPS, *_INSTANT, *_FENCING, "federation/failover/", "federation/migration/", *_PLACEMENT)
_MOVING = ("provisioner/operations/", "provisioner/actions/nodes/", "cluster/backups/copying/")
_FEDERATION_HOSTS = ("federation/host/", *_PROVISIONER)


def _soak(*names: str, covers: tuple[str, ...], on_hosts: bool = False) -> Group:
    return Group(tuple(f"soak/test_{name}.py" for name in names), covers, on_hosts=on_hosts)


def _machines(*names: str, covers: tuple[str, ...]) -> Group:
    """A name is a folder if it ends with a slash."""
    patterns = tuple(f"machines/{name}" if name.endswith("/") else f"machines/test_{name}.py" for name in names)
    return Group(patterns, covers, ("--timeout=1200",), LONG, on_hosts=True)


def _integration(*patterns: str, covers: tuple[str, ...]) -> Group:
    return Group(tuple(f"integration/{name}" for name in patterns), covers, ("--timeout=600", "-n4", *_BY_FILE), LONG)


def _divided(name: str, group: Group, *keywords: str) -> dict[str, Group]:
    """Return a group for the tests that match each keyword, and one for the other tests."""
    selections = {name: f"not ({' or '.join(keywords)})"} | {f"{name}-{keyword}": keyword for keyword in keywords}
    return {name: replace(group, options=(*group.options, "-k", selection)) for name, selection in selections.items()}


def _named(folder: str, names: str) -> tuple[str, ...]:
    return tuple(f"{folder}test_{name}.py" for name in names.split())


_SLOW_INTEGRATION = {
    "federation": _integration(
        *_named("federation/", "chaos charts dashboard federate_command members registration_guide runbooks tunnels"),
        "federation/test_lost_together.py",
        covers=("federation/",),
    ),
    "provisioner": _integration(
        *_named("", "aws_commands clouds hetzner libvirt killed_commands packages shared_state"), covers=_PROVISIONER
    ),
    "node": _integration(
        *_named("compare/", "containers dns node services storage"),
        *_named("kubelet/", "environment refusals termination"),
        *_named("network/", "pods services virtual_address"),
        "conformance/test_projections.py",
        covers=_NODE,
    ),
    "apiserver": _integration(
        *("apiserver/test_etcd_faults.py", "badinput/test_bodies.py", "etcd/test_client.py"),
        *_named("", "single_process page_tasks web_page"),
        covers=(*_API, "cluster/single_process/"),
    ),
}
"""The integration tests that are too slow for `make test`."""

_ON_HOSTS = {
    # The first four each create the five-node cluster.
    "applications": _machines("1_*", "2_*", "3_*", "9_destroy", covers=("cluster/", "provisioner/cli/backup/")),
    "maintenance": _machines(
        *("6_certificates", "6_damaged_files", "6_diagnosis", "6_*snapshots", "6_nodes", "8_os_update"),
        covers=(*_PROVISIONER, "cluster/snapshots/", "cluster/pki/"),
    ),
    "rolling-upgrade": _machines("8_upgrade", covers=_UPGRADES),
    "runbooks": _machines("7_rotations", "7_runbooks", covers=(*_PROVISIONER, "cluster/pki/")),
    "existing-hosts": _machines("existing/", "8_host_keys", covers=(*_PROVISIONER, "cluster/log_shipper/")),
    "configured-hosts": _machines("configured/", covers=_PROVISIONER),
    "released-upgrade": _machines("8_released_upgrade", covers=_UPGRADES),
    "pools": _machines("8_verify_provider", "8_pools", covers=_POOLS),
    "federated-features": _machines("6_federated_*", covers=("federation/", "cluster/acme/", "cluster/backups/")),
    "federated-members": _machines("6_federation", covers=("federation/",)),
    "federation-hosts": _machines("8_federation_hosts", covers=_FEDERATION_HOSTS),
}
"""The machine tests that have both a quick and a long form."""
_CLOUDS = _machines("8_clouds", covers=_PROVIDERS)
_PROVIDER_TESTS = _named("", "clouds hetzner libvirt")
_SIMULATIONS = ("unit/federation/simulated",)
_SIMULATED_DATA = {
    "simulated-moves": _named("unit/federation/simulated/", "moves_with_data migration"),
    "simulated-volume-moves": _named("unit/federation/simulated/", "volume_moves moves_of_several_workloads"),
    "simulated-data": _named("unit/federation/simulated/", "released_moves fencing warm_standby standby_claims"),
    "simulated-points": _named("unit/federation/simulated/", "recovery_points"),
    "simulated-deletions": _named("unit/federation/simulated/", "undone_deletions"),
    "simulated-protection": _named("unit/federation/simulated/", "protect"),
    "simulated-upgrades": _named("unit/federation/simulated/", "released_operations"),
    "simulated-applications": _named("unit/federation/simulated/", "real_applications"),
    "simulated-outages": ("unit/fencing/test_outages.py",),
}
"""Unit tests with many long variants."""
_ONLY_IN_POOL = _named(
    "unit/federation/simulated/",
    "released_operations moves_of_several_workloads volume_moves standby_claims real_applications recovery_points "
    "undone_deletions protect",
)
"""Simulations whose quick tests, if they have any, do not fit into the budget of `make test`."""
_SLOW_UNIT = ("unit/provisioner/test_operator_histories.py",)
"""The group `properties` runs them."""
_LONG_INTEGRATION = ("integration/test_strict_buckets.py", "integration/federation/test_stolen_host.py")
_SHARES, _STREAMS = _named("unit/federation/simulated/", "fair_shares streams")

FIXED = {
    "unit": Group(("unit", "docs"), options=("--timeout=60", "-n2", *_BY_FILE), excluded=(*_SIMULATIONS, *_SLOW_UNIT)),
    "simulations": Group(_SIMULATIONS, options=("--timeout=60", "-n2", *_BY_FILE), excluded=_ONLY_IN_POOL),
    "integration": Group(
        ("integration",),
        options=("--timeout=180", "-n4", *_BY_FILE),  # they mostly wait
        excluded=(*(name for group in _SLOW_INTEGRATION.values() for name in group.patterns), *_LONG_INTEGRATION),
    ),
    "story": replace(_machines("0_story", covers=()), environment={}),
}
"""What `make test` runs after the static checks."""

QUICK = {
    f"{QUICK_PREFIX}{name}": replace(group, environment={})
    for name, group in (_SLOW_INTEGRATION | _ON_HOSTS | {"clouds": _CLOUDS}).items()
}

POOL = {
    **QUICK,
    "properties": Group(
        ("unit",),
        (*_API, *_CONTROLLERS, *_PLACEMENT),
        ("-n2", *_BY_FILE),
        {**LONG, "HANSE_HYPOTHESIS": "searching"},
        excluded=(*(file for files in _SIMULATED_DATA.values() for file in files), _SHARES, _STREAMS),
    ),
    **{name: Group(files, _DATA, ("--timeout=600", "-n2"), LONG) for name, files in _SIMULATED_DATA.items()},
    "fair-shares": Group((_SHARES,), ("cluster/shares/", "federation/multicluster/", *_BACKUPS, *_DNS), (), LONG),
    "streams": Group(
        (_STREAMS, "soak/test_streams.py"),
        (
            "cluster/net/",
            "cluster/kubelet/server/",
            "cluster/apiserver/",
            "federation/tunnel/",
            "federation/apiserver/",
        ),
        ("-n2", *_BY_FILE),
        LONG,
    ),
    "fuzzing": _soak("fuzzing", covers=_API),
    "long-lists": _soak("long_lists", covers=_API),
    "invalid-manifests": Group(
        ("integration/badinput",), _API, ("--timeout=1200", "-n2", *_BY_FILE), {**LONG, "HANSE_CORPUS_SIZE": "200"}
    ),
    # The integration tests, including those marked long_run.
    "apiserver": _integration("apiserver", "clients", "etcd", covers=_API),
    "node-comparison": _integration("compare", covers=(*_NODE, *_CONTROLLERS, *_API)),
    "node-services": _integration("conformance", "ingress", "kubelet", "network", covers=_NODE),
    "federation": _integration("acme", "federation", covers=("federation/", "cluster/acme/")),
    "services": replace(
        _integration("test_*.py", covers=("cluster/", *_PROVISIONER)),
        excluded=tuple(
            f"integration/{name}" for name in (*_PROVIDER_TESTS, "test_aws_commands.py", "test_strict_buckets.py")
        ),
    ),
    "buckets": _integration("test_strict_buckets.py", covers=(*_FENCING, "cluster/net/", "cluster/snapshots/")),
    "building": _integration("release", covers=_RELEASE),
    **_divided("providers", _integration(*_PROVIDER_TESTS, covers=_PROVIDERS), "duplicating"),
    **_divided("aws", _integration("test_aws_commands.py", covers=_PROVIDERS), "rejected", "lost", "outage"),
    # The machine tests, including those marked long_run.
    **_ON_HOSTS,
    **_divided("clouds", _CLOUDS, "documented", "lifecycle", "outage"),
    "host-faults": _machines("6_killed_storage", "6_*_faults", "6_out_of_service", covers=(*_NODE, *_CONTROLLERS)),
    "node-disks": _machines("8_node_disks", covers=("cluster/kubelet/", "provisioner/actions/lost_data/", *_BACKUPS)),
    "offsite": _machines("8_offsite", covers=_ETCD),
    "wireguard": _machines("8_wireguard", covers=(*_NETWORK, "playbooks/roles/node/")),
    "single-master": _machines("7_single_master", covers=_PROVISIONER),
    "masters": _machines("6_masters", "6_zones", "8_etcd_versions", covers=("provisioner/actions/nodes/", *_ETCD)),
    "rollouts": _machines("8_rollout", "8_tokens", "8_other_cni", covers=("inventory/", "provisioner/phases/")),
    "guides": _machines("8_guides", "8_release_transfer", covers=("docs/create/", "provisioner/sharing/", *_RELEASE)),
    "cloud-pools": _machines("8_cloud_pools", covers=_POOLS),
    "proxy": _machines("8_proxy", covers=("inventory/settings/", "cluster/net/", "playbooks/")),
    "upgrade-in-use": _machines("8_upgrade_in_use", covers=(*_UPGRADES, *_AUTOSCALER)),
    "autoscaling": _machines("8_autoscaler", covers=_AUTOSCALER),
    "rebuild-with-data": _machines("8_rebuild_with_data", covers=("provisioner/actions/lost_data/", *_ETCD, *_BACKUPS)),
    "instant-backups": _machines("8_instant_copies", covers=(*_INSTANT, *_BACKUPS)),
    "federation-take-over": _machines("8_federation_take_over", covers=_FEDERATION_HOSTS),
    "federation-rebuild": _machines("8_federation_rebuild", covers=_FEDERATION_HOSTS),
    "federation-released": _machines("8_federation_released", covers=_FEDERATION_HOSTS),
    "shop": _machines("8_shop", covers=("federation/",)),
    "operator-histories-on-hosts": _machines("8_operator_histories", covers=_PROVISIONER),
    # Tests that exist only in the pool.
    "certificates": _soak("unattended_renewal", covers=("cluster/pki/", "playbooks/roles/")),
    "controller-interruptions": _soak("controller_interruptions", covers=_CONTROLLERS),
    **_divided("api-histories", _soak("long_history", covers=_API), "workers"),
    "placement-histories": _soak("placement", "placement_histories", covers=_PLACEMENT),
    "federation-histories": replace(_soak("platform_histories", covers=("federation/",)), options=("-n2",)),
    "data-histories": replace(_soak("data_histories", covers=_DATA), options=("-n2",)),
    "data-disasters": replace(_soak("data_disasters", covers=_DATA), options=("-n2",)),
    "protected-histories": replace(
        _soak("protected_histories", covers=(*_DATA, "federation/host/protection/")), options=("-n2",)
    ),
    "data-operations": _soak("data_operations", "replicas_and_objectives", "gitops_and_operators", covers=_DATA),
    "data-mishaps": _soak("data_mishaps", covers=_DATA, on_hosts=True),
    "versioned-buckets": _soak("versioned_buckets", covers=(*_VERSIONS, *_FENCING, "provisioner/cli/backup/")),
    "emptied-bucket": _soak("emptied_bucket", covers=(*_DATA, *_VERSIONS), on_hosts=True),
    "fencing": _soak("fencing", covers=_DATA, on_hosts=True),
    "short-timers": _soak("short_timers", covers=_DATA, on_hosts=True),
    "deletions": _soak("deletions", covers=(*_DATA, "federation/membership/retention/"), on_hosts=True),
    "several-workers": _soak("several_workers", covers=_DATA, on_hosts=True),
    "operator-fencing": _soak("operator_fencing", covers=_DATA, on_hosts=True),
    "upgrade-with-data": _soak("upgrade_with_data", covers=(*_DATA, *_UPGRADES), on_hosts=True),
    "moving-volumes": _soak("moving_volumes", covers=(*_MOVING, *_INSTANT), on_hosts=True),
    "volume-space": _soak("btrfs_space", "copy_streams", covers=_INSTANT),
    "going-back": _soak("going_back", covers=(*_DATA, *_INSTANT), on_hosts=True),
    "full-claims": _soak("full_claims", covers=_INSTANT, on_hosts=True),
    "drills-and-replicas": _soak("drills_and_replicas", covers=_DATA, on_hosts=True),
    "sites-lose-link": _soak("sites_lose_link", covers=("federation/",), on_hosts=True),
    "sites-lose-power": _soak("sites_lose_power", covers=("federation/",), on_hosts=True),
    "tutorial-services": _soak("tutorial_services", covers=("tests/tutorial_services.py",)),
    "fleet-upgrade-histories": _soak("upgrade_histories", covers=("federation/host/lifecycle/",)),
    "site-loss": _soak("site_loss", covers=_DATA, on_hosts=True),
    "stolen-member": _soak(
        "stolen_member", covers=("federation/migration/exposure.py", "playbooks/runbooks/"), on_hosts=True
    ),
    "site-loss-without-workers": _soak("site_loss_without_workers", covers=_DATA, on_hosts=True),
    "federation-chaos": _soak("federation_chaos", covers=_PLACEMENT),
    "federation-dns": _soak("federation_dns", "federation_dns_attacks", covers=_DNS),
    "upstream-member": _soak("upstream_member", covers=("federation/",)),
    "upstream-data": _soak("upstream_data", covers=("federation/membership/", *_DATA), on_hosts=True),
    "load": _soak("ingress_under_load", "log_shipper", covers=("cluster/ingress/", "cluster/log_shipper/")),
    "scale": _soak("scale", covers=(*_API, *_CONTROLLERS)),
    "memory": _soak("memory_under_churn", covers=(*_API, *_CONTROLLERS)),
    "operator-histories": _soak("operator_histories", covers=_PROVISIONER),
    "kill-points": _soak("kill_points", covers=_PROVISIONER),
    "software": Group(("soak/software",), (*_API, *_NODE)),
    "instant-copies": _soak("instant_copies", "instant_databases", covers=_INSTANT),
    "postgresql": _soak("postgresql", covers=(*_NODE, *_CONTROLLERS)),
    "postgresql-move": _soak("postgresql_move", covers=_DATA, on_hosts=True),
    "libvirt": _soak("libvirt_cluster", covers=("provisioner/machines/libvirt/", "provisioner/machines/hypervisor/")),
    "unusual-hosts": _soak("host_policies", "slow_hosts", covers=_PROVISIONER),
    "other-tools": _soak("project_quotas", "red_hat_tools", covers=("provisioner/preflight/", "cluster/kubelet/")),
    "virtual-machine": _soak("virtual_machine", covers=("provisioner/preflight/", "playbooks/", "cluster/kubelet/")),
    "installation": _soak("fresh_debian", covers=("Makefile", *_RELEASE)),
    "release": _soak("release", covers=_RELEASE),
}

SETS = {
    "quick": tuple(QUICK),
    "quick-on-hosts": tuple(name for name, group in QUICK.items() if group.on_hosts),
    "before-release": (
        *QUICK,
        *("data-histories", "site-loss", "data-mishaps", "fencing", "operator-histories", "federation-histories"),
        *("released-upgrade", "upgrade-in-use", "installation", "release"),
    ),
    "node": ("node-comparison", "node-services"),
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
