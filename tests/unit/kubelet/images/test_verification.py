"""The settings and names on which the verification of image credentials depends."""

import pytest

from cluster.api.image_references import stored_name
from cluster.kubelet.configuration import SettingsError, from_configuration

POLICY, ALLOWLIST = "imagePullCredentialsVerificationPolicy", "preloadedImagesVerificationAllowlist"
GATE_OFF = {"featureGates": {"KubeletEnsureSecretPulledImages": False}}


@pytest.mark.parametrize(
    ("reference", "stored"),
    [
        ("nginx", "docker.io/library/nginx:latest"),
        ("index.docker.io/nginx:1", "docker.io/library/nginx:1"),
        ("r.test:5000/a/b", "r.test:5000/a/b:latest"),
        ("r.test/a:1@sha256:00", "r.test/a@sha256:00"),
    ],
)
def test_stored_name(reference, stored):
    assert stored_name(reference) == stored


def test_configuration():
    settings = from_configuration({POLICY: "NeverVerifyAllowlistedImages", ALLOWLIST: ["r.test/*", "r.test:1/a"]})
    assert settings["image_verification_allowlist"] == ("r.test/*", "r.test:1/a")
    assert from_configuration(GATE_OFF)["image_verification_policy"] == "NeverVerify"


@pytest.mark.parametrize(
    "document",
    [
        {POLICY: "Never"},
        {POLICY: "AlwaysVerify", **GATE_OFF},
        {ALLOWLIST: ["r.test/a"]},
        *(
            {POLICY: "NeverVerifyAllowlistedImages", ALLOWLIST: [entry]}
            for entry in ("/*", "*/a", "a*", "a:1", " a", "")
        ),
    ],
)
def test_invalid_configuration(document):
    with pytest.raises(SettingsError, match="Verification"):
        from_configuration(document)
