"""The threshold for the mass-deletion guard. Pure."""

DELETIONS_ALWAYS_ALLOWED = 20
DELETED_SHARE = 0.1


def deletions_need_confirmation(deletions: int, held: int) -> bool:
    """
    Return whether a plan deletes so many objects in one member that an operator must confirm it.

    The threshold is more than a tenth of the `held` objects and more than twenty, so small members are not blocked by
    every change.
    """
    return deletions > DELETIONS_ALWAYS_ALLOWED and deletions > held * DELETED_SHARE


def why_deletions_wait(cluster: str, deletions: int, held: int) -> str:
    """Return the message for the DeletionsWait condition."""
    return (
        f"{deletions} of the {held} objects in cluster {cluster} would be deleted, more than a tenth; "
        "annotate the Cluster with federation.hanse.io/confirm-deletions to proceed"
    )
