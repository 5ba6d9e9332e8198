"""
The witness's part in the lease of a replicated volume: the replica's node promises not to be promoted for a while.

See cluster/decisions/0094-replicated-volumes.md.
"""

import asyncio
import dataclasses
from collections.abc import Callable, Collection, Iterable

import msgspec

from cluster.api.storage.replicas import Term
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.data.leases.timers import SHORT
from cluster.machinery.status_errors import ServiceUnavailable

PATH = "/promises"
"""A kubelet takes a list of terms there from another node, and returns those that it confirms."""
ASK_SECONDS, _ANSWER_SECONDS = 2.0, 4.0
_Use = tuple[str, str, str]


def after_mark(term: str, mark: str) -> str:
    """
    Return the name for a promise of the term that was made after its node had written the mark.

    Such a promise outlasts each lease that the API has confirmed with that mark, or with an earlier one.
    """
    return f"{term}@{mark}"


class Promises:
    """What one kubelet has promised. It must assume that its predecessor made a promise just before it stopped."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock, self._started = clock, clock()
        self.terms: dict[str, Term] = {}
        """Those of which this node is the witness."""
        self._promised: dict[_Use, float] = {}
        self._marks: dict[_Use, str] = {}
        """The last one that each node has named in a request."""

    def follow(self, witness: str, terms: Collection[Term]) -> None:
        """
        Take the terms of all nodes.

        A node that is cut off from the API does not learn that its term has ended. So that is confirmed for as long as
        the node asks, unless it was revoked, or a promotion could rely on a later one.
        """
        decisive, silences = {_use(term) for term in terms if term.is_enforced or term.is_revoked}, self.silences()
        kept = [
            term
            for name, term in self.terms.items()
            if not term.is_revoked and _use(term) not in decisive and silences[name] < SHORT.wait
        ]
        self.terms = {term.name: term for term in (*kept, *terms) if term.witness == witness}
        uses = set(map(_use, self.terms.values()))
        self._promised = {use: time for use, time in self._promised.items() if use in uses}
        self._marks = {use: mark for use, mark in self._marks.items() if use in uses}

    def give(self, node: str, names: Iterable[str]) -> list[str]:
        """Return the terms that are confirmed for this node. The names can also come from `after_mark`."""
        given = []
        for name, _, mark in (each.partition("@") for each in names):
            if (term := self.terms.get(name)) and term.node == node and not term.is_revoked:
                self._promised[_use(term)] = self._clock()
                if mark:
                    self._marks[_use(term)] = mark
                else:
                    given.append(name)
        return given

    def silences(self) -> dict[str, float]:
        """Return the seconds since the last promise for each term's node and claim, also by its `after_mark` name."""
        now, silences = self._clock(), {}
        for name, term in self.terms.items():
            silences[name] = now - self._promised.get(_use(term), self._started)
            if mark := self._marks.get(_use(term)):
                silences[after_mark(name, mark)] = silences[name]
        return silences

    def revoked_silences(self) -> dict[str, float]:
        """Return the `silences` of the terms that are revoked."""
        return {name: each for name, each in self.silences().items() if self.terms[name.partition("@")[0]].is_revoked}


def _use(term: Term) -> _Use:
    return term.node, term.namespace, term.claim


class Witnesses:
    """The connections to other nodes' kubelets. They have the credentials of `client`."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._connections: dict[str, tuple[ClientConfig, ApiClient]] = {}

    async def ask(self, address: str, terms: Collection[str]) -> list[str]:
        """Return the terms that the kubelet confirms. Raises ApiError."""
        config, known = self._client.config, self._connections.get(address)
        if known is None or known[0] is not config:  # the certificate was renewed
            own = dataclasses.replace(config, servers=(f"https://{address}",), private_servers=(), tls_server_name="")
            self._connections[address] = config, ApiClient(own, user_agent="kubelet")
            if known is not None:
                await known[1].close()
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                body, kubelet = msgspec.json.encode(list(terms)), self._connections[address][1]
                return msgspec.json.decode(await kubelet.request("POST", PATH, body=body), type=list[str])
        except (TimeoutError, msgspec.DecodeError) as error:
            raise ServiceUnavailable(str(error) or f"{address} does not respond") from error

    async def close_except(self, addresses: Collection[str] = ()) -> None:
        for address in self._connections.keys() - set(addresses):
            await self._connections.pop(address)[1].close()
