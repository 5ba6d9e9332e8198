# Replica division beyond the Federation v1 cases.
- name: scaling up adds to the clusters with the fewest replicas and moves none
  replicas: 12
  held: {A: 6, B: 1, C: 1}
  expect: {A: 6, B: 3, C: 3}
- name: scaling down removes from the fullest clusters and moves none
  replicas: 9
  held: {A: 10, B: 3, C: 0}
  expect: {A: 6, B: 3, C: 0}
- name: with rebalance running replicas move
  replicas: 12
  held: {A: 12}
  rebalance: true
  expect: {A: 4, B: 4, C: 4}
- name: a minimum moves replicas that would otherwise stay
  replicas: 12
  held: {A: 12}
  weights: [{names: [B], weight: 1, minReplicas: 3}, {weight: 1}]
  expect: {A: 9, B: 3}
- name: replicas beyond capacity stay pending in eligible clusters, and the total is not exceeded
  replicas: 20
  limits: {A: 5, B: 5, C: 5}
  weights: [{names: [C], weight: 1, maxReplicas: 5}, {weight: 1}]
  sorted: [8, 7, 5]
- name: maxima below the total leave replicas unplaced
  replicas: 20
  weights: [{weight: 1, maxReplicas: 5}]
  expect: {A: 5, B: 5, C: 5}
  unplaced: 5
- name: when scaled to zero every cluster keeps an empty workload
  replicas: 0
  held: {A: 3, B: 3}
  expect: {A: 0, B: 0, C: 0}
- name: duplicated places all replicas in every cluster
  replicas: 4
  mode: Duplicated
  expect: {A: 4, B: 4, C: 4}
- name: by capacity divides in proportion to free capacity, without exceeding it
  replicas: 9
  preference: Capacity
  members: {A: {pods: 10}, B: {pods: 5}, C: {pods: 0}}
  expect: {A: 6, B: 3}
- name: by capacity with insufficient capacity
  replicas: 20
  preference: Capacity
  members: {A: {pods: 10}, B: {pods: 5}, C: {pods: 0}}
  expect: {A: 10, B: 5}
  unplaced: 5
- name: by capacity uses the Pods' resource requests
  replicas: 4
  preference: Capacity
  cpu: 500m
  members: {A: {pods: 100, cpu: 1000}, B: {pods: 100, cpu: 1000}, C: {pods: 100, cpu: 400}}
  expect: {A: 2, B: 2}
- name: aggregated fills the cluster with the most capacity first
  replicas: 12
  preference: Aggregated
  members: {A: {pods: 4}, B: {pods: 10}, C: {pods: 6}}
  expect: {B: 10, C: 2}
- name: aggregated keeps running replicas in place
  replicas: 3
  preference: Aggregated
  held: {A: 2}
  members: {A: {pods: 4}, B: {pods: 10}, C: {pods: 6}}
  expect: {A: 3}
- name: a cordoned cluster keeps its replicas and gets no more
  replicas: 9
  held: {A: 2}
  members: {A: {unschedulable: true}, B: {}, C: {}}
  sorted: [4, 3, 2]
  includes: {A: 2}
- name: a suspect cluster keeps its replicas
  replicas: 9
  held: {A: 3, B: 3, C: 3}
  members: {A: {phase: Suspect}, B: {}, C: {}}
  expect: {A: 3, B: 3, C: 3}
- name: a lost cluster's replicas go to the others, which lose none
  replicas: 9
  held: {A: 5, B: 2, C: 2}
  members: {A: {phase: Unreachable}, B: {}, C: {}}
  lost: [A]
  sorted: [5, 4]
  at_least: {B: 2, C: 2}
  evictions: {A: ClusterLost}
  displaced: {A: 5}
- name: a recovered cluster gets its replicas back
  replicas: 9
  held: {B: 5, C: 4}
  displaced: {A: 3}
  expect: {A: 3, B: 3, C: 3}
- name: without failback the other clusters keep the replicas
  replicas: 9
  held: {B: 5, C: 4}
  displaced: {A: 3}
  failover: {failback: false}
  expect: {B: 5, C: 4}
- name: a recovered cluster gets no more than its share
  replicas: 9
  held: {B: 5, C: 4}
  displaced: {A: 9}
  expect: {A: 3, B: 3, C: 3}
- name: an autoscaled workload goes to every cluster without a replica count
  replicas: 1
  autoscaled: true
  expect: {A: null, B: null, C: null}
- name: a preference in an annotation overrides the policy
  replicas: 10
  annotations: {federation.kubernetes.io/deployment-preferences: '{"clusters": {"A": {"weight": 3}, "*": {"weight": 1}}}'}
  includes: {A: 6}
  sorted: [6, 2, 2]
- name: an invalid annotation is ignored
  replicas: 10
  held: {A: 7}
  annotations: {federation.kubernetes.io/deployment-preferences: '{"clusters": {"A": {"weight": -3}}}'}
  expect: {A: 7}
  fault: "annotation federation.kubernetes.io/deployment-preferences cannot be used: cluster A: weight is -3, expected a non-negative integer"
- name: a fresh placement divides running replicas evenly
  replicas: 6
  fresh: true
  held: {A: 6, B: 0}
  expect: {A: 2, B: 2, C: 2}
- name: a fresh aggregated placement uses the cluster with the most capacity
  replicas: 6
  preference: Aggregated
  fresh: true
  held: {A: 4, B: 2}
  members: {A: {pods: 0}, B: {pods: 20}}
  expect: {A: 0, B: 6}
- name: policy weights for new clusters affect only new replicas
  replicas: 8
  held: {A: 3, B: 3}
  weights: [{names: [A], weight: 1}, {names: [B], weight: 1}, {names: [C], weight: 2}]
  expect: {A: 3, B: 3, C: 2}
- name: a cluster without nodes gets nothing, and the reason is reported
  replicas: 6
  members: {A: {nodes: 3, pods: 100}, B: {nodes: 0, pods: 0}, C: {nodes: 2, pods: 100}}
  expect: {A: 3, C: 3}
  passed_over: {B: none of its nodes is ready}
- name: a cluster where the Pods were unschedulable gets nothing despite equal weight, and the reason is reported
  replicas: 2
  limits: {B: 0}
  members: {A: {}, B: {}}
  expect: {A: 2}
  passed_over: {B: its Pods could not run there in the last minutes}
- name: a cluster where the Pods were unschedulable gets nothing even if it has an empty copy
  replicas: 2
  held: {A: 2, B: 0}
  limits: {B: 0}
  members: {A: {}, B: {}}
  expect: {A: 2, B: 0}
  why: {B: its Pods could not run there in the last minutes}
- name: an autoscaled workload avoids a cluster where its Pods were unschedulable
  replicas: 6
  autoscaled: true
  members: {A: {nodes: 3}, B: {nodes: 0}, C: {nodes: 2}}
  expect: {A: null, C: null}
  passed_over: {B: none of its nodes is ready}
- name: a cluster whose nodes are briefly unavailable keeps its replicas
  replicas: 6
  held: {A: 2, B: 2, C: 2}
  members: {A: {nodes: 3}, B: {nodes: 0, pods: 0}, C: {nodes: 2}}
  expect: {A: 2, B: 2, C: 2}
- name: if no cluster has nodes, replicas are pending in all of them
  replicas: 6
  members: {A: {nodes: 0, pods: 0}, B: {nodes: 0, pods: 0}, C: {nodes: 0, pods: 0}}
  expect: {A: 2, B: 2, C: 2}
- name: a full cluster gets nothing new
  replicas: 6
  cpu: 500m
  members: {A: {nodes: 3, pods: 100, cpu: 8000}, B: {nodes: 2, pods: 100, cpu: 400}, C: {nodes: 2, pods: 100, cpu: 8000}}
  expect: {A: 3, C: 3}
  passed_over: {B: it has no capacity for another Pod}
- name: a cluster with unknown capacity does not become the only candidate
  replicas: 6
  members: {A: {nodes: 0, pods: 0}, B: {}, C: {nodes: 0, pods: 0}}
  expect: {A: 2, B: 2, C: 2}
- name: a cluster with unknown capacity ranks equal to clusters with capacity
  replicas: 6
  members: {A: {nodes: 0, pods: 0}, B: {}, C: {nodes: 2, pods: 100}}
  expect: {B: 3, C: 3}
  passed_over: {A: none of its nodes is ready}
