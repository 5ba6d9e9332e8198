"""Keeps `federate`'s copy of the kubeconfig of a federation on dedicated hosts current."""

import base64
import logging
import re
from pathlib import Path

from cluster.cli_support.home_layout import FEDERATION_HOSTS
from cluster.cli_support.operator_files import state_folder
from cluster.clock import utc_now
from cluster.pki.validity import read_validity
from cluster.process.atomic_file import write_atomically
from federation.errors import FederateError
from federation.host.home import Home
from federation.provisioning import provision

log = logging.getLogger(__name__)


def renewed_kubeconfig(home: Home) -> Path:
    """Return the administrator's kubeconfig, with the current hosts and credentials. A failure is only a warning."""
    original = state_folder() / FEDERATION_HOSTS / home.name / "kubeconfig"
    try:
        # During a move, the hosts exist before they have the federation.
        if original.exists() and home.kubeconfig.exists() and home.require().on_hosts:
            if _is_due(original):
                provision(["status", home.name], log.warning)  # like every command, it renews the original
            if (current := original.read_bytes()) != home.kubeconfig.read_bytes():
                write_atomically(home.kubeconfig, current)
    except (FederateError, OSError, ValueError) as error:
        log.warning("warning: cannot renew the kubeconfig: %s", error)
    return home.kubeconfig


def _is_due(kubeconfig: Path) -> bool:
    match = re.search(rb"client-certificate-data: (\S+)", kubeconfig.read_bytes())
    return match is not None and read_validity(base64.b64decode(match[1])).due_at <= utc_now()
