import pytest

from cluster.kubelet.resources.resource_claims import (
    DevicesMissing,
    PreparedClaim,
    PreparedDevice,
    cdi_devices,
    claim_names,
    drivers_of,
)

POD = {"metadata": {"namespace": "shop", "name": "render", "uid": "p1"}}
USED = {"reservedFor": [{"uid": "p1"}], "allocation": {"devices": {"results": [{"driver": "gpu.example.com"}]}}}
OWNED = {"ownerReferences": [{"uid": "p1", "controller": True}]}


def claim(status, **metadata):
    return {"metadata": {"namespace": "shop", "name": "gpu", "uid": "c1", **metadata}, "status": status}


def pod(requested, statuses=()):
    return {
        **POD,
        "spec": {"resourceClaims": [{"name": "a", **requested}]},
        "status": {"resourceClaimStatuses": statuses},
    }


@pytest.mark.parametrize(
    ("wanted", "statuses", "stored", "message"),
    [
        ({"resourceClaimName": "gpu"}, [], None, "fetch ResourceClaim gpu: .* not found"),
        ({"resourceClaimName": "gpu"}, [], claim({}), "is not allowed to use ResourceClaim gpu"),
        ({"resourceClaimName": "gpu"}, [], claim({"reservedFor": [{"uid": "p1"}]}), "ResourceClaim gpu: not allocated"),
        ({"resourceClaimTemplateName": "gpus"}, [], None, "ResourceClaim not created yet"),
        (
            {"resourceClaimTemplateName": "gpus"},
            [{"name": "a", "resourceClaimName": "gpu"}],
            claim(USED),
            "was not created for Pod shop/render",
        ),
    ],
)
def test_no_pod_starts_without_the_device_it_claims(wanted, statuses, stored, message):
    with pytest.raises(DevicesMissing, match=message):
        [drivers_of(POD, stored, requested) for requested in claim_names(pod(wanted, statuses))]


def test_the_drivers_of_a_claim_are_those_of_its_devices():
    [requested] = claim_names(pod({"resourceClaimTemplateName": "gpus"}, [{"name": "a", "resourceClaimName": "gpu"}]))

    assert drivers_of(POD, claim(USED, **OWNED), requested) == {"gpu.example.com"}


def test_deliberately_omitted_claim_does_not_block_pod():
    assert list(claim_names(pod({"resourceClaimTemplateName": "gpus"}, [{"name": "a"}]))) == []


@pytest.mark.parametrize(
    ("uses", "given"),
    [
        ([], ()),
        ([{"name": "a"}], ("x/gpu=0", "x/gpu=1", "x/all=1")),
        ([{"name": "a", "request": "one"}], ("x/gpu=0", "x/all=1")),
        ([{"name": "a", "request": "two"}], ("x/gpu=1", "x/all=1")),
        ([{"name": "a", "request": "one"}, {"name": "a", "request": "two"}], ("x/gpu=0", "x/all=1", "x/gpu=1")),
    ],
)
def test_a_container_gets_the_devices_of_the_requests_that_it_names(uses, given):
    devices = [
        PreparedDevice(["one"], ["x/gpu=0"]),
        PreparedDevice(["two/large"], ["x/gpu=1"]),
        PreparedDevice([], ["x/all=1"]),
    ]
    prepared = PreparedClaim("shop", "gpu", "c1", {"x"}, {"p1"}, devices, True)

    assert cdi_devices({"resources": {"claims": uses}}, pod({"resourceClaimName": "gpu"}), [prepared]) == given
