"""
Decide whether a stream is compressed. Pure.

Compressing manages about 80 MB a second, and takes a whole core from the node's Pods. So a long stream does without it
while its link is clearly faster. The first window is always compressed, and with it all of a routine update.
"""

WINDOW_FRAMES = 32
"""More than the buffers on the way hold, so that a window shows the speed of the link."""
_CLEARLY, _WEIGHT = 1.5, 0.25


class Compression:
    def __init__(self) -> None:
        self.is_on = True
        self._frames, self._worked, self._waited = 0, 0.0, 0.0
        self._seconds: dict[bool, float] = {}
        """The moving average of the time of a window, with and without compression."""

    def record(self, worked: float, waited: float) -> None:
        """Take the seconds for making a frame, and those until its reader wanted the next one."""
        self._frames, self._worked, self._waited = self._frames + 1, self._worked + worked, self._waited + waited
        if self._frames < WINDOW_FRAMES:
            return
        seconds = self._worked + self._waited
        self._seconds[self.is_on] = _WEIGHT * seconds + (1 - _WEIGHT) * self._seconds.get(self.is_on, seconds)
        if False in self._seconds:
            self.is_on = _CLEARLY * self._seconds[False] > self._seconds[True]
        else:
            self.is_on = self._waited > self._worked
        self._frames, self._worked, self._waited = 0, 0.0, 0.0
