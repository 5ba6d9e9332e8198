# Host addresses must be unique in both IP families, and the virtual address must be IPv4.
inventory: |
  hosts:
    - {name: a, address: "192.0.2.1,2001:db8::1"}
    - {name: b, address: "192.0.2.2,2001:DB8:0::1"}
  network: {pod_cidr: "10.244.0.0/16,fd00:10:244::/56", service_cidr: "10.96.0.0/16,fd00:10:96::/112"}
  control_plane: {virtual_address: "2001:db8::9"}
faults:
  - '3:15: hosts[1].address: "2001:db8::1" is already the address of hosts[0]'
  - "5:17: control_plane.virtual_address: 2001:db8::9 is not IPv4; the virtual address must be IPv4"
