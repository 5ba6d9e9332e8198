"""Errors of building a release."""

from provisioner.errors import ProvisionError


class BundleBuildError(ProvisionError):
    """The release cannot be built on this machine."""


class DownloadError(ProvisionError):
    """A file could not be downloaded, or failed verification."""


class FileMissingError(DownloadError):
    """The server reported that it does not have the file."""
