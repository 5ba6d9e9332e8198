# A single-host cluster, for experiments and for sites with only one machine.
name: small
hosts:
  - name: only
    address: 192.0.2.10
