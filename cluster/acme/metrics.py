"""The metrics of automatic HTTPS."""

from cluster.acme.tls_secrets import Issued
from cluster.client.metrics import Counter, Gauge
from cluster.machinery.objects import Key

ATTEMPTS = Counter("hanse_acme_attempts_total", "Attempts to obtain a certificate.", ("issuer", "result"))
READY = Gauge(
    "hanse_acme_certificate_ready", "1 if a requested certificate is issued and valid.", ("namespace", "secret")
)
EXPIRATION = Gauge(
    "hanse_acme_certificate_expiration_timestamp_seconds", "When a certificate expires.", ("namespace", "secret")
)
RENEWAL = Gauge(
    "hanse_acme_certificate_renewal_timestamp_seconds", "When a certificate's renewal begins.", ("namespace", "secret")
)


def export_certificate(secret: Key, issued: Issued | None, *, ready: bool) -> None:
    forget_certificate(secret)
    READY.set(float(ready), *secret)
    if issued is not None:
        EXPIRATION.set(issued.expires, *secret)
        RENEWAL.set(issued.renews, *secret)


def forget_certificate(secret: Key) -> None:
    for gauge in (READY, EXPIRATION, RENEWAL):
        gauge.forget(*secret)
