# Cluster selection, and the reasons why the other clusters are not selected.
- name: names and exclusions
  kind: ConfigMap
  affinity: {clusterNames: [A, B], exclude: [B]}
  expect: {A: null}
  passed_over: {B: excluded by the policy, C: not among the clusters the policy names}
- name: labels and fields
  kind: ConfigMap
  members: {A: {labels: {tier: gold}, region: eu}, B: {labels: {tier: gold}, region: us}, C: {labels: {tier: tin}, region: eu}}
  affinity:
    labelSelector: {matchLabels: {tier: gold}}
    fieldSelector: [{key: region, operator: In, values: [eu]}]
  expect: {A: null}
  passed_over: {B: its region is not one of eu, C: its labels do not match tier=gold}
- name: the second group is used when the first has no eligible cluster
  kind: ConfigMap
  members: {A: {phase: Pending}, B: {}, C: {}}
  groups: [{affinityName: home, clusterNames: [A]}, {affinityName: spare, clusterNames: [B]}]
  expect: {B: null}
  why: {B: "group spare: a copy"}
- name: failback to the first group when it is eligible again
  kind: ConfigMap
  held: {B: null}
  groups: [{affinityName: home, clusterNames: [A]}, {affinityName: spare, clusterNames: [B]}]
  expect: {A: null}
  evictions: {B: NotSelected}
- name: without failback the second group stays in use
  kind: ConfigMap
  held: {B: null}
  failover: {failback: false}
  groups: [{affinityName: home, clusterNames: [A]}, {affinityName: spare, clusterNames: [B]}]
  expect: {B: null}
- name: the next group is used when the first lacks capacity for all replicas
  replicas: 10
  preference: Capacity
  members: {A: {pods: 4}, B: {pods: 20}, C: {}}
  groups: [{affinityName: home, clusterNames: [A]}, {affinityName: spare, clusterNames: [B]}]
  expect: {B: 10}
- name: a taint blocks new objects and keeps existing ones
  kind: ConfigMap
  held: {B: null}
  members:
    A: {taints: [{key: gpu, value: "yes", effect: NoSchedule}]}
    B: {taints: [{key: gpu, value: "yes", effect: NoSchedule}]}
    C: {}
  expect: {B: null, C: null}
  passed_over: {A: "its taint gpu=yes:NoSchedule is not tolerated"}
- name: NoExecute evicts objects that do not tolerate it
  replicas: 4
  held: {A: 2, B: 2}
  members: {A: {taints: [{key: down, effect: NoExecute}]}, B: {}, C: {}}
  expect: {B: 2, C: 2}
  evictions: {A: ClusterTainted}
- name: tolerated taints do not matter
  kind: ConfigMap
  members: {A: {taints: [{key: down, effect: NoExecute}]}, B: {}, C: {}}
  tolerations: [{key: down, operator: Exists}]
  expect: {A: null, B: null, C: null}
- name: a kind that a member does not serve is not placed there, but existing copies stay
  kind: Widget
  held: {B: null}
  members: {A: {serves: {v1: [ConfigMap]}}, B: {serves: {v1: [ConfigMap]}}, C: {serves: {example.com/v1: [Widget]}}}
  expect: {B: null, C: null}
  passed_over: {A: it does not serve Widget of example.com/v1}
- name: a copy stays assigned to a lost member if no other can take it
  kind: ConfigMap
  held: {A: null, B: null, C: null}
  members: {A: {phase: Unreachable}, B: {}, C: {}}
  lost: [A]
  expect: {A: null, B: null, C: null}
- name: two regions at most, one cluster of each
  kind: ConfigMap
  members: {A: {region: eu}, B: {region: eu}, C: {region: us}, D: {region: asia}}
  held: {A: null, C: null}
  spread: [{spreadByField: region, minGroups: 2, maxGroups: 2}, {spreadByField: cluster, maxGroups: 2}]
  expect: {A: null, C: null}
  passed_over:
    B: 2 better clusters are enough for the spread constraint
    D: its region asia exceeds maxGroups for the spread constraint
- name: three regions are required but only two exist
  kind: ConfigMap
  held: {A: null}
  members: {A: {region: eu}, B: {region: eu}, C: {region: us}}
  spread: [{spreadByField: region, minGroups: 3}]
  expect: {A: null}
  fault: 3 regions are required; eligible clusters are in 2 (eu, us)
- name: clusters of two zones count in both
  kind: ConfigMap
  members: {A: {zones: [a, b]}, B: {}, C: {phase: Pending}}
  spread: [{spreadByField: zone, minGroups: 2}]
  expect: {A: null}
  passed_over: {B: it has no zone for the spread constraint, C: it is not ready but Pending}
- name: spread over two label values, with aggregated replicas
  replicas: 6
  preference: Aggregated
  members: {A: {labels: {site: x}, pods: 9}, B: {labels: {site: y}, pods: 3}, C: {pods: 9}}
  spread: [{spreadByLabel: site, minGroups: 2}]
  expect: {A: 5, B: 1}
- name: a v1 cluster selector narrows the choice
  kind: ConfigMap
  members: {A: {labels: {env: prod, size: "9"}}, B: {labels: {env: test, size: "9"}}, C: {labels: {env: prod, size: "2"}}}
  annotations:
    federation.alpha.kubernetes.io/cluster-selector: '[{"key": "env", "operator": "in", "values": ["prod"]}, {"key": "size", "operator": "Gt", "values": ["5"]}]'
  expect: {A: null}
- name: a v1 cluster selector that is not JSON
  kind: ConfigMap
  annotations: {federation.alpha.kubernetes.io/cluster-selector: "env=prod"}
  expect: {}
  fault: "annotation federation.alpha.kubernetes.io/cluster-selector cannot be used: it is not JSON (Expecting value: line 1 column 1 (char 0))"
- name: a leaving cluster loses its copies
  replicas: 4
  held: {A: 2, B: 2}
  members: {A: {phase: Leaving}, B: {}}
  expect: {B: 4}
  evictions: {A: ClusterLeaving}
- name: an expired toleration evicts, including copies
  kind: ConfigMap
  held: {A: null, B: null}
  members: {A: {taints: [{key: down, effect: NoExecute}]}, B: {}}
  tolerations: [{key: down, operator: Exists, tolerationSeconds: 60}]
  lost: [A]
  expect: {B: null}
  evictions: {A: ClusterTainted}
- name: fields by provider, region and zone together
  kind: ConfigMap
  members:
    A: {provider: aws, region: eu, zones: [eu-1, eu-2]}
    B: {provider: aws, region: eu, zones: [eu-3]}
    C: {provider: own, region: eu, zones: [eu-1]}
  affinity:
    fieldSelector:
    - {key: provider, operator: In, values: [aws]}
    - {key: region, operator: NotIn, values: [us]}
    - {key: zone, operator: In, values: [eu-1]}
  expect: {A: null}
  passed_over: {B: its zone is not one of eu-1, C: its provider is not one of aws}
- name: at most two clusters of those with a label
  kind: ConfigMap
  members: {A: {labels: {tier: gold}}, B: {labels: {tier: gold}}, C: {labels: {tier: gold}}, D: {}}
  affinity: {labelSelector: {matchLabels: {tier: gold}}}
  spread: [{spreadByField: cluster, minGroups: 1, maxGroups: 2}]
  sorted_size: 2
- name: a fresh placement prefers the first group even if the second is in use
  kind: ConfigMap
  held: {B: null}
  fresh: true
  failover: {failback: false}
  groups: [{affinityName: home, clusterNames: [A]}, {affinityName: spare, clusterNames: [B]}]
  expect: {A: null}
  evictions: {B: NotSelected}
- name: Pods that do not become ready move to other clusters
  replicas: 4
  held: {A: 2, B: 2}
  unready: [A]
  expect: {B: 2, C: 2}
  evictions: {A: PodsNotReady}
  passed_over: {A: its Pods were not ready there for longer than is tolerated}
- name: unready Pods stay if no other cluster can take them
  replicas: 4
  held: {A: 4}
  unready: [A]
  members: {A: {}, B: {unschedulable: true}}
  expect: {A: 4}
- name: a copy that is limited to some clusters also moves
  kind: ConfigMap
  held: {A: null}
  unready: [A]
  members: {A: {}, B: {}}
  spread: [{spreadByField: cluster, maxGroups: 1}]
  expect: {B: null}
  evictions: {A: PodsNotReady}
- name: unready Pods move to the next group
  replicas: 2
  held: {A: 2}
  unready: [A]
  groups: [{affinityName: home, clusterNames: [A]}, {affinityName: spare, clusterNames: [B]}]
  expect: {B: 2}
  evictions: {A: PodsNotReady}
- name: a copy cannot move if every cluster has one
  kind: ConfigMap
  held: {A: null, B: null}
  unready: [A]
  members: {A: {}, B: {}}
  expect: {A: null, B: null}
- name: affinity places a workload with its group
  replicas: 2
  together: [B]
  expect: {B: 2}
  passed_over: {A: workloads of its group are in other clusters, C: workloads of its group are in other clusters}
- name: anti-affinity places a workload away from its group
  replicas: 2
  apart: [A, B]
  expect: {C: 2}
  passed_over: {A: a workload of its group is there, B: a workload of its group is there}
- name: workloads that already share a cluster stay
  replicas: 2
  held: {A: 2}
  apart: [A]
  members: {A: {}, B: {}}
  expect: {A: 2}
