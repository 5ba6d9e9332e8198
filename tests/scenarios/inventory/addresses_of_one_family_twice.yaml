# Two comma-separated values must be of different IP families.
inventory: |
  hosts:
    - {name: a, address: "192.0.2.3,192.0.2.4"}
  network: {pod_cidr: "10.244.0.0/16,10.245.0.0/16", service_cidr: "10.96.0.0/16,fd00::"}
faults:
  - '2:15: hosts[0].address: "192.0.2.3,192.0.2.4" has two values of the same IP family; specify one value, or one IPv4 and one IPv6'
  - '3:11: network.pod_cidr: "10.244.0.0/16,10.245.0.0/16" has two values of the same IP family; specify one value, or one IPv4 and one IPv6'
