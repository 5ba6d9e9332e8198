"""A cluster's AWS resources, their deletion order, and their cost."""

from inventory.sources.cloud import CloudSettings, cloud_cluster
from provisioner.machines.aws.cluster_resources import KINDS, machine_resources, network_resources
from provisioner.machines.cloud.changes import missing, removal_order
from provisioner.machines.cloud.costs import monthly_cost
from provisioner.machines.cloud.driver import CloudResource, ExistingResource

SETTINGS = CloudSettings(
    cluster_id="0",
    region="r",
    zones=("r-a", "r-b", "r-c"),
    instance_type="t3.medium",
    image="ami-1",
    admin_cidrs=("192.0.2.0/24",),
)
SPEC = cloud_cluster("prod", 5, SETTINGS, "/key")
NETWORK = network_resources(SPEC, SETTINGS)


def allowed(group: str, port: int) -> set[str]:
    """Return the sources that may reach this TCP port on the group's hosts."""
    [rules] = [thing.settings["rules"] for thing in NETWORK if thing.name == f"rules/{group}"]
    sources: set[str] = set()
    for rule in rules:
        first, last = rule.get("ports", (0, 65535))
        if rule["protocol"] in ("tcp", "-1") and first <= port <= last:
            sources |= {*rule.get("from_groups", ()), *rule.get("from_networks", ())}
    return sources


def test_etcd_is_closed_to_workers_and_node_ports_to_the_world() -> None:
    assert allowed("control", 2379) == allowed("control", 2380) == {"control"}
    assert allowed("control", 10250) == {"control", "workers"}
    assert allowed("workers", 30000) == {"control", "workers"}
    assert "192.0.2.0/24" in allowed("control", 22) & allowed("workers", 22) & allowed("entry", 6443)


def test_terminating_machines_are_recreated() -> None:
    desired = [CloudResource("machine/a"), CloudResource("machine/b"), CloudResource("machine/c")]

    existing = {"machine/a": ExistingResource("1"), "machine/b": ExistingResource("2", "leaving")}

    assert [thing.name for thing in missing(desired, existing)] == ["machine/b", "machine/c"]


def test_resources_are_deleted_before_their_dependencies() -> None:
    names = [thing.name for thing in NETWORK] + ["machine/prod-1"]

    order = [group[0].partition("/")[0] for group in removal_order(names, KINDS)]

    assert order.index("machine") < order.index("group") < order.index("vpc")
    assert order.index("listener") < order.index("targets")
    assert order.index("rules") < order.index("group")
    assert order[-1] == "vpc"


def test_cost_estimate_lists_what_it_excludes() -> None:
    machines = [thing for host in SPEC.hosts for thing in machine_resources(host, SETTINGS, "")]
    strange = [CloudResource("machine/x", {"type": "x9.huge", "gib": 20})]

    assert monthly_cost([*NETWORK, *machines]).startswith("about 205 USD per month (machines 152,")
    assert "price of x9.huge is unknown" in monthly_cost(strange)
    assert monthly_cost([CloudResource("vpc")]) == ""
