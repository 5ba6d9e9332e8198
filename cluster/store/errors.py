"""Store errors, in a separate module so that callers can catch them without importing a store."""


class StoreError(Exception):
    """The store rejected a request or did not respond. If `ambiguous`, a write may still have been applied."""

    def __init__(self, message: str, *, ambiguous: bool = False, compacted: bool = False, full: bool = False) -> None:
        super().__init__(message)
        self.ambiguous = ambiguous
        self.compacted = compacted
        """Whether the requested revision has been compacted."""
        self.full = full
        """Whether the store is out of space and accepts only deletes."""

    @property
    def too_large(self) -> bool:
        """Whether the request exceeded the size limit. etcd has two messages for this, depending on the size."""
        return "request is too large" in str(self) or "message larger than max" in str(self)
