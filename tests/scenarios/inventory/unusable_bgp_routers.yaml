# BGP routers that the hosts cannot peer with.
inventory: |
  hosts: [{name: a, address: 192.0.2.1}]
  bgp:
    asn: 64512
    routers:
      - {address: 192.0.2.1, asn: 64500}
      - {address: "2001:db8::1", asn: 64500}
faults:
  - "5:8: bgp.routers[0].address: 192.0.2.1 is a host's address; specify the router's address"
  - "6:8: bgp.routers[1].address: no host has an address in the same IP family as 2001:db8::1"
