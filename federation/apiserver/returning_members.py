"""Authenticates agents with an expired certificate, only to request a new one (federation.membership.return_proof)."""

from collections.abc import Sequence
from pathlib import Path

from cryptography import x509

from cluster.apiserver.authentication.authenticator import AuthenticatedToken
from cluster.apiserver.authentication.service_account_tokens import TokenRejected
from cluster.apiserver.flags.options import Options
from cluster.apiserver.requests import UserInfo
from cluster.clock import utc_now
from federation.membership.return_proof import ProofError, is_proof, read_proof


class ReturningMembers:
    """Implements `cluster.apiserver.authentication.authenticator.TokenSource`."""

    def __init__(self, options: Options) -> None:
        self._options = options

    async def __call__(self, token: str, audiences: Sequence[str]) -> AuthenticatedToken | None:
        path = self._options.client_ca_file
        if not path or not is_proof(token):
            return None
        own = tuple(audience for audience in audiences if audience in self._options.api_audiences)
        if audiences and not own:
            return None
        try:
            name, groups = read_proof(token, _authorities(Path(path)), utc_now())
        except (ProofError, OSError, ValueError) as error:
            raise TokenRejected(str(error)) from error
        return AuthenticatedToken(UserInfo(name, groups), own)


def _authorities(path: Path) -> list[x509.Certificate]:
    """Load the CAs for every request: they may be rotated, and these requests are rare."""
    return x509.load_pem_x509_certificates(path.read_bytes())
