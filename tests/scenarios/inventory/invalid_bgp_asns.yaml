# Invalid and missing autonomous system numbers.
inventory: |
  hosts: [{name: a, address: 192.0.2.1}]
  bgp:
    asn: 0
    routers:
      - {address: 192.0.2.9}
faults:
  - "3:3: bgp.asn: 0 is not between 1 and 4294967294"
  - '5:7: bgp.routers[0]: "asn" is missing: The router''s autonomous system number.'
