"""The values, variables and catalog of ingress-nginx annotations. No I/O."""
