# A patch that only sets the order. Live items that it does not list keep their relative positions.
resource: pods
doc: {spec: {containers: [{name: a}, {name: s}, {name: b}]}}
patch: {spec: {$setElementOrder/containers: [{name: b}, {name: a}]}}
expect: {spec: {containers: [{name: s}, {name: b}, {name: a}]}}
