# The patch that kubectl apply sends when a container is removed from the manifest.
resource: pods
doc: {spec: {containers: [{name: c, image: "i:1", env: [{name: A, value: "1"}]}, {name: x, image: y}]}}
patch:
  spec:
    $setElementOrder/containers: [{name: c}]
    containers: [{image: "i:2", name: c}, {$patch: delete, name: x}]
expect: {spec: {containers: [{name: c, image: "i:2", env: [{name: A, value: "1"}]}]}}
