"""`host-maintenance`: a host's part in the maintenance window."""
