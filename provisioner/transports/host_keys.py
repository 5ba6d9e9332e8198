"""Edit the pinned host keys in the content of a known_hosts file. No I/O."""


def with_pin(known: str, hostname: str, key_type: str, key: str) -> str:
    """
    Return the content `known` with this base64 key as the only one of the host. Other lines are kept.

    `hostname` is an address, or `[address]:port` if the port is not 22.
    """
    kept = [line for line in known.splitlines() if not _is_of(line, hostname)]
    return "".join(f"{line}\n" for line in (*kept, f"{hostname} {key_type} {key}"))


def with_additional_pin(known: str, hostname: str, key_type: str, key: str) -> str:
    """Return the content `known` with this key accepted besides the host's other keys."""
    if is_pinned(known, hostname, key):
        return known
    return "".join(f"{line}\n" for line in (*known.splitlines(), f"{hostname} {key_type} {key}"))


def pins_of(known: str, hostname: str) -> list[list[str]]:
    """Return the type, the key and the words of the comment for each of the host's keys."""
    return [line.split()[1:] for line in known.splitlines() if _is_of(line, hostname)]


def is_pinned(known: str, hostname: str, key: str) -> bool:
    return any(pin[1:2] == [key] for pin in pins_of(known, hostname))


def without_pin(known: str, hostname: str) -> str:
    """The file without that host's keys."""
    return "".join(f"{line}\n" for line in known.splitlines() if not _is_of(line, hostname))


def _is_of(line: str, hostname: str) -> bool:
    return hostname in line.partition(" ")[0].split(",")
