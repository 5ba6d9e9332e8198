"""
What the services of a release can do. A release lists its features in release.json.

The phases and the frozen templates manage older releases. They ask for a feature, never for a release's age or
version. So a feature is the mark of the code for releases that lack it: every release after 0.1.0 has the features up
to BACKUPS, and every release after 0.2.0 those up to HOST_TUNING.

A change to the templates needs no feature, because a release brings its own.
"""

from collections.abc import Collection
from enum import StrEnum

from cluster.earlier_releases import for_releases_until
from provisioner.bundle.versions import ReleaseVersions


class ReleaseFeature(StrEnum):
    """Every new release has all of these. The values are stored, so they must not change."""

    RUNTIME = "runtime"
    """It contains Python and the C library, instead of using the host's."""
    SYSTEMD_CGROUPS = "systemd-cgroups"
    """The kubelet sets the limits of Pods with the systemd cgroup driver."""
    HARDENING = "hardening"
    """The services accept the flags and the unit directives of the hardening profiles."""
    CLUSTER_DEFAULTS = "cluster-defaults"
    """The services have feature gates and verify pulled images, which the defaults of older clusters turn off."""
    LARGE_REQUESTS = "large-requests"
    """The API server stores objects that exceed etcd's default request size."""
    POD_METRICS = "pod-metrics"
    """The kubelet serves the cAdvisor series of each Pod's cgroup."""
    CERTIFICATE_RENEWAL = "certificate-renewal"
    """Hosts renew the certificates of every CA whose key they have, and expired ones too."""
    ETCD_UPKEEP = "etcd-upkeep"
    """etcd hosts can defragment their member and upload snapshots."""
    MONITORING = "monitoring"
    BGP = "bgp"
    LOCAL_IMPORT = "local-import"
    """Its images are imported with `ctr images import --local`, which takes half the CPU time."""
    CLOUD_SECRET = "cloud-secret"  # noqa: S105 - the name of a feature
    """The cloud controllers can read their credentials from a Secret, which Hetzner needs."""
    AUTOMATIC_HTTPS = "automatic-https"
    """The controller managers obtain certificates with ACME. That of a federation accepts `--dns-zone-server`."""
    EMULATED_VERSION = "emulated-version"
    """The services accept `--emulated-version`, and can serve the Kubernetes version before the release's newest."""
    DNS_PROVIDERS = "dns-providers"
    """The federation has the DNS providers cloudflare, hetzner and webhook."""
    BACKUPS = "backups"
    """It has restic's image, and the controllers of BackupSchedules and VolumeRestores."""
    ETCD_GUARD = "etcd-guard"
    """Hosts that a restore has excluded stop serving and rejoin. The name server accepts `--address-record`."""
    STORED_SOCKETS = "stored-sockets"
    """Cluster DNS takes its sockets back from systemd. An older one could not listen while systemd holds them."""
    SHARED_MACHINES = "shared-machines"
    """The services of a federation's host accept the ports that `shares_machine` needs."""
    HOST_TUNING = "host-tuning"
    """
    Hosts get kubeadm's OOM scores, limits and kernel parameters, and upgrades only reload HAProxy.

    An older release could run with them, but its cluster must not restart or change before it is upgraded.
    """
    MAINTENANCE_WINDOW = "maintenance-window"


def features_missing_from(declared: Collection[str] | None, versions: ReleaseVersions) -> frozenset[ReleaseFeature]:
    """Return the features that a release lacks. `declared` is None if its release.json has no list."""
    return frozenset(ReleaseFeature).difference(_implied_by(versions) if declared is None else declared)


@for_releases_until("0.1.0")
def _implied_by(versions: ReleaseVersions) -> list[ReleaseFeature]:
    """These features arrived together with a component. A new feature does not belong here."""
    components = {
        ReleaseFeature.RUNTIME: versions.python,
        ReleaseFeature.SYSTEMD_CGROUPS: versions.python,
        ReleaseFeature.HARDENING: versions.python,
        ReleaseFeature.MONITORING: versions.prometheus,
        ReleaseFeature.BGP: versions.bird,
    }
    return [feature for feature, version in components.items() if version]
