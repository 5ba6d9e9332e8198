"""Finds the certificates of hosts, CAs and Ingresses that expire soon, or that were not issued. Pure."""

import datetime as dt
from collections.abc import Iterator

from cryptography import x509

from cluster.acme.problems import certificate_problem
from cluster.acme.tls_secrets import entry_of
from cluster.api import resources
from cluster.api.acme.kinds import CLUSTER_GROUP, certificates_in
from cluster.controller_manager.problems.hosts import silence
from cluster.controller_manager.problems.hosts.commands import provision
from cluster.controller_manager.problems.hosts.machines import host, outage_of
from cluster.controller_manager.problems.hosts.reports import read_reports
from cluster.controller_manager.problems.observed import Check, Observed, Selection
from cluster.machinery.objects import Key, key_of
from cluster.machinery.timestamps import from_unix
from cluster.problems import Problem, Ref, Severity
from cluster.shell_quoting import shell_command
from cluster.wording import printable

MANAGED = certificates_in(CLUSTER_GROUP)
INGRESSES = resources.named("ingresses.networking.k8s.io")
TLS_SECRETS = Selection(resources.SECRETS, field_selector="type=kubernetes.io/tls")
REASON = "CertificateExpiration"
URGENT, SOON = dt.timedelta(days=7), dt.timedelta(days=14)
_AUTHORITIES = ("ca", "etcd/ca", "front-proxy-ca")
_AUTHORITY = Ref("Component", name="certificate-authorities")


def _of_hosts(observed: Observed) -> Iterator[Problem]:
    """A kubelet renews its certificates within a minute of its start, so a host that was off gets time for that."""
    authorities: dict[str, int] = {}
    for name, report in observed.shared(read_reports).hosts.items():
        outage = outage_of(observed, name)
        if not outage:
            authorities |= {each: end for each, end in report.expiring.items() if each in _AUTHORITIES}
        if own := {each: end for each, end in report.expiring.items() if each not in _AUTHORITIES}:
            yield Problem(
                REASON,
                f"Certificates of {name} were not renewed: {_expiries(own)}.",
                provision(observed, "certs rotate", "--due"),
                severity=_severity(observed, own),
                about=host(name),
                cause="NotRenewed",
                caused_by=outage or _AUTHORITY,
                remedy="The command renews them.",
                delay=600,
            )
    if authorities:
        yield Problem(
            REASON,
            f"The cluster stops working when a CA expires: {_expiries(authorities)}.",
            provision(observed, "certs rotate-ca"),
            severity=_severity(observed, authorities),
            about=_AUTHORITY,
            cause="AuthorityExpires",
            remedy="The command replaces the CAs, and all certificates that they have signed.",
            delay=600,
            can_explain=True,
        )


def _expiries(ends: dict[str, int]) -> str:
    dates = (f"{name} is valid until {from_unix(end):%Y-%m-%d}" for name, end in sorted(ends.items()))
    return printable(", ".join(dates))


def _severity(observed: Observed, ends: dict[str, int]) -> Severity:
    return Severity.CRITICAL if from_unix(min(ends.values())) - observed.now < URGENT else Severity.WARNING


def _of_applications(observed: Observed) -> Iterator[Problem]:
    yield from filter(None, (certificate_problem(each, MANAGED) for each in observed.all(MANAGED)))
    users: dict[Key, str] = {}
    for ingress in observed.all(INGRESSES):
        namespace, name = key_of(ingress)
        for entry in (ingress.get("spec") or {}).get("tls") or ():
            secret = Key(namespace, entry.get("secretName") or "")
            users[secret] = min(name, users.get(secret, name))
    for secret, user in users.items():
        if not observed.get(MANAGED, secret.name, secret.namespace):
            yield from _of_secret(observed, secret, user)


def _of_secret(observed: Observed, key: Key, ingress: str) -> Iterator[Problem]:
    """cert-manager renews when a third of the lifetime is left, so this waits until a sixth is."""
    try:
        secret = observed.get(TLS_SECRETS, key.name, key.namespace) or {}
        leaf = x509.load_pem_x509_certificate(entry_of(secret, "tls.crt"))
    except (ValueError, x509.InvalidVersion):  # it has no expiry, and the Ingress controller reports it
        return
    end = leaf.not_valid_after_utc
    if end - observed.now < min(SOON, (end - leaf.not_valid_before_utc) / 6):
        has_expired = end <= observed.now
        yield Problem(
            REASON,
            f"The certificate of Ingress {key.namespace}/{ingress} {'has expired' if has_expired else 'expires'} on "
            f"{end:%Y-%m-%d at %H:%M} UTC.",
            shell_command("kubectl", "-n", key.namespace, "describe", "ingress", ingress),
            severity=Severity.CRITICAL if has_expired else Severity.WARNING,
            about=Ref("Secret", *key),
            cause="Expired" if has_expired else "ExpiresSoon",
            remedy=f"Put a new certificate into Secret {key.name}, or check the program that renews it.",
            delay=60,
        )


OF_HOSTS = Check("the hosts' certificates", silence.KINDS, _of_hosts)
OF_APPLICATIONS = Check("the applications' certificates", (MANAGED, INGRESSES, TLS_SECRETS), _of_applications)
