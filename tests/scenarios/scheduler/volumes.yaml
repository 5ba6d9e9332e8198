# Pods with claims and disks. Lookups use `objects`; a claim with a volumeName and no status is fully bound.
- name: a missing claim
  nodes: [{name: a}]
  pod: &with_data {spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}
  expect: {message: "0/1 nodes are available: persistentvolumeclaim \"data\" not found."}
- name: a claim without a class that is not bound
  nodes: [{name: a}, {name: b}]
  objects: [{kind: PersistentVolumeClaim, name: data}]
  pod: *with_data
  expect: {message: "0/2 nodes are available: pod has unbound immediate PersistentVolumeClaims."}
- name: an unbound claim of a class with immediate binding
  nodes: [{name: a}]
  objects:
    - {kind: PersistentVolumeClaim, name: data, spec: {storageClassName: fast}}
    - {kind: StorageClass, name: fast, volumeBindingMode: Immediate, provisioner: disks.example.com}
  pod: *with_data
  expect: {message: "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims."}
- name: a claim with a volumeName is left to the binder, even with delayed binding
  nodes: [{name: a}]
  objects:
    - {kind: PersistentVolumeClaim, name: data, spec: {storageClassName: local, volumeName: pv}, status: {phase: Pending}}
    - &late {kind: StorageClass, name: local, volumeBindingMode: WaitForFirstConsumer, provisioner: disks.example.com}
  pod: *with_data
  expect: {message: "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims."}
- name: a claim that lost its volume
  nodes: [{name: a}]
  objects: [{kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv}, status: {phase: Lost}}]
  pod: *with_data
  expect: {message: "0/1 nodes are available: persistentvolumeclaim \"data\" bound to non-existent persistentvolume \"pv\"."}
- name: a claim that is being deleted
  nodes: [{name: a}]
  objects: [{kind: PersistentVolumeClaim, name: data, metadata: {deletionTimestamp: "2026-01-01T00:00:00Z"}}]
  pod: *with_data
  expect: {message: "0/1 nodes are available: persistentvolumeclaim \"data\" is being deleted."}
- name: an ephemeral volume whose claim does not exist yet
  nodes: [{name: a}]
  pod: &with_scratch {name: web, spec: {volumes: [{name: scratch, ephemeral: {volumeClaimTemplate: {}}}]}}
  expect: {message: "0/1 nodes are available: waiting for ephemeral volume controller to create the persistentvolumeclaim \"web-scratch\"."}
- name: an ephemeral volume whose claim has another owner
  nodes: [{name: a}]
  objects: [{kind: PersistentVolumeClaim, name: web-scratch, spec: {volumeName: pv}}]
  pod: *with_scratch
  expect: {message: "0/1 nodes are available: PVC default/web-scratch was not created for pod default/web (pod is not owner)."}

- name: a bound claim follows its volume
  nodes: [{name: a}, {name: b}, {name: c}]
  objects: &on_b
    - {kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv}}
    - kind: PersistentVolume
      name: pv
      spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}]}}}
  pod: *with_data
  expect: {nodes: [b]}
- name: a bound claim whose node is full
  nodes: [{name: a}, {name: b, cpu: 1}, {name: c, unschedulable: true}]
  objects: *on_b
  pod: {cpu: 2, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}
  expect: {message: "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) didn't match PersistentVolume's node affinity, 1 node(s) were unschedulable."}
- name: no pod is evicted from a node that cannot use the volume
  nodes: [{name: a, cpu: 1}, {name: b, cpu: 1}]
  running: [{node: a, cpu: 1, name: cheap}, {node: b, cpu: 1, name: dear, priority: 5}]
  objects: *on_b
  pod: {cpu: 1, priority: 9, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}
  expect: {evict: {b: [dear]}}
- name: a bound claim whose volume was deleted
  nodes: [{name: a}, {name: b}]
  objects: [{kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv}}]
  pod: *with_data
  expect: {message: "0/2 nodes are available: 2 node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)."}

- name: a delayed claim of a class that provisions on every node
  nodes: [{name: a, unschedulable: true}, {name: b}]
  objects: [&late_claim {kind: PersistentVolumeClaim, name: data, spec: {storageClassName: local}}, *late]
  pod: *with_data
  expect: {nodes: [b]}
- name: a delayed claim of a class without a provisioner
  nodes: [{name: a}, {name: b, unschedulable: true}]
  objects:
    - *late_claim
    - &by_hand {kind: StorageClass, name: local, volumeBindingMode: WaitForFirstConsumer, provisioner: kubernetes.io/no-provisioner}
  pod: *with_data
  expect: {message: "0/2 nodes are available: 1 node(s) didn't find available persistent volumes to bind, 1 node(s) were unschedulable."}
- name: a delayed claim goes to a node with a matching static volume
  nodes: [{name: a}, {name: b}, {name: c}]
  objects:
    - &small_claim {kind: PersistentVolumeClaim, name: data, spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}}
    - *by_hand
    - &small_on_a
      kind: PersistentVolume
      name: small
      status: {phase: Available}
      spec:
        storageClassName: local
        accessModes: [ReadWriteOnce]
        capacity: {storage: 1Gi}
        nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a]}]}]}}
    - &large_on_c
      kind: PersistentVolume
      name: large
      status: {phase: Available}
      spec:
        storageClassName: local
        accessModes: [ReadWriteOnce]
        capacity: {storage: 10Gi}
        nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [c]}]}]}}
  pod: *with_data
  expect: {nodes: [c]}
- name: two delayed claims need two volumes
  nodes: [{name: c}]
  objects: [*small_claim, {kind: PersistentVolumeClaim, name: more, spec: {storageClassName: local, accessModes: [ReadWriteOnce]}}, *by_hand, *large_on_c]
  pod: &with_both {spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: more, persistentVolumeClaim: {claimName: more}}]}}
  expect: {message: "0/1 nodes are available: 1 node(s) didn't find available persistent volumes to bind."}
- name: the smallest claim is matched first and leaves the large volume to the other
  nodes: [{name: c}]
  objects:
    - *small_claim
    - {kind: PersistentVolumeClaim, name: more, spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
    - *by_hand
    - *large_on_c
    - {kind: PersistentVolume, name: tiny, status: {phase: Available}, spec: {storageClassName: local, accessModes: [ReadWriteOnce], capacity: {storage: 2Gi}}}
  pod: *with_both
  expect: {nodes: [c]}
- name: a volume that is bound to another claim is not a candidate
  nodes: [{name: a}]
  objects:
    - *small_claim
    - *by_hand
    - {kind: PersistentVolume, name: pv, status: {phase: Available}, spec: {storageClassName: local, accessModes: [ReadWriteOnce], capacity: {storage: 9Gi}, claimRef: {namespace: default, name: other}}}
  pod: *with_data
  expect: {message: "0/1 nodes are available: 1 node(s) didn't find available persistent volumes to bind."}
- name: a volume that is pre-bound to the claim is used
  nodes: [{name: a}]
  objects:
    - *small_claim
    - *by_hand
    - {kind: PersistentVolume, name: pv, status: {phase: Available}, spec: {storageClassName: local, accessModes: [ReadWriteOnce], capacity: {storage: 9Gi}, claimRef: {namespace: default, name: data}}}
  pod: *with_data
  expect: {nodes: [a]}
- name: a delayed claim whose volume is being provisioned on a node
  nodes: [{name: a}, {name: b}]
  objects: [{kind: PersistentVolumeClaim, name: data, spec: {storageClassName: local}, metadata: {annotations: {volume.kubernetes.io/selected-node: b}}}, *late]
  pod: *with_data
  expect: {nodes: [b]}
- name: the node on which a volume is being provisioned is no longer schedulable
  nodes: [{name: a}, {name: b, unschedulable: true}]
  objects: [{kind: PersistentVolumeClaim, name: data, spec: {storageClassName: local}, metadata: {annotations: {volume.kubernetes.io/selected-node: b}}}, *late]
  pod: *with_data
  expect: {message: "0/2 nodes are available: 1 node(s) didn't find available persistent volumes to bind, 1 node(s) were unschedulable."}
- name: a class that provisions only in some zones
  nodes: [{name: a, labels: {zone: z1, disk: ssd}}, {name: b, labels: {zone: z2, disk: ssd}}, {name: c, labels: {zone: z2}}]
  objects:
    - *late_claim
    - kind: StorageClass
      name: local
      volumeBindingMode: WaitForFirstConsumer
      provisioner: disks.example.com
      allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [z2, z3]}, {key: disk, values: [ssd]}]}]
  pod: *with_data
  expect: {nodes: [b]}
- name: a driver that reports storage capacity
  nodes: [{name: a}, {name: b}, {name: c}]
  objects: &rooms
    - *small_claim
    - *late
    - {kind: CSIDriver, name: disks.example.com, spec: {storageCapacity: true}}
    - {kind: CSIStorageCapacity, name: a, storageClassName: local, capacity: 4Gi, nodeTopology: {matchLabels: {kubernetes.io/hostname: a}}}
    - {kind: CSIStorageCapacity, name: b, storageClassName: local, capacity: 5Gi, nodeTopology: {matchLabels: {kubernetes.io/hostname: b}}}
    - {kind: CSIStorageCapacity, name: c, storageClassName: local, capacity: 9Gi, maximumVolumeSize: 4Gi, nodeTopology: {matchLabels: {kubernetes.io/hostname: c}}}
    - {kind: CSIStorageCapacity, name: c2, storageClassName: other, capacity: 9Gi, nodeTopology: {matchLabels: {kubernetes.io/hostname: c}}}
    - {kind: CSIStorageCapacity, name: nowhere, storageClassName: local, capacity: 9Gi}
  pod: *with_data
  expect: {nodes: [b]}
- name: no node has enough storage capacity
  nodes: [{name: a}, {name: c}, {name: d}]
  objects: *rooms
  pod: *with_data
  expect: {message: "0/3 nodes are available: 3 node(s) did not have enough free storage."}
- name: storage capacity that all nodes of a rack share
  nodes: [{name: a, labels: {rack: r1}}, {name: b, labels: {rack: r2}}]
  objects:
    - *small_claim
    - *late
    - {kind: CSIDriver, name: disks.example.com, spec: {storageCapacity: true}}
    - {kind: CSIStorageCapacity, name: r, storageClassName: local, capacity: 9Gi, nodeTopology: {matchExpressions: [{key: rack, operator: NotIn, values: [r1]}]}}
  pod: *with_data
  expect: {nodes: [b]}
- name: a driver that does not report storage capacity
  nodes: [{name: a}]
  objects: [*small_claim, *late, {kind: CSIDriver, name: disks.example.com, spec: {storageCapacity: false}}]
  pod: *with_data
  expect: {nodes: [a]}

- name: a volume with a zone label
  nodes: &zones
    - {name: a, labels: {topology.kubernetes.io/zone: z1}}
    - {name: b, labels: {topology.kubernetes.io/zone: z2}}
    - {name: c, labels: {topology.kubernetes.io/region: r}}
  objects:
    - {kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv}}
    - {kind: PersistentVolume, name: pv, metadata: {labels: {topology.kubernetes.io/zone: z2}}}
  pod: *with_data
  expect: {nodes: [b]}
- name: a volume with several zones in the deprecated label
  nodes: *zones
  objects:
    - {kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv}}
    - {kind: PersistentVolume, name: pv, metadata: {labels: {failure-domain.beta.kubernetes.io/zone: z3__z4}}}
  pod: *with_data
  expect: {message: "0/3 nodes are available: 3 node(s) had no available volume zone."}
- name: zones do not matter where nodes have none
  nodes: [{name: a}]
  objects:
    - {kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv}}
    - {kind: PersistentVolume, name: pv, metadata: {labels: {topology.kubernetes.io/zone: z2}}}
  pod: *with_data
  expect: {nodes: [a]}

- name: a ReadWriteOncePod claim
  nodes: [{name: a}, {name: b}]
  running: [{node: a, name: first, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}]
  objects: &for_one
    - {kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv, accessModes: [ReadWriteOncePod]}}
    - {kind: PersistentVolume, name: pv}
  pod: *with_data
  expect: {message: "0/2 nodes are available: 2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod."}
- name: the user of a ReadWriteOncePod claim is preempted by a higher-priority pod
  nodes: [{name: a}, {name: b}]
  running: [{node: a, name: first, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}, {node: b, name: other}]
  objects: *for_one
  pod: {priority: 5, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}
  expect: {evict: {a: [first]}}
- name: a claim with the same name in another namespace is unrelated
  nodes: [{name: a}]
  running: [{node: a, namespace: other, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}]
  objects: *for_one
  pod: *with_data
  expect: {nodes: [a]}
- name: a disk that cannot be attached twice
  nodes: [{name: a}, {name: b}]
  running: [{node: a, spec: {volumes: [{name: v, awsElasticBlockStore: {volumeID: vol-1}}]}}]
  pod: {spec: {volumes: [{name: v, awsElasticBlockStore: {volumeID: vol-1}}]}}
  expect: {nodes: [b]}
- name: a disk that another pod mounts read-write
  nodes: [{name: a}]
  running: [{node: a, spec: {volumes: [{name: v, iscsi: {iqn: iqn.1}}]}}]
  pod: {spec: {volumes: [{name: v, iscsi: {iqn: iqn.1, readOnly: true}}]}}
  expect: {message: "0/1 nodes are available: 1 node(s) had no available disk."}
- name: a disk that all pods mount read-only
  nodes: [{name: a}]
  running: [{node: a, spec: {volumes: [{name: v, iscsi: {iqn: iqn.1, readOnly: true}}]}}]
  pod: {spec: {volumes: [{name: v, iscsi: {iqn: iqn.1, readOnly: true}}]}}
  expect: {nodes: [a]}

- name: a node at its driver's attach limit
  nodes: [{name: a}, {name: b}]
  running: [{node: a, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: other}}]}}]
  objects: &one_each
    - {kind: CSINode, name: a, spec: {drivers: [{name: disks.example.com, allocatable: {count: 1}}]}}
    - {kind: PersistentVolumeClaim, name: data, spec: {volumeName: pv}}
    - {kind: PersistentVolume, name: pv, spec: {csi: {driver: disks.example.com, volumeHandle: vol-1}}}
    - {kind: PersistentVolumeClaim, name: other, spec: {volumeName: pv2}}
    - {kind: PersistentVolume, name: pv2, spec: {csi: {driver: disks.example.com, volumeHandle: vol-2}}}
  pod: *with_data
  expect: {nodes: [b]}
- name: every node is at its attach limit
  nodes: [{name: a}]
  running: [{node: a, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: other}}]}}]
  objects: *one_each
  pod: *with_data
  expect: {message: "0/1 nodes are available: 1 node(s) exceed max volume count."}
- name: an already attached volume counts once
  nodes: [{name: a}]
  running: [{node: a, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}]
  objects: *one_each
  pod: *with_data
  expect: {nodes: [a]}
- name: an inline disk counts against its driver's limit
  nodes: [{name: a}, {name: b}]
  running: [{node: a, spec: {volumes: [{name: v, cinder: {volumeID: vol-1}}]}}]
  objects:
    - {kind: CSINode, name: a, spec: {drivers: [{name: cinder.csi.openstack.org, allocatable: {count: 1}}]}}
  pod: {spec: {volumes: [{name: v, cinder: {volumeID: vol-2}}]}}
  expect: {nodes: [b]}
- name: an inline disk that is still attached
  nodes: [{name: a}]
  objects:
    - {kind: CSINode, name: a, spec: {drivers: [{name: cinder.csi.openstack.org, allocatable: {count: 1}}]}}
    - {kind: VolumeAttachment, name: va, spec: {nodeName: a, attacher: cinder.csi.openstack.org, source: {inlineVolumeSpec: {csi: {driver: cinder.csi.openstack.org, volumeHandle: vol-2}}}}}
  pod: {spec: {volumes: [{name: v, cinder: {volumeID: vol-1}}]}}
  expect: {message: "0/1 nodes are available: 1 node(s) exceed max volume count."}
- name: a volume that is still attached counts even if it is unused
  nodes: [{name: a}]
  objects:
    - {kind: CSINode, name: a, spec: {drivers: [{name: disks.example.com, allocatable: {count: 1}}]}}
    - {kind: PersistentVolume, name: pv2, spec: {csi: {driver: disks.example.com, volumeHandle: vol-2}}}
    - {kind: VolumeAttachment, name: va, spec: {nodeName: a, attacher: disks.example.com, source: {persistentVolumeName: pv2}}}
    - *late_claim
    - *late
  pod: *with_data
  expect: {message: "0/1 nodes are available: 1 node(s) exceed max volume count."}

- name: a profile without the volume plugins ignores claims
  nodes: [{name: a}]
  profile: {plugins: {multiPoint: {disabled: [{name: VolumeBinding}, {name: VolumeRestrictions}, {name: VolumeZone}, {name: NodeVolumeLimits}]}}}
  pod: *with_data
  expect: {nodes: [a]}
