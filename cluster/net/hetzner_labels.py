"""The labels by which the provisioner and the controllers find each other's resources on Hetzner."""

CLUSTER_LABEL = "hanse/cluster-id"
"""On the resources that the provisioner creates."""
OWNER_LABEL = "hanse/service-of"
"""The cluster's ID on the load balancer of a Service."""
SERVICE_LABEL = "hcloud-ccm/service-uid"
"""The Service's UID on its load balancer. Hetzner's cloud controller manager uses the same label."""
