"""What differs between a cluster and a federation: which hosts a namespace may use, and how it proves that."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from cluster.acme.orders import Challenge
from cluster.acme.requests import Request
from cluster.acme.tls_secrets import Issued
from cluster.machinery.objects import Object

UNREACHABLE_GRACE = 60.0
"""Seconds after which servers that do not respond are no longer waited for, so that a lost site stops no renewal."""


class Solver(Protocol):
    challenge_type: str

    def is_delivered(self, obj: Object) -> bool:
        """Return whether an Ingress, Gateway or Secret is a federation's copy, whose certificate is issued there."""

    def refusal(self, request: Request, issuer: Object) -> str:
        """Return why the request is not allowed or cannot be validated, or an empty string."""

    async def check(self, request: Request, issuer: Object) -> None:
        """Make the checks that need I/O, before an order is created. Raises AcmeError."""

    async def record(self, request: Request, issuer: Object, issued: Issued) -> None:
        """Called before a namespace gets a certificate, and while it has it. Raises ApiError."""

    async def publish(self, challenges: Sequence[tuple[Request, Challenge]]) -> None:
        """Publish these challenges, and remove all others."""

    async def waiting_for(self, request: Request, issuer: Object, challenges: Sequence[Challenge], age: float) -> str:
        """Return why validation could still fail, or an empty string. `age` is that of the order, in seconds."""


@dataclass(frozen=True, slots=True)
class Probe:
    """Whether one server has a challenge."""

    problem: str = ""
    responded: bool = True


def first_obstacle(probes: Sequence[Probe], age: float) -> str:
    """Return the first problem that must delay the validation of a challenge, or an empty string."""
    responses = [probe for probe in probes if probe.responded]
    decisive = responses if responses and age >= UNREACHABLE_GRACE else probes
    return next((probe.problem for probe in decisive if probe.problem), "")
