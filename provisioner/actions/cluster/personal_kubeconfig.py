"""`provision kubeconfig --user`: a kubeconfig with a client certificate for one person or program."""

import base64
import datetime as dt
from collections.abc import Sequence

from cryptography import x509

from cluster.durations import parse_duration
from cluster.pki.authority import PkiError, load_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from provisioner import kubeconfig
from provisioner.errors import InventoryError
from provisioner.state import ClusterHome

MAX_LIFETIME = dt.timedelta(days=365)


def parse_lifetime(text: str) -> dt.timedelta:
    """Parse a duration such as `8h`, `1h30m` or `30d`. Raises ValueError."""
    if not dt.timedelta(seconds=1) <= (lifetime := parse_duration(text)) <= MAX_LIFETIME:
        raise ValueError(f"{text} is not between 1s and {MAX_LIFETIME.days}d")
    return lifetime


def personal_kubeconfig(
    home: ClusterHome, user: str, groups: Sequence[str], lifetime: dt.timedelta, now: dt.datetime
) -> tuple[kubeconfig.Config, dt.datetime]:
    """Return the kubeconfig and its expiry time. The private key is not stored. Raises InventoryError."""
    if user.startswith("system:") or "system:nodes" in groups:
        raise InventoryError(
            f"cannot issue credentials for {user}",
            why='users that start with "system:" and the group system:nodes belong to the cluster\'s components',
            next_step="Choose another name.",
        )
    content = CertificateContent(user, tuple(dict.fromkeys(groups)), usages=(Usage.CLIENT,))
    try:
        authority = load_authority((home.pki / "ca.crt").read_bytes(), (home.pki / "ca.key").read_bytes())
        pair = issue_key_pair(authority, content, now=now, lifetime=lifetime)
    except PkiError as error:
        raise InventoryError(
            f"cannot issue credentials for {user}", why=str(error), next_step="Correct that, then run again."
        ) from error
    config = kubeconfig.read(home.kubeconfig)
    cluster = config["clusters"][0]["name"]
    name = f"{user}@{cluster}"
    credentials = {
        "client-certificate-data": base64.b64encode(pair.certificate_pem).decode(),
        "client-key-data": base64.b64encode(pair.key_pem).decode(),
    }
    config["users"] = [{"name": name, "user": credentials}]
    config["contexts"] = [{"name": name, "context": {"cluster": cluster, "user": name}}]
    config["current-context"] = name
    return config, x509.load_pem_x509_certificate(pair.certificate_pem).not_valid_after_utc
