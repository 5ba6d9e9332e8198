"""The problem of a ManagedCertificate, for clusters and federations. Pure."""

from cluster.acme.conditions import condition_in
from cluster.api.acme.kinds import READY, UP_TO_DATE
from cluster.api.resources import Resource
from cluster.machinery.objects import Object, key_of
from cluster.problems import Problem, Ref
from cluster.shell_quoting import shell_command


def certificate_problem(certificate: Object, resource: Resource) -> Problem | None:
    """Return why the certificate is not up to date. Each new attempt has the cause Issuing for a while."""
    key, condition = key_of(certificate), condition_in(certificate, UP_TO_DATE)
    if condition.get("status") != "False":
        return None
    is_valid = condition_in(certificate, READY).get("status") == "True"
    return Problem(
        "ManagedCertificateNotRenewed" if is_valid else "ManagedCertificateNotReady",
        f"Certificate {key} is not {'renewed' if is_valid else 'issued'}: {condition.get('message')}.",
        shell_command("kubectl", "-n", key.namespace, "describe", resource.qualified, key.name),
        about=Ref(resource.kind, *key),
        cause=condition.get("reason") or "",
        remedy="Correct what the message names. Hanse tries again by itself.",
        grace=120,
        delay=900,
    )
