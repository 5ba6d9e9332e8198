"""This process's share of the limits that apply to the whole server. Only a worker process has less than all."""

_index, _count = 0, 1


def assign(index: int, count: int) -> None:
    """Make this process one of `count` workers. Call it before the server is created."""
    global _index, _count
    _index, _count = index, count


def processes() -> int:
    return _count


def of(total: int) -> int:
    """Return this process's part of a limit. The parts add up to the total, except that each is at least 1."""
    return max((total + _count - 1 - _index) // _count, min(total, 1))
