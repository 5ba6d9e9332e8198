"""Obtains and renews the certificates of Ingresses and Gateways with ACME, for a cluster or a federation."""
