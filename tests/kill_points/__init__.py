"""Kill or interrupt commands at arbitrary points and check that they still converge."""
