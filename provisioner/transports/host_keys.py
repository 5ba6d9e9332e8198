"""Edit the pinned host keys in the content of a known_hosts file. No I/O."""

from collections.abc import Mapping


def with_pin(known: str, hostname: str, key_type: str, key: str) -> str:
    """
    Return the content `known` with this base64 key as the only one of the host. Other lines are kept.

    `hostname` is an address, or `[address]:port` if the port is not 22.
    """
    return with_pins(known, {hostname: f"{key_type} {key}"})


def with_pins(known: str, keys: Mapping[str, str]) -> str:
    """Like `with_pin` for several hosts. `keys` maps each hostname to a key type and a key, separated by a space."""
    kept = [line for line in known.splitlines() if keys.keys().isdisjoint(_names_in(line))]
    return "".join(f"{line}\n" for line in (*kept, *(f"{hostname} {key}" for hostname, key in keys.items())))


def with_additional_pin(known: str, hostname: str, key_type: str, key: str) -> str:
    """Return the content `known` with this key accepted besides the host's other keys."""
    if is_pinned(known, hostname, key):
        return known
    return "".join(f"{line}\n" for line in (*known.splitlines(), f"{hostname} {key_type} {key}"))


def pins_of(known: str, hostname: str) -> list[list[str]]:
    """Return the type, the key and the words of the comment for each of the host's keys."""
    return [line.split()[1:] for line in known.splitlines() if hostname in _names_in(line)]


def pins_by_host(known: str) -> dict[str, list[list[str]]]:
    """Return `pins_of` for every hostname, in one pass over the file."""
    pins: dict[str, list[list[str]]] = {}
    for line in known.splitlines():
        for hostname in _names_in(line):
            pins.setdefault(hostname, []).append(line.split()[1:])
    return pins


def is_pinned(known: str, hostname: str, key: str) -> bool:
    return any(pin[1:2] == [key] for pin in pins_of(known, hostname))


def without_pin(known: str, hostname: str) -> str:
    """The file without that host's keys."""
    return "".join(f"{line}\n" for line in known.splitlines() if hostname not in _names_in(line))


def _names_in(line: str) -> list[str]:
    return line.partition(" ")[0].split(",")
