"""
Generate a serving certificate for a service that has none configured, using a throwaway CA.

The API server and the kubelet do this at startup. As upstream, the CA follows the certificate in the same file, so
clients can use that file as their CA bundle.
"""

import datetime as dt
from collections.abc import Sequence
from pathlib import Path

from cluster.clock import utc_now
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.process.atomic_file import write_atomically

LIFETIME = dt.timedelta(days=365)
_LONGEST = 64
"""The maximum length of a common name. A longer host name is truncated there but is complete in the SANs."""


def make_self_signed(certificate: Path, key: Path, names: Sequence[str], addresses: Sequence[str]) -> None:
    """Write a pair for these names and addresses. The first name is the common name. Raises OSError or PkiError."""
    now = utc_now()
    authority = make_authority(f"{names[0][: _LONGEST - 3]}-ca", now=now, lifetime=LIFETIME)
    content = CertificateContent(names[0][:_LONGEST], (), tuple(names), tuple(addresses), (Usage.SERVER,))
    pair = issue_key_pair(authority, content, now=now, lifetime=LIFETIME)
    # Delete the certificate first and write it last, so that an incomplete pair is regenerated at the next start.
    certificate.unlink(missing_ok=True)
    write_atomically(key, pair.key_pem)
    write_atomically(certificate, pair.certificate_pem + authority.certificate_pem, mode=0o644)
