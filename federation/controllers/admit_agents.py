"""
Issues certificates to the agents of pull-mode members, and cleans up stale bootstrap tokens and heartbeat Leases.

Requests are processed one at a time from live reads, so two agents cannot both claim the same identity. Requests are
validated in federation.membership.agent_requests and signed by cluster.pki.issue.
"""

import asyncio
import base64
import dataclasses
import datetime as dt
import logging
from collections.abc import Callable
from pathlib import Path

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, delete_if_present
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, condition_of, copy_object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_time, parse_time
from cluster.pki.authority import PkiError, load_authority
from cluster.pki.issue import Usage, issue_certificate
from cluster.pki.signing_request import SigningRequest, decode_request_field, read_signing_request
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.membership import agents, bootstrap_tokens
from federation.membership.agent_requests import Verdict, review_request

log = logging.getLogger(__name__)

REQUESTS = resources.named("certificatesigningrequests.certificates.k8s.io")
MIN_LIFETIME = dt.timedelta(minutes=10)
REQUEST_RETENTION = dt.timedelta(minutes=10)
"""How long a completed request is kept for inspection."""
SWEEP_SECONDS = 60.0


@dataclasses.dataclass(frozen=True, slots=True)
class Signer:
    """The client CA of the federation API server."""

    certificate: Path
    key: Path
    lifetime: dt.timedelta
    """Certificate lifetime, unless the request specifies a shorter one."""


class AgentCertificateController:
    """Approves and signs agent CertificateSigningRequests. The caller runs the `clusters` informer."""

    def __init__(
        self,
        client: ApiClient,
        clusters: Informer,
        signer: Signer,
        now: Callable[[], dt.datetime] = utc_now,
    ) -> None:
        self._client = client
        self._clusters = clusters
        self._signer = signer
        self._now = now
        self._requests = Informer(client, REQUESTS, field_selector=f"spec.signerName={agents.SIGNER}")
        self._controller = Controller("agents' certificates", self._reconcile, workers=1)
        add = self._controller.enqueue
        self._requests.add_handler(add, lambda _old, new: add(new))

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._requests.run(), name="agents' requests")
            tasks.create_task(self._controller.run(), name="agents' certificates")
            await self._clusters.wait_synced()
            await self._requests.wait_synced()
            while True:
                try:
                    await self._clean_up()
                except ApiError as error:
                    log.warning("cannot clean up after removed members: %s", error)
                await asyncio.sleep(SWEEP_SECONDS)

    async def _reconcile(self, key: Key) -> None:
        csr = self._requests.get(key)
        if csr is None or _is_completed(csr):
            return
        try:
            request = read_signing_request(decode_request_field(csr["spec"].get("request")))
        except PkiError as error:
            await self._record_verdict(csr, Verdict(False, str(error)))
            return
        name = request.content.common_name.removeprefix(agents.USER_PREFIX)
        known = (await self._client.list(CLUSTERS)).get("items") or []
        cluster = next((candidate for candidate in known if candidate["metadata"]["name"] == name), None)
        token = await self._token(csr)
        verdict = review_request(csr, request, cluster, token, known)
        if not verdict.approved or cluster is None:
            await self._record_verdict(csr, verdict)
            return
        await self._record_identity(cluster, verdict)
        if not bool(condition_of(csr, "Approved")):
            csr = await self._record_verdict(csr, verdict)
        await self._sign(csr, request, cluster)
        if token is not None:
            await self._record_token_use(token)

    async def _token(self, csr: Object) -> Object | None:
        """Return the Secret of the requester's bootstrap token, or None if there is none or it has expired."""
        wanted = bootstrap_tokens.secret_of_user(csr["spec"].get("username") or "")
        if not wanted or agents.BOOTSTRAPPERS not in (csr["spec"].get("groups") or ()):
            return None
        try:
            secret = await self._client.get(resources.SECRETS, wanted, namespace=bootstrap_tokens.NAMESPACE)
        except NotFound:
            return None
        return None if bootstrap_tokens.is_expired(secret, self._now()) else secret

    async def _record_token_use(self, token: Object) -> None:
        """Record when the token was used. The annotation is informational only."""
        change = {"metadata": {"annotations": {bootstrap_tokens.USED: format_time(self._now())}}}
        try:
            name = token["metadata"]["name"]
            await self._client.patch(resources.SECRETS, name, change, namespace=bootstrap_tokens.NAMESPACE)
        except NotFound:
            log.debug("token %s was already deleted", name)

    async def _record_identity(self, cluster: Object, verdict: Verdict) -> None:
        """
        Store the identity and address that the agent reports in the Cluster, once, so no other cluster can claim it.
        """
        spec: Object = {}
        if verdict.identity:
            spec["uid"] = verdict.identity
        if verdict.server and not cluster["spec"].get("serverAddressByClientCIDRs"):
            spec["serverAddressByClientCIDRs"] = [{"clientCIDR": "0.0.0.0/0", "serverAddress": verdict.server[:512]}]
            if verdict.authority and not cluster["spec"].get("caBundle"):
                spec["caBundle"] = verdict.authority
        if spec:
            metadata = {"resourceVersion": cluster["metadata"]["resourceVersion"]}
            await self._client.patch(CLUSTERS, cluster["metadata"]["name"], {"metadata": metadata, "spec": spec})

    async def _record_verdict(self, csr: Object, verdict: Verdict) -> Object:
        kind, reason = ("Approved", "MemberAgent") if verdict.approved else ("Denied", "NotThisMember")
        log.info("request %s: %s: %s", csr["metadata"]["name"], kind.lower(), verdict.why)
        stamp = format_time(self._now())
        condition = {
            "type": kind,
            "status": "True",
            "reason": reason,
            "message": verdict.why,
            "lastUpdateTime": stamp,
            "lastTransitionTime": stamp,
        }
        changed = copy_object(csr)
        changed.setdefault("status", {}).setdefault("conditions", []).append(condition)
        return await self._client.update(REQUESTS, changed, subresource="approval")

    async def _sign(self, csr: Object, request: SigningRequest, cluster: Object) -> None:
        # Load the CA for every request: it may be rotated, and requests are rare.
        authority = load_authority(self._signer.certificate.read_bytes(), self._signer.key.read_bytes())
        groups = (agents.GROUP, agents.uid_group(cluster["metadata"]["uid"]))
        content = dataclasses.replace(request.content, organizations=groups, usages=(Usage.CLIENT,))
        requested = csr["spec"].get("expirationSeconds")
        longest = self._signer.lifetime
        lifetime = min(longest, max(MIN_LIFETIME, dt.timedelta(seconds=float(requested)))) if requested else longest
        pem = issue_certificate(authority, content, request.public_key, now=self._now(), lifetime=lifetime)
        changed = copy_object(csr)
        changed["status"]["certificate"] = base64.b64encode(pem).decode()
        await self._client.update(REQUESTS, changed, subresource="status")

    # Cleanup.

    async def _clean_up(self) -> None:
        now = self._now()
        for csr in self._requests.list():
            if _is_completed(csr) and parse_time(csr["metadata"]["creationTimestamp"]) + REQUEST_RETENTION < now:
                await delete_if_present(self._client, REQUESTS, csr)
        clusters = (await self._client.list(CLUSTERS)).get("items") or []
        present = {(cluster["metadata"]["name"], cluster["metadata"]["uid"]) for cluster in clusters}
        selector, namespace = bootstrap_tokens.LABEL, bootstrap_tokens.NAMESPACE
        tokens = await self._client.list(resources.SECRETS, namespace=namespace, label_selector=selector)
        for secret in tokens.get("items") or ():
            if bootstrap_tokens.is_expired(secret, now) or bootstrap_tokens.token_cluster(secret) not in present:
                await delete_if_present(self._client, resources.SECRETS, secret)
        names = {agents.lease_name(name) for name, _uid in present}
        for lease in (await self._client.list(resources.LEASES, namespace=SYSTEM_NAMESPACE)).get("items") or ():
            if agents.is_heartbeat(lease) and lease["metadata"]["name"] not in names:
                await delete_if_present(self._client, resources.LEASES, lease)


def _is_completed(csr: Object) -> bool:
    return bool((csr.get("status") or {}).get("certificate")) or bool(condition_of(csr, "Denied"))
