"""
What must hold before an application continues from a copy of its data, on another node or in another cluster. Pure.

The promotion of a replica and a federation's failover use these same terms.
"""

from enum import StrEnum


class Proof(StrEnum):
    """Why the application could start on other files without writing to two copies."""

    NOT_RECORDED = ""
    """An earlier release has made the switch."""
    NO_WRITER = "NoWriter"
    """No cluster had the data, or the application has stayed on its claims."""
    STOPPED = "Stopped"
    """It was seen to stop where the data was."""
    LEASE_ENDED = "LeaseEnded"
    WAIVED = "Waived"
    """A person has accepted the risk: with a waiver, or with a policy that has no fencing."""

    @property
    def may_leave_writes(self) -> bool:
        """Whether the application may have written after its files were last read."""
        return self in (Proof.LEASE_ENDED, Proof.WAIVED)


class Safeguard(StrEnum):
    """What a person can waive."""

    FENCING = "Fencing"
    """The application starts only when it has stopped where the data was."""
    LOSS_LIMIT = "LossLimit"
    """It starts neither from data that is older than the limit, nor while newer data may yet become usable."""
    LAST_WRITES = "LastWrites"
    """A cluster or a node that can be reached stops it and hands over its last writes."""
    ALL_CLAIMS = "AllClaims"
    """The backup or the copy has every claim that it needs."""
    STANDBY_CHECKS = "StandbyChecks"
    """The target has what it needs to start."""

    @property
    def option(self) -> str:
        """Its name in `--waive`, and in a replicated claim's annotation."""
        return self.name.lower().replace("_", "-")
