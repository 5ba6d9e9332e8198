"""A view of the cluster's zone in which the names of some namespaces lead to the Services of others. No I/O."""

from collections.abc import Mapping

from cluster.dns.clusterset import CLUSTERSET_DOMAIN
from cluster.dns.names import encode_name, is_below
from cluster.dns.wire import Answer, Record, Type
from cluster.dns.zone import Zone

_NAME_OFFSETS: Mapping[int, int] = {Type.CNAME: 0, Type.PTR: 0, Type.SRV: 6}
"""Where the name begins in the data of the records that end in one."""


class View:
    """Answers as if the Services of each value of `namespaces` were in the namespace that is its key."""

    def __init__(self, zone: Zone, namespaces: Mapping[str, str]) -> None:
        self._zone = zone
        self._to_actual: dict[bytes, bytes] = {}
        self._to_shown: dict[bytes, bytes] = {}
        for shown, actual in namespaces.items():
            suffix = encode_name(f"{actual}.svc.{zone.domain}")
            self._to_shown[suffix] = encode_name(f"{shown}.svc.{zone.domain}")
            self._to_actual |= {self._to_shown[suffix]: suffix, encode_name(f"{shown}.svc.{CLUSTERSET_DOMAIN}"): suffix}

    def compiled(self, key: bytes) -> Answer | None:
        """Return None, because the zone's compiled answers have the actual names."""
        del key
        return None

    def answer(self, name: bytes, qtype: int, key: bytes) -> Answer | None:
        """Return the answer for a name, or None if it is not in a served zone."""
        actual = _with_suffix(name, self._to_actual)

        def shown(record: Record) -> Record:
            owner, data = name if record.owner == actual else _with_suffix(record.owner, self._to_shown), record.rdata
            if (offset := _NAME_OFFSETS.get(record.type)) is not None:
                data = data[:offset] + _with_suffix(data[offset:], self._to_shown)
            return record._replace(owner=owner, rdata=data)

        answer = self._zone.answer(actual, qtype, actual + key[len(name) :])
        return None if answer is None else answer.rewritten(name, shown)


def _with_suffix(name: bytes, replacements: Mapping[bytes, bytes]) -> bytes:
    return next((name.removesuffix(old) + new for old, new in replacements.items() if is_below(name, old)), name)
