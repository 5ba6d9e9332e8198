"""CertificateIssuers and ManagedCertificates. A cluster and a federation each serve them in their own API group."""

from pathlib import Path

import yaml

from cluster.api.resources import Resource
from cluster.machinery.objects import Object, copy_object

CLUSTER_GROUP = "ingress.hanse.io"
READY = "Ready"
"""Condition: the issuer has an account, or the Secret has a valid certificate for the hosts."""
UP_TO_DATE = "UpToDate"
"""Condition of a ManagedCertificate: it needs no new certificate. Otherwise the message says what it waits for."""
ISSUED, ISSUING = "Issued", "Issuing"
"""The reasons of that condition that are not problems."""


def issuers_in(group: str) -> Resource:
    return Resource(group, "v1beta1", "certificateissuers", "CertificateIssuer", False)


def certificates_in(group: str) -> Resource:
    return Resource(group, "v1beta1", "managedcertificates", "ManagedCertificate", True)


def event_type(reason: str) -> str:
    return "Normal" if reason in (ISSUED, ISSUING) else "Warning"


def certificate_definitions(group: str) -> list[Object]:
    """Return the CustomResourceDefinitions of both kinds."""
    text = Path(__file__).with_name("definitions.yaml").read_text()
    issuer, certificate = yaml.load(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))  # noqa: S506
    if group == CLUSTER_GROUP:  # a cluster has no DNS zone
        del issuer["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["dns"]
    return [
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{spec['names']['plural']}.{group}"},
            "spec": {"group": group, **copy_object(spec)},
        }
        for spec in (issuer, certificate)
    ]
