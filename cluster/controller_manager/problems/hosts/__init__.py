"""The checks of nodes, of the control plane and of certificates."""
