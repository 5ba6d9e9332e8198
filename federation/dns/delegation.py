"""Plans the NS and glue records with which a parent zone delegates the federation's zone. Pure."""

from collections.abc import Mapping, Sequence

from federation.dns.edits import Edit, edits_between, is_within, plain_record, values_of
from federation.dns.recordsets import RecordSet

TTL = 3600  # seconds


def delegation_records(zone: str, servers: Mapping[str, Sequence[str]]) -> list[RecordSet]:
    """`servers` has the addresses by name. The glue comes first, because some providers require it for NS records."""
    glue = [
        plain_record(name, rtype, TTL, (address for address in addresses if (":" in address) == (rtype == "AAAA")))
        for name, addresses in servers.items()
        for rtype in ("A", "AAAA")
        if is_within(name, zone)
    ]
    return [*(record for record in glue if record.targets), plain_record(zone, "NS", TTL, servers)]


def conflict(zone: str, wanted: Sequence[RecordSet], present: Sequence[RecordSet]) -> str:
    """
    Return why the parent's records in `zone` seem to be someone else's, or an empty string.

    A delegation cannot have an owner record below it. It is the federation's if it has one of its addresses.
    """
    if servers := _servers(zone, present):
        is_own = _addresses(wanted) & _addresses([record for record in present if record.name in servers])
        return "" if is_own else f"{zone} is delegated to other name servers: {', '.join(servers)}"
    own = {(record.name, record.targets) for record in wanted}
    hidden = sorted({record.name for record in present if (record.name, record.targets) not in own})
    return f"the parent zone has records that a delegation would hide: {', '.join(hidden[:10])}" if hidden else ""


def plan_delegation(
    zone: str, wanted: Sequence[RecordSet], present: Sequence[RecordSet], *, remove: bool
) -> list[Edit]:
    """Only the NS records of `zone` and the addresses of its name servers change. TTLs are left as they are."""
    servers = {*_servers(zone, present), *_servers(zone, wanted)}
    delegation = [record for record in present if (record.name, record.type) == (zone, "NS")]
    glue = [record for record in present if record.name in servers and record.type in ("A", "AAAA")]
    edits = edits_between([*delegation, *glue], () if remove else wanted)
    return [edit for edit in edits if values_of(edit.before) != values_of(edit.after)]


def _servers(zone: str, records: Sequence[RecordSet]) -> list[str]:
    return [value for record in records if (record.name, record.type) == (zone, "NS") for value in values_of(record)]


def _addresses(records: Sequence[RecordSet]) -> set[str]:
    return {value for record in records if record.type in ("A", "AAAA") for value in values_of(record)}
