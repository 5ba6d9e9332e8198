"""
Versions of the defaults.

A cluster records the version that was current when it was created and keeps those defaults, so that a new version of
Hanse never changes its behavior unasked. An inventory field overrides the default in either direction.
"""

from typing import Final

AUDIT_LOG: Final = 1
"""From this version on, the apiserver writes an audit log."""

HARDENING: Final = 1
"""From this version on, the hardening profile is `standard`."""

ADDON_SUBFOLDERS: Final = 2
"""From this version on, an addon directory includes its subdirectories."""

SECURITY_GATES: Final = 3
"""From this version on, kubelets verify image credentials, and the apiserver's feature gates are enabled."""

CURRENT: Final = 3
"""The version for new clusters. Clusters that were created before versions were recorded have version 0."""
