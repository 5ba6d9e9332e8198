"""
The cluster's DNS zone: the records of all Services and the responses to queries for them. No I/O.

`answer()` is a dictionary lookup for a repeated query. External names are handled in routes.py and forwarding.py.
"""

from collections.abc import Iterable, Mapping

from cluster.dns.clusterset import CLUSTERSET_DOMAIN, CLUSTERSET_VERSION
from cluster.dns.names import ROOT, encode_labels, encode_name, is_below, reverse_zone, split_name
from cluster.dns.owned_names import OwnedNames
from cluster.dns.records import SCHEMA_VERSION, Records, pod_address, type_of
from cluster.dns.wire import ANY_HINFO, Answer, Rcode, Record, Type, soa_rdata, txt_rdata
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Key

# Bounds the memory used by queries for random names, at about 300 bytes each.
# CNAMEs in the cluster may form a chain. A longer chain is treated as a loop.
MAX_CHAIN = 8
_OWN = Key("", "")
_OWN_CLUSTERSET = Key("", "clusterset")
_CLUSTERSET = encode_name(CLUSTERSET_DOMAIN)


class Zone:
    """
    Args:
        domain: `cluster.local`.
        address: this server's address, published as the zone's name server.
        networks: service and pod networks: their reverse names are answered here and never forwarded.
        ttl: TTL in seconds, also for negative responses.
    """

    def __init__(self, domain: str, address: bytes, networks: Iterable[str], ttl: int = 5) -> None:
        self.domain = domain
        self.apex = encode_name(domain)
        self.ttl = ttl
        self.serial = 1
        self.synced = False
        """False until all Services are loaded. Until then, queries get SERVFAIL."""
        self.zones = (self.apex, *dict.fromkeys(reverse_zone(network) for network in networks))
        self._pods = encode_name(f"pod.{domain}")
        self._names: OwnedNames[dict[int, list[bytes]]] = OwnedNames()
        self._compiled: Memo[bytes, Answer] = Memo("dns_answers", 32 * MIB, entry_limit=16 * MIB)
        self._ready: set[bytes] = set()
        self._federations: dict[bytes, str] = {}
        self._location = ""
        self._nameserver = encode_name(f"ns.dns.{domain}")
        self._contact = encode_name(f"hostmaster.{domain}")
        own: Records = {
            self.apex: {Type.NS: [self._nameserver]},
            self._nameserver: {type_of(address): [address]},
            encode_name(f"dns-version.{domain}"): {Type.TXT: [txt_rdata(SCHEMA_VERSION)]},
            # These names also exist in an empty cluster.
            encode_name(f"svc.{domain}"): {},
            self._pods: {},
        }
        self.put(_OWN, own)

    def put(self, owner: Key, records: Records | None) -> bool:
        """Replace all records of one Service; None removes them. Return whether anything changed."""
        if self._names.of(owner) == records:
            return False
        self._names.put(owner, records)
        self.serial += 1
        self._compiled.clear()
        return True

    def clear_compiled(self) -> None:
        self._compiled.clear()

    def serve_clusterset(self, enabled: bool) -> None:
        """Enable or disable serving the clusterset.local zone."""
        self.zones = tuple(zone for zone in self.zones if zone != _CLUSTERSET) + ((_CLUSTERSET,) if enabled else ())
        own: Records = {
            _CLUSTERSET: {Type.NS: [self._nameserver]},
            encode_name(f"svc.{CLUSTERSET_DOMAIN}"): {},
            encode_name(f"dns-version.{CLUSTERSET_DOMAIN}"): {Type.TXT: [txt_rdata(CLUSTERSET_VERSION)]},
        }
        self.put(_OWN_CLUSTERSET, own if enabled else None)
        self._compiled.clear()

    def set_federations(self, domains: Mapping[str, str]) -> None:
        """Set the domain of each federation, by name, for resolving `service.namespace.NAME.svc`."""
        self._federations = {name.encode(): domain for name, domain in domains.items()}
        self._compiled.clear()

    def set_location(self, zone: str, region: str) -> None:
        """Set the cluster's zone and region, so that federated names resolve to the nearest endpoints."""
        location = "".join(f".{part.lower()}" for part in (zone, region) if part)
        if location != self._location:
            self._location = location
            self._compiled.clear()

    def set_ready(self, service: Key, ready: bool) -> None:
        """Record whether a Service has local endpoints. If not, its federated name resolves to other clusters."""
        name = encode_name(f"{service.name}.{service.namespace}.svc.{self.domain}")
        if ready == (name in self._ready):
            return
        if ready:
            self._ready.add(name)
        else:
            self._ready.discard(name)
        if self._federations:
            self._compiled.clear()

    @property
    def owners(self) -> int:
        return sum(bool(owner.namespace) for owner in self._names.owners)

    def authority_for(self, name: bytes) -> bytes | None:
        """Return the served zone that contains the name, or None for an external name."""
        return next((zone for zone in self.zones if is_below(name, zone)), None)

    def compiled(self, key: bytes) -> Answer | None:
        """Return the cached answer for a lower-cased question section."""
        return self._compiled.get(key)

    def answer(self, name: bytes, qtype: int, key: bytes) -> Answer | None:
        """
        Return the answer for a name, or None if it is not in a served zone.

        If the answer ends in a CNAME to an external name, the caller resolves the target.
        """
        known = self._compiled.get(key)
        if known is not None:
            return known  # too long for the fast path, or ends in an external CNAME
        zone = self.authority_for(name)
        if zone is None:
            # An endpoint outside the pod network has a PTR record here although its reverse zone is not served.
            if name not in self._names:
                return None
            zone = self.apex
        if not self.synced:
            return Answer(name, Rcode.SERVFAIL)
        return self._compiled.put(key, self._compile(name, qtype, zone))

    def _compile(self, name: bytes, qtype: int, zone: bytes) -> Answer:
        answers: list[Record] = []
        current = name
        rrsets = self._rrsets(current)
        while rrsets is not None and qtype != Type.CNAME and Type.CNAME in rrsets and len(answers) < MAX_CHAIN:
            target = rrsets[Type.CNAME][0]
            answers.append(Record(current, Type.CNAME, self.ttl, target))
            current = target
            if self.authority_for(current) is None:
                return Answer(name, Rcode.NOERROR, answers, leads_outside=True)
            rrsets = self._rrsets(current)
        if rrsets is None:
            if not self._names.has_below(current) and current != zone:
                return Answer(name, Rcode.NXDOMAIN, answers, [self._soa(zone)])
            rrsets = {}
        if current in self.zones:
            rrsets = {**rrsets, Type.SOA: [self._soa(current).rdata]}
        if qtype == Type.ANY and rrsets:
            return Answer(name, Rcode.NOERROR, [Record(current, Type.HINFO, self.ttl, ANY_HINFO)])
        records = [Record(current, qtype, self.ttl, rdata) for rdata in rrsets.get(qtype, ())]
        if not records:
            return Answer(name, Rcode.NOERROR, answers, [self._soa(zone)])
        return Answer(name, Rcode.NOERROR, answers + records, (), self._glue(records, qtype))

    def _rrsets(self, name: bytes) -> dict[int, list[bytes]] | None:
        """Return the records of a name by type, merged across owners. None if it has none; subdomains may exist."""
        held = self._names.at(name)
        if held is None:
            return self._pod(name) or self._resolve_federated(name)
        if len(held) == 1:
            return next(iter(held.values()))
        merged: dict[int, list[bytes]] = {}
        for owner in sorted(held):
            for rtype, rdatas in held[owner].items():
                into = merged.setdefault(rtype, [])
                into.extend(rdata for rdata in rdatas if rdata not in into)
        return merged

    def _pod(self, name: bytes) -> dict[int, list[bytes]] | None:
        if not is_below(name, self._pods):
            return None
        labels = split_name(name[: -len(self._pods)] + ROOT)
        if len(labels) == 1:
            return {}  # a namespace; its existence is not checked
        address = pod_address(labels[0]) if len(labels) == 2 else None
        return None if address is None else {type_of(address): [address]}

    def _resolve_federated(self, name: bytes) -> dict[int, list[bytes]] | None:
        """Resolve `service.namespace.federation.svc` locally if it has endpoints, else to the federation's domain."""
        if not self._federations or not is_below(name, self.apex):
            return None
        labels = split_name(name[: -len(self.apex)] + ROOT)
        if len(labels) != 4 or labels[3] != b"svc" or labels[2] not in self._federations:
            return None
        service, namespace, federation = (label.decode("latin-1") for label in labels[:3])
        local = encode_labels(labels[0], labels[1], b"svc") + self.apex
        if local in self._ready and local in self._names:
            return {Type.CNAME: [local]}
        domain = self._federations[labels[2]]
        try:
            return {Type.CNAME: [encode_name(f"{service}.{namespace}.{federation}.svc{self._location}.{domain}")]}
        except ValueError:
            return None  # too long or invalid, so the name does not exist

    def _glue(self, records: Iterable[Record], qtype: int) -> list[Record]:
        """Return glue records for SRV and NS targets, which saves the client one query each."""
        skip = {Type.SRV: 6, Type.NS: 0}.get(Type(qtype)) if qtype in (Type.SRV, Type.NS) else None
        if skip is None:
            return []
        targets = dict.fromkeys(record.rdata[skip:] for record in records)
        return [
            Record(target, rtype, self.ttl, address)
            for target in targets
            for rtype in (Type.A, Type.AAAA)
            for address in (self._rrsets(target) or {}).get(rtype, ())
        ]

    def _soa(self, zone: bytes) -> Record:
        rdata = soa_rdata(self._nameserver, self._contact, serial=self.serial & 0xFFFFFFFF, minimum=self.ttl)
        return Record(zone, Type.SOA, self.ttl, rdata)
