# A duplicate key is an error, although YAML parsers silently use the second value.
inventory: |
  name: a
  name: b
  hosts: [{name: a, address: 192.0.2.1}]
faults:
  - "2:1: name: duplicate key"
