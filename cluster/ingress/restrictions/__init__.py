"""Find the annotations of any ingress controller that may restrict access. No I/O."""
