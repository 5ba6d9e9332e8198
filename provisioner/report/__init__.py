"""An HTML report of the runs on a cluster."""
