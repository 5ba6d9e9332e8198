"""The base class of the errors that `provision` and `federate` report without a traceback."""


class CommandError(Exception):
    """
    An expected failure of a command: what failed, why, and what to do next.

    The command line prints the message and exits with `exit_code`.
    """

    exit_code: int

    def __init__(self, what: str, *, why: str, next_step: str) -> None:
        super().__init__(what)
        self.what, self.why, self.next_step = what, why, next_step

    def __str__(self) -> str:
        return f"{self.what}: {self.why.rstrip('.')}. {self.next_step}"
