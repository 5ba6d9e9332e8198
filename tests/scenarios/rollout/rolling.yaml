# One step of a rollout. `sets` are the ReplicaSets of a Deployment, the new one marked; `expect` the replicas they get.
- name: a fresh deployment starts with all its replicas
  desired: 5
  sets: [{name: new, replicas: 0, new: true}]
  expect: {new: 5}
- name: the surge is used first
  desired: 10
  surge: 3
  unavailable: 2
  sets: [{name: old, replicas: 10, available: 10}, {name: new, replicas: 0, new: true}]
  expect: {new: 3}
- name: old replicas are then removed as far as availability allows
  desired: 10
  surge: 3
  unavailable: 2
  sets: [{name: old, replicas: 10, available: 10}, {name: new, replicas: 3, available: 0, new: true}]
  expect: {old: 8}
- name: nothing changes while the new replicas are unavailable
  desired: 10
  surge: 3
  unavailable: 2
  sets: [{name: old, replicas: 8, available: 8}, {name: new, replicas: 5, available: 0, new: true}]
  expect: {}
- name: each available new replica allows removing an old one
  desired: 10
  surge: 3
  unavailable: 2
  sets: [{name: old, replicas: 8, available: 8}, {name: new, replicas: 5, available: 5, new: true}]
  expect: {old: 3}
- name: unhealthy old replicas are removed first, even if nothing else can be
  desired: 10
  surge: 0
  unavailable: 2
  sets:
    - {name: older, replicas: 2, available: 2, created: "2026-01-01"}
    - {name: broken, replicas: 8, available: 0, created: "2026-01-02"}
    - {name: new, replicas: 0, new: true}
  expect: {broken: 6}
- name: without surge an old replica is removed before a new one is added
  desired: 3
  surge: 0
  unavailable: 1
  sets: [{name: old, replicas: 3, available: 3}, {name: new, replicas: 0, new: true}]
  expect: {old: 2}
- name: scaling down applies to the new ReplicaSet immediately
  desired: 2
  surge: 1
  unavailable: 0
  sets: [{name: new, replicas: 5, available: 5, new: true}]
  expect: {new: 2}
- name: a finished rollout changes nothing
  desired: 3
  surge: 1
  unavailable: 0
  sets: [{name: old, replicas: 0}, {name: new, replicas: 3, available: 3, new: true}]
  expect: {}
