"""Backs up and restores a federation, on this host or on dedicated hosts. The caller holds the lock."""

import asyncio
import contextlib
from collections.abc import Sequence
from pathlib import Path

from cluster.machinery.status_errors import ApiError
from federation.errors import UnfitHostError, WrongInputError
from federation.host.home import FederationConfig, Home
from federation.host.lifecycle.choose import deployment_of
from federation.host.lifecycle.sequences import set_sequences
from federation.membership.ownership.mark import RESTORED
from federation.provisioning import ProgressCallback


def backup(home: Home, output: Path | None, report: ProgressCallback, more: Sequence[str] = ()) -> Path:
    """Back up the federation while it runs, and return the file. Raises FederateError."""
    home.require()
    deployment = deployment_of(home, report, more)
    if output is not None and output.exists():
        raise WrongInputError(
            f"{output} already exists", why="a backup is never overwritten", next_step="Specify another file."
        )
    try:
        file = deployment.write_backup(output)
    except OSError as error:
        raise UnfitHostError(
            f"cannot back up federation {home.name}", why=str(error), next_step="Check the paths and the free space."
        ) from error
    # The members copy the new sequence, so that they notice this backup however it is restored. If the federation is
    # stopped, its first write does the same.
    with contextlib.suppress(ApiError, TimeoutError):
        if deployment.may_be_running():
            asyncio.run(set_sequences(home, lambda stored: stored if stored == RESTORED else stored + 1))
    return file.absolute()


def restore(
    home: Home, file: Path, report: ProgressCallback, more: Sequence[str] = (), key_file: Path | None = None
) -> FederationConfig:
    """Restore the federation with writes held. A local one need not exist any more. Raises FederateError."""
    return deployment_of(home, report, more).restore(file, key_file)
