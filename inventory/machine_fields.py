"""The fields of `machines:` in an inventory. Each has the meaning of an option of `provision cluster`."""

from typing import Final

from inventory.field import Field
from inventory.model import Provider
from inventory.pool_fields import POOL, POOLS

_PROVIDERS = f"{', '.join(provider for provider in Provider if provider.makes_machines)} or the name of a plug-in"

MACHINES: Final = Field(
    kind="section",
    description="The machines that Hanse creates, instead of `hosts`. An omitted key keeps its current value.",
    section={
        "provider": Field(
            kind="string",
            default="local",
            pattern=rf"(?!{Provider.STATIC}$)[a-z][-a-z0-9]*",
            pattern_help=_PROVIDERS,
            description="Where the machines run.",
        ),
        "provider_options": Field(kind="values", description="The settings that only this provider has."),
        "count": Field(
            kind="integer", default=1, minimum=1, maximum=5000, description="Number of machines, without pools."
        ),
        "masters": Field(kind="integer", description="Number of masters. The default depends on `count`."),
        "etcd_members": Field(kind="integer", description="Number of etcd members. The default depends on `count`."),
        "pools": POOLS,
        "region": Field(kind="string", description="Cloud region, or the region label of local machines."),
        "zone": Field(kind="string", description="Zone label of local machines."),
        "zones": Field(kind="words", description="Cloud: the zones. Defaults to three that offer the instance type."),
        "instance_type": Field(
            kind="string",
            pattern=POOL["instance_type"].pattern,
            pattern_help=POOL["instance_type"].pattern_help,
            description="Cloud: instance type, optionally followed by comma-separated fallbacks.",
        ),
        "image": Field(
            kind="string",
            description="Cloud: debian-VERSION, ubuntu-VERSION, an image ID or, on a hypervisor, a qcow2 file.",
        ),
        "network": Field(kind="string", description="Cloud: CIDR of the host network."),
        "admin_cidrs": Field(kind="words", description="Cloud: CIDRs allowed to reach SSH and the API."),
        "ssh_via": Field(
            kind="string", choices=("public", "private"), description="Cloud: which addresses to connect to."
        ),
        "cloud_disks": Field(kind="boolean", description="Cloud: prepare the cluster for the cloud's CSI driver."),
        "spot_workers": Field(kind="boolean", description="AWS: run workers on Spot Instances."),
        "aws_profile": Field(kind="string", description="AWS: credentials profile."),
        "subnets": Field(kind="words", description="AWS: IDs of existing subnets, one per zone."),
        "private": Field(
            kind="string",
            choices=("nat", "none"),
            description="AWS: no public addresses; outbound traffic uses a NAT gateway or is not possible.",
        ),
        "dns_name": Field(kind="string", description="AWS: DNS name for the API, in a Route53 hosted zone."),
        "control_role": Field(
            kind="string",
            description="Cloud: the masters' access: `make` or an instance profile (AWS), `token` (Hetzner) or `none`.",
        ),
    },
)
