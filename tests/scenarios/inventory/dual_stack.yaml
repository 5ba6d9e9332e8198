# A host without an IPv6 address, one inside the service CIDR, and one that lists IPv6 first.
inventory: |
  hosts:
    - {name: a, address: "192.0.2.1,2001:db8::1"}
    - {name: b, address: 192.0.2.2}
    - {name: c, address: "192.0.2.3,fd00:10:96::3"}
    - {name: d, address: "2001:db8::4,192.0.2.4"}
  network: {pod_cidr: "10.244.0.0/16,fd00:10:244::/56", service_cidr: "10.96.0.0/16,fd00:10:96::/112"}
faults:
  - "3:15: hosts[1].address: 192.0.2.2 is not dual-stack, but the cluster is; specify IPv4 and IPv6, e.g. 192.0.2.11,2001:db8::11"
  - "4:15: hosts[2].address: fd00:10:96::3 is within service_cidr fd00:10:96::/112; host addresses must be outside it"
  - "5:15: hosts[3].address: 2001:db8::4,192.0.2.4 is not dual-stack, but the cluster is; specify IPv4 and IPv6, e.g. 192.0.2.11,2001:db8::11"
