"""Access to the cluster's Prometheus for authorized users."""
