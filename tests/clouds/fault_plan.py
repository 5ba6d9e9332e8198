"""
Decide which call to a simulated cloud fails.

    rejected   the call has no effect, and fails with an error that clients do not retry
    lost       the call takes effect, but the response is a server error
    outage     the call takes effect, but it and all later calls fail, as if the client had been killed
"""

EVERY_WRITE = -1
"""In place of a call number: each distinct request that changes something fails once."""


def is_write(call: str) -> bool:
    return not any(word in call for word in (":Describe", ":Get", ":List", ":Simulate", "GET "))


class FaultPlan:
    def __init__(self) -> None:
        self._calls: list[str] = []
        self._failed: set[str] = set()
        self._fault, self._at, self._is_down = "", 0, False

    def schedule(self, fault: str, at: int) -> list[str]:
        """End any outage, and schedule a fault at a call number. Returns the calls since the last time."""
        calls, self._calls = self._calls, []
        self._fault, self._at, self._is_down = fault, at, False
        return calls

    def fault_of(self, call: str, parameters: str, *, would_succeed: bool = True) -> str:
        """Count a call, and return its fault or "". During an outage, that is `rejected`."""
        # A first run that creates nothing keeps no state, so the next one sends different requests.
        is_spared = self._fault == "rejected" and not any(map(is_write, self._calls))
        self._calls.append(call)
        if self._is_down:
            return "rejected"
        is_new_write = would_succeed and is_write(call) and call + parameters not in self._failed
        if len(self._calls) != self._at and not (self._at == EVERY_WRITE and is_new_write and not is_spared):
            return ""
        self._failed.add(call + parameters)
        self._is_down = self._fault == "outage"
        return self._fault
