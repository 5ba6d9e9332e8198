"""`lease-guard`: enforces the leases of protected applications on this node, without the kubelet and the runtime."""
