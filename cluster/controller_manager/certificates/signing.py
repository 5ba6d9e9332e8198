"""
Approve and sign certificate requests from nodes.

`validation_errors` and `required_access` are pure. `renewals` decides what hosts of a provisioned cluster may renew,
and `cluster.pki.issue` signs.
Source: kube-controller-manager, pkg/controller/certificates/{approver,signer}.
"""

import base64
import dataclasses
import datetime

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.clock import utc_now
from cluster.controller_manager.certificates.renewals import host_of, renewal_error
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Key, Object, copy_object
from cluster.machinery.timestamps import format_time
from cluster.pki.authority import PkiError, load_authority
from cluster.pki.issue import Usage, issue_certificate
from cluster.pki.signing_request import (
    CLIENT_SIGNER,
    KUBELET_CLIENT,
    KUBELET_SERVING,
    SigningRequest,
    decode_request_field,
    read_signing_request,
)
from cluster.pki.vouching import vouched_addresses

REQUESTS = resources.named("certificatesigningrequests.certificates.k8s.io")
ACCESS_REVIEWS = resources.named("subjectaccessreviews.authorization.k8s.io")
NODES_GROUP = "system:nodes"
_CLIENT_USAGES = ({"client auth", "digital signature", "key encipherment"}, {"client auth", "digital signature"})
_SERVER_USAGES = ({"server auth", "digital signature", "key encipherment"}, {"server auth", "digital signature"})


def validation_errors(signer: str, usages: set[str], request: SigningRequest) -> list[str]:
    """Return the reasons why this signer must not sign the request; empty if it is valid."""
    errors = []
    content = request.content
    if signer in (KUBELET_CLIENT, KUBELET_SERVING):
        if list(content.organizations) != [NODES_GROUP]:
            errors.append(f"organization is {list(content.organizations)}, not system:nodes")
        if not content.common_name.startswith("system:node:"):
            errors.append(f"subject common name {content.common_name!r} does not begin with system:node:")
    names, addresses = list(content.dns_names), list(content.ip_addresses)
    if request.other_names:
        errors.append(f"alternative names {', '.join(request.other_names)} are not allowed")
    if signer in (KUBELET_CLIENT,) and (names or addresses):
        errors.append("subject alternative names are not allowed")
    if signer == KUBELET_SERVING and not (names or addresses):
        errors.append("at least one of dnsNames or ipAddresses is needed")
    allowed = _SERVER_USAGES if signer == KUBELET_SERVING else _CLIENT_USAGES
    if signer == CLIENT_SIGNER:
        if "client auth" not in usages or not usages <= _CLIENT_USAGES[0]:
            errors.append(f"usages {sorted(usages)} are not valid for a client certificate")
    elif usages not in allowed:
        errors.append(f"usages are {sorted(usages)}, not one of {[sorted(a) for a in allowed]}")
    return errors


def required_access(csr: Object, request: SigningRequest) -> str:
    """
    Return the subresource that the requester needs for automatic approval: `selfnodeclient` or `nodeclient`.

    Return "" if the request is not eligible for automatic approval.
    """
    spec = csr["spec"]
    if spec.get("signerName") != KUBELET_CLIENT or validation_errors(
        KUBELET_CLIENT, set(spec.get("usages") or ()), request
    ):
        return ""
    return "selfnodeclient" if spec.get("username") == request.content.common_name else "nodeclient"


def lifetime(csr: Object, longest: float) -> datetime.timedelta:
    requested = csr["spec"].get("expirationSeconds")
    return datetime.timedelta(seconds=max(600.0, min(float(requested), longest)) if requested else longest)


class CertificateSigningController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._settings = context.settings
        self._requests = context.informers.of(REQUESTS)
        self._nodes = context.informers.of(resources.NODES)
        self.controller = Controller("certificate-signing", self.reconcile, workers=1)
        enqueue_all(self.controller, self._requests)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> None:
        csr = self._requests.get(key)
        if csr is None or (csr.get("status") or {}).get("certificate") or condition(csr, "Denied"):
            return
        try:
            request = read_signing_request(decode_request_field(csr["spec"].get("request")))
        except PkiError as error:
            if condition(csr, "Approved") and csr["spec"].get("signerName") in (KUBELET_CLIENT, KUBELET_SERVING):
                await self._fail(csr, str(error))
            return
        if condition(csr, "Approved"):
            await self._sign(csr, request)
            return
        signer, usages = csr["spec"].get("signerName"), set(csr["spec"].get("usages") or ())
        host = host_of(csr["spec"])
        node = self._nodes.get(Key("", host)) or {"metadata": {}}
        addresses = vouched_addresses(node["metadata"].get("labels") or {})
        if addresses and signer in (CLIENT_SIGNER, KUBELET_CLIENT, KUBELET_SERVING):
            errors = "; ".join(validation_errors(signer, usages, request)) or renewal_error(
                csr["spec"], request, host, addresses
            )
            await self._decide(csr, *_verdict(errors, host))
            return
        access = required_access(csr, request)
        if access and await self._is_authorized(csr, access):
            certificate_kind = "self kubelet client" if access == "selfnodeclient" else "kubelet client"
            message = f"Auto approving {certificate_kind} certificate after SubjectAccessReview."
            await self._decide(csr, "Approved", "AutoApproved", message)

    async def _is_authorized(self, csr: Object, access: str) -> bool:
        spec = csr["spec"]
        review = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "spec": {
                "user": spec.get("username") or "",
                "uid": spec.get("uid") or "",
                "groups": spec.get("groups") or [],
                "extra": spec.get("extra") or {},
                "resourceAttributes": {
                    "group": "certificates.k8s.io",
                    "resource": "certificatesigningrequests",
                    "verb": "create",
                    "subresource": access,
                    "version": "*",
                },
            },
        }
        response = await self._client.create(ACCESS_REVIEWS, review)
        return bool((response.get("status") or {}).get("allowed"))

    async def _decide(self, csr: Object, kind: str, reason: str, message: str) -> None:
        await self._client.update(REQUESTS, _with_condition(csr, kind, reason, message), subresource="approval")

    async def _sign(self, csr: Object, request: SigningRequest) -> None:
        signer = csr["spec"].get("signerName")
        if signer not in (CLIENT_SIGNER, KUBELET_CLIENT, KUBELET_SERVING):
            return
        usages = set(csr["spec"].get("usages") or ())
        errors = validation_errors(signer, usages, request)
        if errors:
            await self._fail(csr, "; ".join(errors))
            return
        cert_file, key_file = self._settings.signing_cert_file, self._settings.signing_key_file
        if cert_file is None or key_file is None:
            return
        # Read the CA each time: it may be rotated, and requests are rare.
        authority = load_authority(cert_file.read_bytes(), key_file.read_bytes())
        usage = Usage.SERVER if signer == KUBELET_SERVING else Usage.CLIENT
        content = dataclasses.replace(request.content, usages=(usage,))
        now = utc_now()
        pem = issue_certificate(
            authority,
            content,
            request.public_key,
            now=now,
            lifetime=lifetime(csr, self._settings.signing_duration),
        )
        changed = copy_object(csr)
        changed.setdefault("status", {})["certificate"] = base64.b64encode(pem).decode()
        await self._client.update(REQUESTS, changed, subresource="status")

    async def _fail(self, csr: Object, message: str) -> None:
        if condition(csr, "Failed") is None:
            await self._client.update(
                REQUESTS, _with_condition(csr, "Failed", "SignerValidationFailure", message), subresource="status"
            )


def _verdict(errors: str, host: str) -> tuple[str, str, str]:
    """Return the type, reason and message of the condition for a host's request."""
    if errors:
        return "Denied", "NotItsOwn", f"Host {host} may only renew its own certificates: {errors}."
    return "Approved", "AutoApproved", f"Auto approving the renewal of a certificate of host {host}."


def _with_condition(csr: Object, kind: str, reason: str, message: str) -> Object:
    changed = copy_object(csr)
    stamp = format_time(utc_now())
    entry = {
        "type": kind,
        "status": "True",
        "reason": reason,
        "message": message,
        "lastUpdateTime": stamp,
        "lastTransitionTime": stamp,
    }
    changed.setdefault("status", {}).setdefault("conditions", []).append(entry)
    return changed
