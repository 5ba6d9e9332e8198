"""A claim of an in-tree class counts toward the limit of the CSI driver that will provision it."""

from cluster.scheduler.volumes.limits import Attached


def test_unbound_claim_counts_for_the_csi_driver():
    claim = {"metadata": {"name": "data", "uid": "u1"}, "spec": {"storageClassName": "gp2"}}
    attached = Attached(
        claim=lambda _: claim,
        volume=lambda _: None,
        storage_class=lambda _: {"provisioner": "kubernetes.io/aws-ebs"},
        csi_node=lambda _: None,
        attachments=lambda _: (),
    )
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    pod = {"metadata": {"name": "web", "namespace": "lab"}, "spec": {"volumes": volumes}}
    assert [driver for driver, _ in attached.handles(pod)] == ["ebs.csi.aws.com"]
