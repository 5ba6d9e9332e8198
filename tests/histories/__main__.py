"""
`python -m tests.histories`: record a history under fault injection and check it. Exits with 1 on a violation.

`--bug NAME` first injects one of `planted.BUGS`, to verify that the checkers detect it.
"""

import argparse
import asyncio
import sys
import time
from collections import Counter

from tests.histories.run import Settings, run


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.histories")
    parser.add_argument("--operations", type=int, default=4000)
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--apiservers", type=int, default=3)
    parser.add_argument("--workers", type=int, default=1, help="processes of each API server")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--bug", default="")
    parser.add_argument("--calm", action="store_true", help="no kills and pauses")
    arguments = parser.parse_args()
    settings = Settings(
        operations=arguments.operations,
        clients=arguments.clients,
        apiservers=arguments.apiservers,
        workers=arguments.workers,
        seed=arguments.seed,
        bug=arguments.bug,
        trouble=not arguments.calm,
    )
    began = time.monotonic()
    history, findings = asyncio.run(run(settings))
    statuses = Counter(f"{op.verb} {op.status or 'unknown'}" for op in history.operations)
    print(", ".join(f"{number} {what}" for what, number in sorted(statuses.items())))
    events = sum(len(session.events) for session in history.watches)
    print(f"{len(history.watches)} watches told {events} events of {len(history.log)} changes")
    print("; ".join(history.trouble) or "no trouble")
    for finding in findings[:20]:
        print(f"WRONG: {finding}")
    print(
        f"{len(history.operations)} operations, {len(findings)} violations, seed {settings.seed}, "
        f"{time.monotonic() - began:.0f} s"
    )
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
