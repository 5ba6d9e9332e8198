"""The ConfigMap through which the controller manager passes HTTP challenges to the ingress on every node. Pure."""

import logging
import re
from collections.abc import Iterable
from typing import NamedTuple

from cluster.machinery.objects import Key, Object

log = logging.getLogger(__name__)

CONFIG_MAP = Key("kube-system", "ingress-challenges")
ACME_PATH = "/.well-known/acme-challenge"
MAX_BYTES = 900_000
"""Below the size limit of a ConfigMap."""
INGRESS_PORT = "ingress"
_LINE = re.compile(r"([a-z0-9-]+) ([a-z0-9./-]+) ([a-z0-9.-]+) ([\w-]+\.[\w-]+)", re.ASCII)


class HttpChallenge(NamedTuple):
    namespace: str
    """The namespace that requests the certificate."""
    port: str
    """Whose HTTP port responds: INGRESS_PORT, or NAMESPACE/NAME of a Gateway."""
    host: str
    response: str
    """The key authorization: the token, a dot and the account's thumbprint."""

    @property
    def path(self) -> str:
        return f"{ACME_PATH}/{self.response.partition('.')[0]}"


def challenge_data(challenges: Iterable[HttpChallenge]) -> dict[str, str]:
    return {"challenges": "".join(f"{' '.join(challenge)}\n" for challenge in sorted(challenges))}


def read_challenges(config_map: Object | None) -> list[HttpChallenge]:
    challenges = []
    for line in ((config_map or {}).get("data") or {}).get("challenges", "").splitlines():
        if match := _LINE.fullmatch(line):
            challenges.append(HttpChallenge(*match.groups()))
        else:
            log.warning("ConfigMap %s has an invalid line: %.100r", CONFIG_MAP, line)
    return challenges
