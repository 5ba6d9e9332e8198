# A Node's name is a DNS subdomain of dot-separated labels. Its certificate limits it to 52 characters.
inventory: |
  hosts:
    - {name: m1.example.com, address: 192.0.2.1}
    - {name: m1..example.com, address: 192.0.2.2}
    - {name: m1.example.com., address: 192.0.2.3}
    - {name: m1.-example.com, address: 192.0.2.4}
faults:
  - '3:6: hosts[1].name: "m1..example.com" is not allowed; write lower-case letters, digits and hyphens, in parts between dots, 63 characters in all'
  - '4:6: hosts[2].name: "m1.example.com." is not allowed; write lower-case letters, digits and hyphens, in parts between dots, 63 characters in all'
  - '5:6: hosts[3].name: "m1.-example.com" is not allowed; write lower-case letters, digits and hyphens, in parts between dots, 63 characters in all'
