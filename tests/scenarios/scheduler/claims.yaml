# Pods whose devices are not available yet. Claims are looked up in `objects`.
- name: a device that cannot be allocated
  nodes: [{name: a}, {name: b, unschedulable: true}]
  objects:
    - {kind: ResourceClaim, name: gpu, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}}
    - {kind: DeviceClass, name: gpu}
  pod: &with_gpu {spec: {resourceClaims: [{name: gpu, resourceClaimName: gpu}]}}
  expect: {message: "0/2 nodes are available: 1 cannot allocate all claims, 1 node(s) were unschedulable."}
- name: a device of a missing class
  nodes: [{name: a}]
  objects: [{kind: ResourceClaim, name: gpu, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}}]
  pod: *with_gpu
  expect: {message: "0/1 nodes are available: request r: device class gpu does not exist."}
- name: a pod is not queued until its claim exists
  nodes: [{name: a}]
  pod: *with_gpu
  expect: {gate: "resourceclaim.resource.k8s.io \"gpu\" not found"}
