"""
Resources that controllers in a cluster created in its AWS account: volumes of claims and Service load balancers.

They are not in the journal, and are found by the tags that those controllers set.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from provisioner.machines.aws.observe import CLUSTER_TAG, THING_TAG, own_name
from provisioner.machines.aws.session import Session, every, filters_for, translate_errors
from provisioner.machines.cloud.costs import volume_cost
from provisioner.machines.cloud.driver import Leftover, Volume

_OF_CLAIM = "kubernetes.io/created-for/pvc/"
_TAG_BATCH_SIZE = 20  # resources per DescribeTags call


def volumes(session: Session, cluster: str, cluster_id: str, known: Collection[str]) -> list[Volume]:
    """Return the claim volumes that have this cluster's tag or whose IDs are in `known`. Raises CloudError."""
    ways: list[dict[str, Any]] = [
        {"Name": f"tag:{_cluster_tag(cluster)}", "Values": ["owned"]},
        {"Name": f"tag:{CLUSTER_TAG}", "Values": [cluster_id]},
        *filters_for("volume-id", known),
    ]
    by_id: dict[str, Volume] = {}
    with translate_errors("list volumes"):
        for way in ways:
            for volume in every(session.ec2, "describe_volumes", "Volumes", Filters=[way]):
                tags = {tag["Key"]: tag["Value"] for tag in volume.get("Tags", ())}
                if THING_TAG not in tags and volume["State"] != "deleting":
                    claim = [tags[_OF_CLAIM + part] for part in ("namespace", "name") if _OF_CLAIM + part in tags]
                    is_owned = tags.get(CLUSTER_TAG) == cluster_id
                    by_id[volume["VolumeId"]] = Volume(
                        volume["VolumeId"], volume["Size"], "/".join(claim), is_owned, volume_cost(volume["Size"])
                    )
    return [by_id[name] for name in sorted(by_id)]


def own_disks(session: Session, cluster_id: str, states: Collection[str]) -> list[Volume]:
    """Return the disks created with the cluster's instances. Raises CloudError."""
    owned = [{"Name": f"tag:{CLUSTER_TAG}", "Values": [cluster_id]}, {"Name": "tag-key", "Values": [THING_TAG]}]
    with translate_errors("list volumes"):
        return [
            Volume(volume["VolumeId"], volume["Size"], is_owned=True, cost=volume_cost(volume["Size"]))
            for volume in every(session.ec2, "describe_volumes", "Volumes", Filters=owned)
            if volume["State"] in states
        ]


def leftovers(session: Session, vpc: str, cluster: str, cluster_id: str) -> list[Leftover]:
    """Return leftover resources in deletion order. If `cluster` is empty, match only the ID tag. Raises CloudError."""
    elb, own = session.elb, own_name(cluster_id)
    with translate_errors("list load balancers"):
        balancers = _list_in_vpc(elb, "describe_load_balancers", "LoadBalancers", vpc)
        targets = _list_in_vpc(elb, "describe_target_groups", "TargetGroups", vpc)
        arns = [balancer["LoadBalancerArn"] for balancer in balancers if balancer["LoadBalancerName"] != own]
        arns += [target["TargetGroupArn"] for target in targets if target["TargetGroupName"] != own]
        tags = _tags(elb, arns)
        foreign = [{"Name": "vpc-id", "Values": [vpc]}, {"Name": "tag:elbv2.k8s.aws/cluster", "Values": [cluster]}]
        groups = every(session.ec2, "describe_security_groups", "SecurityGroups", Filters=foreign) if cluster else []
    owned = [arn for arn in arns if _belongs_to_cluster(tags.get(arn, {}), cluster, cluster_id)]
    remaining = [Leftover("targets" if ":targetgroup/" in arn else "load-balancer", arn) for arn in owned]
    return [*remaining, *(Leftover("group", group["GroupId"]) for group in groups)]


def _cluster_tag(cluster: str) -> str:
    return f"kubernetes.io/cluster/{cluster}"


def _belongs_to_cluster(tags: Mapping[str, str], cluster: str, cluster_id: str) -> bool:
    if CLUSTER_TAG in tags:
        return tags[CLUSTER_TAG] == cluster_id
    return (bool(cluster) and tags.get(_cluster_tag(cluster)) == "owned") or tags.get(
        "elbv2.k8s.aws/cluster"
    ) == cluster


def _list_in_vpc(client: Any, call: str, result_key: str, vpc: str) -> list[Any]:
    return [item for item in every(client, call, result_key) if item.get("VpcId") == vpc]


def _tags(elb: Any, arns: Sequence[str]) -> dict[str, dict[str, str]]:
    by_arn = {}
    for begin in range(0, len(arns), _TAG_BATCH_SIZE):
        for description in elb.describe_tags(ResourceArns=arns[begin : begin + _TAG_BATCH_SIZE])["TagDescriptions"]:
            by_arn[description["ResourceArn"]] = {tag["Key"]: tag["Value"] for tag in description["Tags"]}
    return by_arn
