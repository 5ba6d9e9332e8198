"""
The desired state of an nftables table and the minimal transaction to reach it. No I/O.

Each owner (a Service or a Pod) contributes elements, chains and sets. If two claim the same element, such as an
externalIP, the first by name wins until it is deleted. Unused chains and sets are emptied immediately and deleted in
the next transaction, because kernels before 6.2 cannot delete a chain together with the last element that refers to it.

Rules are written with IPv4 keywords and translated for IPv6 tables.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from cluster.machinery.objects import Key
from cluster.net.families import IPV4, Family

Element = tuple[str, str]
"""Map or set, and the key in it."""
Elements = dict[str, dict[str, str]]
"""Map or set -> key -> value; the value of a set's element is empty."""
_IPV4_KEYWORDS = re.compile(r"\bip(?= (?:saddr|daddr|to)\b)|\bipv4(?=_addr\b)")
_IPV6_KEYWORDS = {"ip": "ip6", "ipv4": "ipv6"}
_ELEMENT = re.compile(r"[A-Za-z0-9 .:/_-]*")
_RULE = re.compile(r"[A-Za-z0-9 .:/_@{},!=\[\]-]*")
_CHUNK = 2000  # elements per statement: nft parses long lists fastest, up to a point


@dataclass(slots=True)
class Rules:
    """The elements, chains and sets that one owner contributes."""

    elements: Elements = field(default_factory=dict)
    shared_chains: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """Chains that are named by their content, shared between owners and never deleted."""
    own_chains: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """Chains that are deleted with their last owner."""
    sets: dict[str, str] = field(default_factory=dict)
    """Set name -> declaration, in braces."""

    def put(self, table_map: str, key: str, value: str = "") -> None:
        """Add an element. Raises ValueError for text that could end it."""
        _check(_ELEMENT, key + value)
        self.elements.setdefault(table_map, {})[key] = value


class Table:
    """
    Call `put` for each change, then `transaction` for the script, then `applied` once the kernel accepted it.

    `base` is the static content of `table ip <name> { … }`.
    """

    def __init__(self, name: str, base: str, family: Family = IPV4) -> None:
        self.name = name
        self._family = family
        self._base = base
        self._rules: dict[Key, Rules] = {}
        self._with_chains: dict[Key, Rules] = {}
        """The few owners that have chains or sets, kept separately because every Pod can be an owner."""
        self._claims: dict[Element, dict[Key, str]] = {}
        self._touched: set[Element] = set()
        self._sent: dict[Element, str | None] = {}
        """The element changes in the last transaction. Owners may change again while it is being applied."""
        self._chains: dict[str, tuple[str, ...]] = {}
        self._in_kernel: dict[Element, str] | None = None
        """None if the kernel's state is unknown. The next transaction then replaces the entire table."""
        self._kernel_chains: dict[str, tuple[str, ...]] = {}
        self._kernel_sets: dict[str, str] = {}
        self._leaving: frozenset[str] = frozenset()
        self._next: tuple[dict[str, tuple[str, ...]], dict[str, str], frozenset[str]] = ({}, {}, frozenset())

    def put(self, key: Key, rules: Rules | None) -> None:
        """Replace the rules of one owner. None removes them. Raises ValueError for text that could end a rule."""
        if rules is not None:
            for lines in (*rules.shared_chains.values(), *rules.own_chains.values()):
                _check(_RULE, " ".join(lines))
        old = self._rules.pop(key, None)
        self._with_chains.pop(key, None)
        for element in _elements(old):
            self.release(key, element)
        if rules is None:
            return
        self._rules[key] = rules
        if rules.shared_chains or rules.own_chains or rules.sets:
            self._with_chains[key] = rules
        for element, value in _elements_with_values(rules):
            self._claim(key, element, value)

    def claim(self, key: Key, element: Element, value: str = "") -> None:
        """Add one element for an owner, in addition to those from `put`. Raises ValueError like `Rules.put`."""
        _check(_ELEMENT, element[1] + value)
        self._claim(key, element, value)

    def _claim(self, key: Key, element: Element, value: str) -> None:
        self._claims.setdefault(element, {})[key] = value
        self._touched.add(element)

    def release(self, key: Key, element: Element) -> None:
        claims = self._claims[element]
        claims.pop(key, None)
        self._touched.add(element)
        if not claims:
            del self._claims[element]

    def value(self, element: Element) -> str | None:
        claims = self._claims.get(element)
        return None if claims is None else claims[min(claims)]

    def invalidate(self) -> None:
        """Mark the kernel's state as unknown, so that the next transaction replaces the entire table."""
        self._in_kernel = None

    def transaction(self) -> str:
        """Return the nft script, empty if nothing changed. The changes count as pending until `applied`."""
        return in_family(self._transaction(), self._family)

    def _transaction(self) -> str:
        chains, sets = self._wanted_chains()
        if self._in_kernel is None:
            self._touched.clear()
            self._sent = {element: claims[min(claims)] for element, claims in self._claims.items()}
            return self._full_replacement(chains, sets)
        self._sent = {element: self.value(element) for element in (*self._sent, *self._touched)}
        self._touched.clear()
        added, removed = self._element_changes(self._in_kernel)
        table = f"{self._family.word} {self.name}"
        out = [f"add set {table} {n} {sets[n]}" for n in sets if n not in self._kernel_sets]
        changed = {name: lines for name, lines in chains.items() if self._kernel_chains.get(name) != lines}
        unused = [n for n in (*self._kernel_chains, *self._kernel_sets) if n not in chains and n not in sets]
        emptied = [name for name in unused if name not in self._leaving and name in self._kernel_chains]
        deleted = [name for name in unused if name in self._leaving]
        out += [f"add chain {table} {name}" for name in changed if name not in self._kernel_chains]
        out += [f"flush chain {table} {n}" for n in (*changed, *emptied) if n in self._kernel_chains]
        out += [f"add rule {table} {name} {line}" for name, lines in changed.items() for line in lines]
        out += _statements(table, "delete", [(element, "") for element in removed])
        out += _statements(table, "add", added)
        out += [f"delete {'chain' if n in self._kernel_chains else 'set'} {table} {n}" for n in deleted]
        leaving = frozenset(name for name in unused if name not in deleted)
        self._next = (
            {**chains, **{name: () for name in leaving if name in self._kernel_chains}},
            {**sets, **{name: self._kernel_sets[name] for name in leaving if name in self._kernel_sets}},
            leaving,
        )
        return "\n".join(out) + "\n" if out else ""

    def applied(self) -> None:
        """Record that the kernel accepted the last transaction."""
        if self._in_kernel is None:
            self._in_kernel = {}
        for element, value in self._sent.items():
            if value is None:
                self._in_kernel.pop(element, None)
            else:
                self._in_kernel[element] = value
        self._sent = {}
        self._kernel_chains, self._kernel_sets, self._leaving = self._next

    @property
    def replaced_sets(self) -> list[str]:
        """The owners' sets that the pending transaction deletes and creates again, without the kernel's elements."""
        return list(self._next[1]) if self._in_kernel is None else []

    @property
    def is_unknown(self) -> bool:
        """Whether the next transaction replaces the entire table."""
        return self._in_kernel is None

    @property
    def has_pending_deletions(self) -> bool:
        """Whether emptied chains or sets are waiting to be deleted by the next transaction."""
        return bool(self._leaving)

    def _wanted_chains(self) -> tuple[dict[str, tuple[str, ...]], dict[str, str]]:
        # Shared chains are kept: there are few, and another Service is likely to need them.
        for rules in self._with_chains.values():
            self._chains.update(rules.shared_chains)
        chains = dict(self._chains)
        sets: dict[str, str] = {}
        for rules in self._with_chains.values():
            chains.update(rules.own_chains)
            sets.update(rules.sets)
        return chains, sets

    def _element_changes(self, kernel: dict[Element, str]) -> tuple[list[tuple[Element, str]], list[Element]]:
        added: list[tuple[Element, str]] = []
        removed: list[Element] = []
        for element, wanted in self._sent.items():
            held = kernel.get(element)
            if wanted == held:
                continue
            if held is not None:
                removed.append(element)
            if wanted is not None:
                added.append((element, wanted))
        return sorted(added), sorted(removed)

    def _full_replacement(self, chains: dict[str, tuple[str, ...]], sets: dict[str, str]) -> str:
        table = f"{self._family.word} {self.name}"
        self._next = (chains, sets, frozenset())
        parts = [
            f"add table {table}",
            f"delete table {table}",
            f"table {table} {{",
            self._base,
        ]
        parts += [f"  set {name} {body}" for name, body in sets.items()]
        parts += [f"  chain {name} {{ }}" for name in chains]
        parts.append("}")
        parts += [f"add rule {table} {name} {line}" for name, lines in chains.items() for line in lines]
        parts += _statements(table, "add", sorted((element, value or "") for element, value in self._sent.items()))
        return "\n".join(parts) + "\n"


def in_family(text: str, family: Family) -> str:
    """Translate a script that is written with IPv4 keywords."""
    return text if family is IPV4 else _IPV4_KEYWORDS.sub(lambda match: _IPV6_KEYWORDS[match[0]], text)


def _check(allowed: re.Pattern[str], text: str) -> None:
    if not allowed.fullmatch(text):
        raise ValueError(f"{text[:200]!r} has a character that is not allowed in an nftables rule")


def _elements(rules: Rules | None) -> Iterable[Element]:
    if rules is not None:
        for name, entries in rules.elements.items():
            for element_key in entries:
                yield name, element_key


def _elements_with_values(rules: Rules) -> Iterable[tuple[Element, str]]:
    for name, entries in rules.elements.items():
        for element_key, value in entries.items():
            yield (name, element_key), value


def _statements(table: str, verb: str, elements: Iterable[tuple[Element, str]]) -> list[str]:
    by_name: dict[str, list[str]] = {}
    for (name, element_key), value in elements:
        by_name.setdefault(name, []).append(f"{element_key} : {value}" if value else element_key)
    return [
        f"{verb} element {table} {name} {{ {', '.join(entries[start : start + _CHUNK])} }}"
        for name, entries in by_name.items()
        for start in range(0, len(entries), _CHUNK)
    ]
