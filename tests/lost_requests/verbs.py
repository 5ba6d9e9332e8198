"""The operations to measure: their arguments and preconditions."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.kill_points.releases import two_releases
from tests.kill_points.site import Site


@dataclass(frozen=True, slots=True)
class Verb:
    """One row of the table."""

    title: str
    arguments: Callable[[Site], Sequence[str]]
    before: Callable[[Site], None] = lambda site: None


def _hosts(site: Site, *, masters: bool) -> list[str]:
    return [host["name"] for host in site.status()["hosts"] if ("control_plane" in host["roles"]) == masters]


def _holder(site: Site) -> str:
    """Return the master that holds the API's virtual IP, which is the most disruptive one to operate on."""
    lease = site.kubectl("get", "lease", "-n", "kube-system", "api-virtual-address", "-o", "jsonpath={.spec}")
    return next(name for name in _hosts(site, masters=True) if f'"holderIdentity":"{name}"' in lease)


def _another_release(site: Site) -> list[str]:
    return ["upgrade", site.name, "--to", two_releases(site)[1]]


def _require_reboots(site: Site) -> None:
    """Mark all hosts as requiring a reboot, as a kernel update does."""
    for host in site.status()["hosts"]:
        site.on_host(host["address"], "touch /run/reboot-required")


VERBS = (
    Verb("nodes add", lambda site: ["nodes", "add", site.name]),
    Verb("nodes remove", lambda site: ["nodes", "remove", site.name, _hosts(site, masters=False)[-1]]),
    Verb("nodes replace, of the master with the address", lambda site: ["nodes", "replace", site.name, _holder(site)]),
    Verb("upgrade", _another_release),
    Verb("upgrade --back", lambda site: ["upgrade", site.name, "--back"]),
    Verb("certs rotate", lambda site: ["certs", "rotate", site.name]),
    Verb("certs rotate-ca", lambda site: ["certs", "rotate-ca", site.name]),
    Verb("os-update, every host boots", lambda site: ["os-update", site.name], before=_require_reboots),
    Verb(
        "etcd restore", lambda site: ["etcd", "restore", site.name],
        before=lambda site: site.must("etcd", "snapshot", site.name) and None,
    ),
)  # fmt: skip
