"""What hosts report about themselves, so that the cluster finds their problems without SSH."""
