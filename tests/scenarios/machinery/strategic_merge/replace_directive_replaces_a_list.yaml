# One item with $patch: replace replaces the entire list.
resource: pods
doc: {spec: {containers: [{name: one}, {name: two}]}}
patch: {spec: {containers: [{name: three}, {$patch: replace}]}}
expect: {spec: {containers: [{name: three}]}}
