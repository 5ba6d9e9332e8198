"""Chooses the implementation of `Deployment` for a federation."""

from collections.abc import Sequence

from federation.host.home import Home
from federation.host.lifecycle.deployment import Deployment
from federation.host.lifecycle.hosted import HostedDeployment
from federation.host.lifecycle.local import LocalDeployment
from federation.provisioning import ProgressCallback


def deployment_of(
    home: Home, report: ProgressCallback = lambda _: None, host_options: Sequence[str] = ()
) -> Deployment:
    """A federation that does not exist counts as local, because only such a one is created by a restore."""
    config = home.read()
    kind = HostedDeployment if config is not None and config.on_hosts else LocalDeployment
    return kind(home, report, host_options)
