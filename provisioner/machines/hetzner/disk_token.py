"""The API token of Hetzner's CSI driver, which the operator creates and passes in the environment."""

import os
from collections.abc import Mapping

from provisioner.errors import InventoryError
from provisioner.machines.hetzner.session import TOKEN as OPERATOR_TOKEN

DRIVER_TOKEN = "HCLOUD_CSI_TOKEN"  # noqa: S105 - the name of a variable
SECRET_KEY = "token"  # noqa: S105 - the name of a key in the Secret


class DriverToken:
    """See `DiskCredentials`."""

    def check(self) -> None:
        self.issue()

    def is_current(self, stored: Mapping[str, bytes]) -> bool:
        return SECRET_KEY in stored and _given_token().encode() in (b"", stored[SECRET_KEY])

    def issue(self) -> Mapping[str, str]:
        if token := _given_token():
            return {SECRET_KEY: token}
        raise InventoryError(
            "--cloud-disks needs a Hetzner API token for the CSI driver",
            why=f"{DRIVER_TOKEN} is not set. Hetzner's API cannot create tokens, and Hanse does not copy "
            f"{OPERATOR_TOKEN} into a cluster",
            next_step=f"Create another read and write token in the project's console, and set {DRIVER_TOKEN} to it.",
        )

    def created(self) -> str:
        return ""

    def delete(self) -> None:
        """Keep the token, which belongs to the operator."""


def _given_token() -> str:
    return os.environ.get(DRIVER_TOKEN, "").strip()
