"""Searches the small worlds whose description has all the given words, and prints each broken rule with its history."""

import argparse
import sys

from tests.federations.small_worlds.search import Search
from tests.federations.small_worlds.worlds import worlds


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", help="for example: cold StatefulSet:db/db@second")
    parser.add_argument("--deep", action="store_true", help="follow the histories with two faults or requests")
    arguments, has_failed = parser.parse_args(), False
    for name, world in worlds().items():
        if set(arguments.words) <= set(name.split()):
            search = Search(world, deep=arguments.deep).run()
            print(f"{name}: {len(search.states)} states", *search.violations.values(), sep="\n", flush=True)
            has_failed |= bool(search.violations)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
