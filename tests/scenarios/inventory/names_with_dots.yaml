# A Node's name is a DNS subdomain of dot-separated labels. Its certificate limits it to 52 characters.
inventory: |
  hosts:
    - {name: m1.example.com, address: 192.0.2.1}
    - {name: m1..example.com, address: 192.0.2.2}
    - {name: m1.example.com., address: 192.0.2.3}
    - {name: m1.-example.com, address: 192.0.2.4}
faults:
  - '3:6: hosts[1].name: "m1..example.com" is not allowed; expected dot-separated labels of lower-case letters, digits and hyphens, at most 63 characters in total'
  - '4:6: hosts[2].name: "m1.example.com." is not allowed; expected dot-separated labels of lower-case letters, digits and hyphens, at most 63 characters in total'
  - '5:6: hosts[3].name: "m1.-example.com" is not allowed; expected dot-separated labels of lower-case letters, digits and hyphens, at most 63 characters in total'
