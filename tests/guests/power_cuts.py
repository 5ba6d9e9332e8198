"""Cut the power of a guest at random moments of an operation, and repeat an operation that was interrupted."""

import concurrent.futures
import random
import time
from collections.abc import Callable, Iterator, Sequence

from tests.guests.sites import GuestSite
from tests.seeds import SEED

Attempt = Callable[[], str]
"""Runs an operation, and returns its error, or "" if it has reported success."""
_CUTS_IN_A_ROW = 3


class PowerCuts:
    """The cuts during one kind of operation. `victims` are the numbers of the hosts that take turns to lose power."""

    def __init__(self, site: GuestSite, name: str, victims: Sequence[int], count: int) -> None:
        self._site, self._name, self._random = site, name, random.Random(f"{name} {SEED}")
        self._victims = [victims[number % len(victims)] for number in range(count)]
        self._seconds: float | None = None

    def rounds(self) -> Iterator[int]:
        """Yield the number of each operation that the test has to `complete`, until all cuts are made."""
        number = 0
        while self._victims:
            yield (number := number + 1)

    def complete(self, attempt: Attempt, wait_for_return: Callable[[], object] = lambda: None) -> None:
        """
        Repeat an operation until it reports success, and cut the power up to three times meanwhile.

        The very first cut comes as soon as the operation has succeeded, which shows whether it has synced its results.
        It also measures the duration, from which the later moments are drawn.
        """
        left = min(_CUTS_IN_A_ROW, len(self._victims))
        while True:
            made, error = self._attempt_with_cuts(attempt, left)
            self._log(f"says: {error[-600:] or 'success'}")
            assert made or not error, f"the {self._name} failed without a cut: {error}"
            left -= made
            wait_for_return()
            if not error:
                return

    def _attempt_with_cuts(self, attempt: Attempt, most: int) -> tuple[int, str]:
        """Return the number of cuts, and the error. An operation that waits for the host's return can get several."""
        made, moment, has_ended = 0, 0.0, False
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            running = pool.submit(attempt)
            while made < most and not has_ended:
                began = time.monotonic()
                delay = self._seconds and self._random.uniform(0, max(1.1 * self._seconds - moment, 0))
                has_ended = bool(concurrent.futures.wait([running], delay).done)
                if has_ended and running.result():
                    break
                made, moment = made + 1, moment + time.monotonic() - began
                self._site.hosts.cut_power(victim := self._victims.pop(0))
                self._seconds = self._seconds or moment
                self._log(f"{'has ended' if has_ended else 'runs'} after {moment:.1f} s, and n{victim} loses power")
                self._site.hosts.power_on(victim)
        return made, running.result()

    def _log(self, text: str) -> None:
        print(f"{time.strftime('%X')} the {self._name} {text}", flush=True)
