"""The kept settings of clusters that earlier versions created, and that have not been upgraded."""

from inventory.kept_model import KeptSettings

FIRST = KeptSettings(
    earlier={
        "hardening": "none",
        "audit": False,
        "feature_gates": False,
        "image_verification": "NeverVerify",
        "addon_subdirectories": False,
    }
)
"""A cluster from before the first default that differed."""
OF_0_6 = KeptSettings(
    earlier={
        "hardening": "standard",
        "audit": True,
        "feature_gates": True,
        "image_verification": "NeverVerifyPreloadedImages",
        "addon_subdirectories": True,
        "certificate_renewal": "cluster",
        "cis_pod_security": "baseline",
        "overlay_sources": "nodes",
        "shutdown_grace_period": "60s",
    }
)
