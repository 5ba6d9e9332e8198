# Typos: each is reported with its position and a suggested correction.
inventory: |
  nmae: x
  hosts:
    - name: A
      adress: 192.0.2.1
      roles: [maste]
  network: {pod_network: vxlam, node_mask_size: "24"}
faults:
  - '1:1: nmae: unknown key; did you mean "name"?'
  - '3:5: hosts[0].name: "A" is not allowed; write lower-case letters, digits and hyphens, in parts between dots, 63 characters in all'
  - '3:5: hosts[0]: "address" is missing: IP address at which all others reach the host.'
  - '4:5: hosts[0].adress: unknown key; did you mean "address"?'
  - '5:13: hosts[0].roles[0]: "maste" is not known; did you mean "master"?'
  - '6:11: network.pod_network: "vxlam" is not known; did you mean "vxlan"?'
  - "6:31: network.node_mask_size: '24' is not a whole number"
