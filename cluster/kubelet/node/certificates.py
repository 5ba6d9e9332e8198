"""
Renew this node's certificates before they expire, without a restart, and warn about those that are not renewed.

The kubelet's two certificates and those of the node's other services are each renewed by a CertificateSigningRequest
under their own identity, which the controller manager approves. The services reload the files themselves. Other
certificates in the directory, such as etcd's, are only monitored. A certificate that has expired signs a proof that
authenticates the request instead.

Source: upstream pkg/kubelet/certificate and client-go's certificate manager.
"""

import asyncio
import contextlib
import dataclasses
import datetime as dt
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.metrics import Counter, Gauge
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.serving_certificate import serving_pair
from cluster.kubelet.pods.worker_context import Recorder
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.pki.pair_files import PairFiles
from cluster.pki.validity import read_validity
from cluster.waiting import Backoff

if TYPE_CHECKING:
    from cluster.pki.issue import CertificateContent

log = logging.getLogger(__name__)

CHECK_INTERVAL = 60.0
"""Interval between checks of the files, which an operator may also replace."""
FIRST_PAUSE, LAST_PAUSE = 5.0, 60.0
"""Initial and maximum delay in seconds after a failed renewal. The delay doubles each time."""
WARNING_INTERVAL = dt.timedelta(hours=1)
"""Interval between repeated warnings, equal to the lifetime of an Event."""
NODE_SERVICES = ("kube-proxy", "cluster-dns", "cluster-ingress")
"""Other node services whose certificates are in the kubelet's certificate directory."""

EXPIRY = Gauge("hanse_certificate_expiration_timestamp_seconds", "Expiry time of each certificate.", ("certificate",))
CLIENT_TTL = Gauge("kubelet_certificate_manager_client_ttl_seconds", "Seconds until the client certificate expires.")
SERVER_TTL = Gauge("kubelet_certificate_manager_server_ttl_seconds", "Seconds until the serving certificate expires.")
ERRORS = Counter("kubelet_certificate_manager_client_expiration_renew_errors", "Renewals that failed.")


class NotRenewedError(Exception):
    """The request was denied or the issued certificate is unusable. The renewal is retried."""


@dataclass(frozen=True, slots=True)
class ManagedCertificate:
    """A certificate that the kubelet renews."""

    name: str
    files: PairFiles
    serves: bool = False
    is_generated: bool = False
    """Whether no certificate was configured, so that the kubelet started with a self-signed one."""


def managed_certificates(
    settings: KubeletSettings, client: ApiClient, addresses: Sequence[str]
) -> list[ManagedCertificate]:
    """Return the existing certificates that the settings enable rotation for."""
    certificates = []
    own, key = client.config.cert_file, client.config.key_file
    if settings.rotate_certificates and own and key:
        certificates.append(ManagedCertificate(own.stem, PairFiles(own, key)))
        others = [(name, PairFiles.at(own.with_name(name))) for name in NODE_SERVICES]
        certificates += [ManagedCertificate(name, files) for name, files in others if files.certificate.exists()]
    if settings.rotate_server_certificate:
        certificate, key = serving_pair(settings, addresses)
        certificates.append(
            ManagedCertificate(certificate.stem, PairFiles(certificate, key), True, not settings.tls_cert_file)
        )
    return certificates


def finish_renewals(settings: KubeletSettings) -> None:
    """Complete renewals interrupted by a crash, before services load a mismatched pair. Raises OSError."""
    pairs = [PairFiles(Path(settings.tls_cert_file), Path(settings.tls_key_file))] if settings.tls_cert_file else []
    config = load_kubeconfig(settings.kubeconfig) if settings.kubeconfig else None
    if config and config.cert_file and config.key_file:
        pairs.append(PairFiles(config.cert_file, config.key_file))
        pairs += [PairFiles.at(config.cert_file.with_name(name)) for name in NODE_SERVICES]
    for pair in pairs:
        pair.finish()


class CertificateManager:
    def __init__(
        self,
        settings: KubeletSettings,
        client: ApiClient,
        recorder: Recorder,
        addresses: Sequence[str],
        *,
        now: Callable[[], dt.datetime] = utc_now,
    ) -> None:
        """
        Args:
            settings: The node name and the rotation settings.
            client: Authenticates with the kubelet's certificate.
            recorder: For Events about the Node.
            addresses: The node's IPs, for the serving certificate.
            now: Returns the current timezone-aware time.
        """
        self._settings, self._client, self._recorder, self._now = settings, client, recorder, now
        self._addresses = addresses
        self._backoffs: dict[str, Backoff] = {}
        self._warned_at: dict[str, dt.datetime] = {}

    async def recover_until(self, registered: asyncio.Event) -> None:
        """Renew the kubelet's client certificate whenever it has expired, until the Node is registered."""
        own = [
            managed
            for managed in managed_certificates(self._settings, self._client, self._addresses)
            if managed.files.certificate == self._client.config.cert_file
        ]
        while not registered.is_set():
            waits = [await self.check(managed, only_expired=True) for managed in own]
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min([*waits, CHECK_INTERVAL])):
                    await registered.wait()

    async def run(self) -> None:
        """Run until cancelled."""
        kept = managed_certificates(self._settings, self._client, self._addresses)
        while True:
            waits = [await self.check(managed) for managed in kept]
            self.warn()
            await asyncio.sleep(min([*waits, CHECK_INTERVAL]))

    async def check(self, managed: ManagedCertificate, *, only_expired: bool = False) -> float:
        """Renew the certificate if it is due. Return the seconds until the next check."""
        try:
            managed.files.finish()
            former = managed.files.certificate.read_bytes()
            life = read_validity(former)
            ttl = SERVER_TTL if managed.serves else CLIENT_TTL
            ttl.set_function(lambda: int((life.not_after - self._now()).total_seconds()))
            wait = ((life.not_after if only_expired else life.renew_at) - self._now()).total_seconds()
            if wait > 0 and not (managed.is_generated and self._is_self_signed(former)):
                return wait
            if await self._renew(managed, former):
                log.info("renewed certificate %s; the previous one expires at %s", managed.name, life.not_after)
            self._backoffs.pop(managed.name, None)
        except (NotRenewedError, ApiError, OSError, ValueError) as error:
            ERRORS.inc()
            pause = self._backoffs.setdefault(managed.name, Backoff(FIRST_PAUSE, LAST_PAUSE)).fail()
            failure = str(error) or type(error).__name__
            log.warning("cannot renew certificate %s, retrying in %g s: %s", managed.name, pause, failure)
            return pause
        return 0.0

    async def _renew(self, managed: ManagedCertificate, former: bytes) -> bool:
        """Request a new certificate under the same identity. Return whether it was installed."""
        # Imported lazily: the cryptography library uses 9 MB, and most kubelets restart before they need it.
        from cluster.client.certificate_requests import DeniedError, ask_for_certificate
        from cluster.pki.inspect import inspect_certificate, is_issued_by
        from cluster.pki.issue import Usage
        from cluster.pki.return_proof import NODE_PROOF, make_proof
        from cluster.pki.signing_request import signer_of

        wanted = self._serving_content() if managed.serves else inspect_certificate(former).content
        usage = Usage.SERVER if managed.serves else Usage.CLIENT
        config = self._client.config
        if not managed.serves and read_validity(former).not_after <= self._now():
            proof = make_proof(NODE_PROOF, former, managed.files.key.read_bytes(), self._now())
            config = dataclasses.replace(config, cert_file=None, key_file=None, token=proof)
        elif not managed.serves:
            config = dataclasses.replace(config, cert_file=managed.files.certificate, key_file=managed.files.key)
        async with ApiClient(config, user_agent="kubelet") as client:
            try:
                pair = await ask_for_certificate(
                    client, wanted, signer=signer_of(wanted), usages=("digital signature", usage), prefix="csr"
                )
            except DeniedError as error:
                raise NotRenewedError(str(error)) from error
            except TimeoutError as error:
                raise NotRenewedError("timed out waiting for the request to be approved and signed") from error
        if not is_issued_by(pair.certificate_pem, self._authorities()):
            raise NotRenewedError("the new certificate was signed by an untrusted CA")
        life = read_validity(pair.certificate_pem)
        if not life.not_before <= self._now() < life.renew_at:
            raise NotRenewedError(f"the signer's clock shows {life.issued_at:%Y-%m-%d %H:%M}Z, unlike this node's")
        return managed.files.install(pair.certificate_pem, pair.key_pem, instead_of=former)

    def _serving_content(self) -> "CertificateContent":
        from cluster.pki.catalogue import split_names
        from cluster.pki.issue import CertificateContent, Usage

        name = self._settings.node_name
        names, addresses = split_names((name, *self._addresses))
        return CertificateContent(f"system:node:{name}", ("system:nodes",), names, addresses, (Usage.SERVER,))

    def _is_self_signed(self, certificate: bytes) -> bool:
        from cluster.pki.inspect import is_issued_by

        return is_issued_by(certificate, certificate)

    def _authorities(self) -> bytes:
        config = self._client.config
        return config.ca_data or (config.ca_file.read_bytes() if config.ca_file else b"")

    def warn(self) -> None:
        """Export the expiry of every certificate in the directory, and warn hourly about those not renewed."""
        own, now = self._client.config.cert_file, self._now()
        if own is None:
            return
        for path in sorted(own.parent.rglob("*.crt")):
            name = str(path.relative_to(own.parent).with_suffix(""))
            try:
                life = read_validity(path.read_bytes())
            except (OSError, ValueError) as error:
                log.warning("%s cannot be read: %s", path, error)
                continue
            EXPIRY.set(life.not_after.timestamp(), name)
            days = life.warning(now)
            if days and now - self._warned_at.get(name, now - WARNING_INTERVAL) >= WARNING_INTERVAL:
                self._warned_at[name] = now
                self._record_warning(
                    f"Certificate {name} was not renewed and expires at {life.not_after:%Y-%m-%d %H:%M}Z", days
                )

    def _record_warning(self, subject: str, days: int) -> None:
        message = f"{subject}, in less than {days} days; run `provision certs rotate --due`."
        log.warning("%s", message)
        name = self._settings.node_name
        node: Object = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "uid": name}}
        self._recorder.record(node, "Warning", "CertificateExpiring", message)
