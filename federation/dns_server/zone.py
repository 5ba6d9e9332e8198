"""
The federation's in-memory DNS zone: compiles DNSRecordSets into responses. No I/O.

Each name belongs to one DNSRecordSet. If two claim it, the first by namespace and name wins.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import NamedTuple

from cluster.dns.names import encode_labels, encode_name, is_below, parent, split_name
from cluster.dns.owned_names import OwnedNames
from cluster.dns.wire import ANY_HINFO, Answer, Rcode, Record, Type, soa_rdata, txt_rdata
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Key
from federation.dns.recordsets import RecordSet, Target
from federation.dns_server.history import MASK, Change, History

MAX_CHAIN = 8
NEGATIVE_TTL = 5  # seconds
APEX_TTL = 60  # seconds
SECONDARY_TIMES = (60, 15, 604_800)
"""SOA refresh, retry and expire times in seconds. With NOTIFY the first two rarely matter."""

_WILDCARD = encode_labels(b"*")
_SERVER = Key("", "")
"""The owner of the NS records and of the name servers' addresses."""

Address = IPv4Address | IPv6Address


class Value(NamedTuple):
    rdata: bytes
    ttl: int
    weight: float | None
    networks: tuple[IPv4Network | IPv6Network, ...]


Values = dict[int, list[Value]]
"""Values of one name, by record type."""


class DynamicAnswer:
    """A response that depends on the client address or on weights. Each choice is compiled once."""

    def __init__(
        self, name: bytes, prefix: Sequence[Record], owner: bytes, rtype: int, values: Sequence[Value]
    ) -> None:
        self._name, self._prefix, self._owner, self._type = name, list(prefix), owner, rtype
        self._values = values
        self.by_network = any(value.networks for value in values)
        self._weighted = any(value.weight is not None for value in values)
        self._compiled: dict[tuple[int, ...], Answer] = {}
        self._groups: dict[tuple[int, ...], list[float]] = {}

    def choose(self, client: Address | None) -> Answer:
        """Return the response for a client, whose address is None if unknown."""
        near = self._nearest(client)
        if self._weighted:
            group = tuple(near)
            weights = self._groups.get(group)
            if weights is None:
                weights = self._groups[group] = [self._values[index].weight or 0 for index in group]
            if any(weights):
                near = random.choices(near, weights)  # noqa: S311 - load balancing, not security
        key = tuple(near)
        answer = self._compiled.get(key)
        if answer is None:
            records = [Record(self._owner, self._type, self._values[i].ttl, self._values[i].rdata) for i in key]
            answer = self._compiled[key] = Answer(self._name, Rcode.NOERROR, [*self._prefix, *records], recursive=False)
        return answer

    def _nearest(self, client: Address | None) -> list[int]:
        """Return the values for the client's most specific network, else those without networks, else all."""
        everyone = list(range(len(self._values)))
        if not self.by_network:
            return everyone
        best, nearest = -1, list[int]()
        for index, value in enumerate(self._values):
            for network in value.networks if client is not None else ():
                if client in network and network.prefixlen >= best:
                    nearest = [*nearest, index] if network.prefixlen == best else [index]
                    best = network.prefixlen
        return nearest or [index for index in everyone if not self._values[index].networks] or everyone


class FederationZone:
    """
    The zone's records and serial number.

    Args:
        domain: `example.com`.
        servers: addresses of the zone's name servers by name; the first is the primary.
        epoch: added to versions to form serial numbers, so that they keep increasing in a recreated federation.
        addresses: a name in the zone and an address for each further record that belongs to no object.
    """

    def __init__(
        self, domain: str, servers: dict[str, list[str]], epoch: int = 0, addresses: Iterable[tuple[str, str]] = ()
    ) -> None:
        self.domain = domain.rstrip(".").lower()
        self.apex = encode_name(domain)
        self.synced = False
        """False until all records are loaded. Until then queries get SERVFAIL, because absence proves nothing."""
        self.epoch = epoch
        self.history = History()
        self._counted = epoch
        self._transfer: list[Record] | None = None
        self._listeners: list[Callable[[], None]] = []
        self._names: OwnedNames[Values] = OwnedNames()
        self._compiled: Memo[bytes, Answer | DynamicAnswer] = Memo("federation_dns_answers", 64 * MIB)
        own: dict[bytes, Values] = {self.apex: {Type.NS: []}}
        own[self.apex][Type.NS] += [Value(encode_name(server), APEX_TTL, None, ()) for server in servers]
        for host, address in (*((server, known) for server in servers for known in servers[server]), *addresses):
            if is_below(name := encode_name(host), self.apex):
                parsed = ip_address(address)
                rtype = Type.A if parsed.version == 4 else Type.AAAA
                own.setdefault(name, {}).setdefault(rtype, []).append(Value(parsed.packed, APEX_TTL, None, ()))
        self._primary = encode_name(next(iter(servers)))
        self._contact = encode_name(f"hostmaster.{self.domain}")
        self._names.put(_SERVER, own)

    @property
    def serial(self) -> int:
        return self._counted & MASK

    @property
    def full_serial(self) -> int:
        """The serial before truncation to 32 bits."""
        return self._counted

    def on_serial(self, call: Callable[[], None]) -> None:
        """Register a callback for every serial change after the initial sync."""
        self._listeners.append(call)

    def put(self, owner: Key, records: Iterable[RecordSet] | None, version: int = 0) -> bool:
        """
        Replace the records of one DNSRecordSet (None removes them) and return whether anything changed.

        Records outside the zone are ignored. `version` is the resource version of the change. Serials derive from it,
        so all servers of a zone agree, even across restarts.
        """
        values = None if records is None else self._values(records)
        old = self._names.of(owner)
        if old == values:
            return False
        names = {*(old or ()), *(values or ())}
        before = self._plain(names) if self.synced else []
        self._names.put(owner, values)
        self._compiled.clear()
        if self.synced:
            self._record_change(before, self._plain(names), version)
        return True

    def replace(self, record_sets: Mapping[Key, Iterable[RecordSet]], version: int) -> None:
        """Replace the records of all DNSRecordSets in one step, and mark the zone as synced at this version."""
        was_served, self.synced = self.synced, False
        owners = {*self._names.owners, *record_sets} - {_SERVER}
        changes = sum(self.put(owner, record_sets.get(owner)) for owner in owners)
        self.history.clear()
        self._advance(version, at_least=int(was_served and changes > 0))
        self.complete(version)

    def complete(self, version: int) -> None:
        """Mark the zone as synced at this version. Later changes are recorded for incremental transfers."""
        self.synced = True
        self._advance(version, at_least=0)
        self._compiled.clear()
        for call in self._listeners:
            call()

    def _record_change(self, before: Sequence[Record], after: Sequence[Record], version: int) -> None:
        """Record a change to the transferable records. Changes only to weights or networks are ignored."""
        old_values, is_now = set(before), set(after)
        if old_values == is_now:
            return
        old = self.soa(APEX_TTL)
        serial = self.serial
        self._advance(version, at_least=1)
        deleted = tuple(record for record in before if record not in is_now)
        added = tuple(record for record in after if record not in old_values)
        self.history.add(Change(serial, self.serial, (old, *deleted), (self.soa(APEX_TTL), *added)))
        for call in self._listeners:
            call()

    def _advance(self, version: int, *, at_least: int) -> None:
        self._counted = max(self._counted + at_least, self.epoch + version)
        self._transfer = None

    def _values(self, records: Iterable[RecordSet]) -> dict[bytes, Values]:
        by_name: dict[bytes, Values] = {}
        for record in records:
            rtype = Type.__members__.get(record.type)
            if rtype not in (Type.A, Type.AAAA, Type.CNAME, Type.TXT):
                continue
            try:
                name = encode_name(record.name)
                values = list(_values_of(rtype, record))
            except ValueError:
                continue  # skip an invalid, manually written record and serve the others
            if values and is_below(name, self.apex) and (name, rtype) != (self.apex, Type.CNAME):
                by_name.setdefault(name, {})[rtype] = values
        return by_name

    @property
    def names(self) -> int:
        return len(self._names)

    def clear_compiled(self) -> None:
        self._compiled.clear()

    def compiled(self, key: bytes) -> Answer | DynamicAnswer | None:
        """Return the cached response for a lower-cased question section, if any."""
        return self._compiled.get(key)

    def answer(self, name: bytes, qtype: int, key: bytes) -> Answer | DynamicAnswer:
        if not is_below(name, self.apex):
            return Answer(name, Rcode.REFUSED, authoritative=False, recursive=False)
        if not self.synced:
            return Answer(name, Rcode.SERVFAIL, recursive=False)
        return self._compiled.put(key, self._compile(name, qtype))

    def _compile(self, name: bytes, qtype: int) -> Answer | DynamicAnswer:
        answers: list[Record] = []
        current, values = name, self._matching(name)
        while values and qtype not in (Type.CNAME, Type.ANY) and Type.CNAME in values and len(answers) < MAX_CHAIN:
            target = values[Type.CNAME][0]
            answers.append(Record(current, Type.CNAME, target.ttl, target.rdata))
            current = target.rdata
            if not is_below(current, self.apex):
                return Answer(name, Rcode.NOERROR, answers, recursive=False)
            values = self._matching(current)
        if values is None:
            known = self._names.has_below(current)
            rcode = Rcode.NOERROR if known else Rcode.NXDOMAIN
            return Answer(name, rcode, answers, [self.soa(NEGATIVE_TTL)], recursive=False)
        if qtype == Type.ANY:
            return Answer(name, Rcode.NOERROR, [Record(current, Type.HINFO, APEX_TTL, ANY_HINFO)], recursive=False)
        if qtype == Type.SOA and current == self.apex:
            return Answer(name, Rcode.NOERROR, [*answers, self.soa(APEX_TTL)], recursive=False)
        of_type = values.get(qtype)
        if not of_type:
            return Answer(name, Rcode.NOERROR, answers, [self.soa(NEGATIVE_TTL)], recursive=False)
        if any(value.networks or value.weight is not None for value in of_type):
            return DynamicAnswer(name, answers, current, qtype, of_type)
        records = [Record(current, qtype, value.ttl, value.rdata) for value in of_type]
        glue = self._glue(of_type) if qtype == Type.NS else []
        return Answer(name, Rcode.NOERROR, [*answers, *records], (), glue, recursive=False)

    def _glue(self, records: Iterable[Value]) -> list[Record]:
        return [
            Record(server.rdata, rtype, value.ttl, value.rdata)
            for server in records
            for rtype, values in (self._values_at(server.rdata) or {}).items()
            for value in values
        ]

    def _values_at(self, name: bytes) -> Values | None:
        held = self._names.at(name)
        if held is None:
            return None
        if name == self.apex and len(held) > 1:
            return {**held[min(held.keys() - {_SERVER})], **held[_SERVER]}
        return held[min(held)]

    def _matching(self, name: bytes) -> Values | None:
        """
        Return the values of a name in the zone, or those of the wildcard that covers it (RFC 4592).

        No wildcard covers a name like SERVICE.NAMESPACE.FEDERATION.svc, which belongs to that namespace.
        """
        closest = name
        while closest not in self._names and not self._names.has_below(closest):
            closest = parent(closest)
        if closest == name:
            return self._values_at(name)
        values = self._values_at(_WILDCARD + closest)
        return None if values is None or split_name(name)[3:4] == [b"svc"] else values

    def soa(self, ttl: int) -> Record:
        rdata = soa_rdata(self._primary, self._contact, serial=self.serial, minimum=NEGATIVE_TTL, times=SECONDARY_TIMES)
        return Record(self.apex, Type.SOA, ttl, rdata)

    def records(self) -> list[Record]:
        """Return all records for a transfer, SOA first, without weights or networks. Do not modify the shared list."""
        if self._transfer is None:
            self._transfer = [self.soa(APEX_TTL), *self._plain(sorted(self._names))]
        return self._transfer

    def _plain(self, names: Iterable[bytes]) -> list[Record]:
        """Return the records for secondaries, which cannot choose: every selectable value of each type."""
        return [
            Record(name, rtype, value.ttl, value.rdata)
            for name in names
            for rtype, values in _enforce_single_cname(self._values_at(name) or {})
            for value in _choosable(values)
        ]


def _enforce_single_cname(values: Values) -> Iterable[tuple[int, Sequence[Value]]]:
    """Keep only the first CNAME if there is one. Secondaries reject a zone with other records at the same name."""
    return [(Type.CNAME, values[Type.CNAME][:1])] if Type.CNAME in values else sorted(values.items())


def _choosable(values: Sequence[Value]) -> Iterable[Value]:
    """Return the distinct values, excluding those with weight 0 unless all have it."""
    weighted = [value for value in values if value.weight != 0] or values
    return {value.rdata: value for value in weighted}.values()


def _values_of(rtype: int, record: RecordSet) -> Iterator[Value]:
    """Convert the targets. The addresses of a cluster share its weight."""
    counts = Counter(target.cluster for target in record.targets if target.cluster)
    for target in record.targets:
        if value := _value(rtype, record.ttl, target):
            yield value._replace(weight=value.weight and value.weight / max(counts[target.cluster], 1))


def _value(rtype: int, ttl: int, target: Target) -> Value | None:
    """Convert a target. Raises ValueError for an invalid address, name or network."""
    networks = tuple(ip_network(network, strict=False) for network in target.networks)
    if rtype == Type.CNAME:
        return Value(encode_name(target.value), ttl, None, ())
    if rtype == Type.TXT:
        return Value(txt_rdata(target.value), ttl, None, ())
    address = ip_address(target.value)
    fits = address.version == (4 if rtype == Type.A else 6)
    return Value(address.packed, ttl, target.weight, networks) if fits else None
