# Preemption, given Nodes and their running Pods. `expect.evict` names the Node and the victims, the most important
# first; `expect.preemption` is the reason why there are none. A Node has 500m of cpu unless the case sets another
# value, and a Pod without `priority` has 0.
- name: a higher-priority pod preempts a lower-priority pod
  nodes: [{name: a, pods: 1}]
  running: [{name: p1, node: a}]
  pod: {priority: 1000}
  expect: {evict: {a: [p1]}}
- name: pods of equal priority do not preempt each other
  nodes: [{name: a, pods: 1}]
  running: [{name: p1, node: a}]
  pod: {}
  expect: {preemption: "0/1 nodes are available: 1 No preemption victims found for incoming pod."}
- name: evicting does not help against a taint
  nodes: [{name: a, pods: 1, taints: [{key: k, effect: NoSchedule}]}]
  running: [{name: p1, node: a}]
  pod: {priority: 1000}
  expect: {preemption: "0/1 nodes are available: 1 Preemption is not helpful for scheduling."}
- name: only the node with a lower-priority pod is a candidate
  nodes: [{name: a, pods: 1}, {name: b, pods: 1}]
  running: [{name: p1, node: a, priority: 1000}, {name: p2, node: b}]
  pod: {priority: 100}
  expect: {evict: {b: [p2]}}
- name: a request that exceeds an empty node
  nodes: [{name: a, cpu: 200m}, {name: b, cpu: 200m}]
  running: [{name: p1, node: a}, {name: p2, node: b}]
  pod: {priority: 1000, cpu: 300m}
  expect: {preemption: "0/2 nodes are available: 2 Preemption is not helpful for scheduling."}
- name: lower-priority pods are too small and the others cannot be preempted
  nodes: [{name: a, pods: 1}, {name: b, pods: 1}, {name: c, cpu: 300m}]
  running:
    - {name: p1, node: a, priority: 1000}
    - {name: p2, node: b, priority: 1000}
    - {name: p3, node: c, cpu: 100m}
    - {name: p4, node: c, cpu: 200m, priority: 1000}
  pod: {priority: 1000, cpu: 300m}
  expect: {preemption: "0/3 nodes are available: 1 Insufficient cpu, 2 No preemption victims found for incoming pod."}
- name: a small low-priority pod stays if evicting it is unnecessary
  nodes: [{name: a, cpu: 500m}]
  running: [{name: small, node: a, cpu: 100m}, {name: large, node: a, cpu: 300m, priority: 100}]
  pod: {priority: 1000, cpu: 300m}
  expect: {evict: {a: [large]}}
- name: as few victims as possible across several priorities
  nodes: [{name: a}, {name: b}]
  running:
    - {name: p1, node: a, cpu: 100m, priority: 100, started: "2026-01-01T00:00:00Z"}
    - {name: p2, node: a, cpu: 100m}
    - {name: p3, node: a, cpu: 200m, priority: 100, started: "2026-01-02T00:00:00Z"}
    - {name: p4, node: a, cpu: 100m, priority: 1000}
    - {name: p5, node: b, cpu: 300m, priority: 1000}
  pod: {priority: 1000, cpu: 300m}
  expect: {evict: {a: [p3, p2]}}
- name: the younger of two equal pods is evicted
  nodes: [{name: a}]
  running:
    - {name: young, node: a, cpu: 250m, started: "2026-01-02T00:00:00Z"}
    - {name: old, node: a, cpu: 250m, started: "2026-01-01T00:00:00Z"}
  pod: {priority: 1000, cpu: 250m}
  expect: {evict: {a: [young]}}
- name: a pod whose anti-affinity excludes the preemptor is evicted
  nodes: [{name: a}, {name: b}]
  running:
    - name: hostile
      node: a
      labels: {foo: ""}
      spec: &apart
        affinity:
          podAntiAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              - {topologyKey: kubernetes.io/hostname, labelSelector: {matchExpressions: [{key: foo, operator: Exists}]}}
    - {name: bystander, node: a, priority: 100}
    - {name: hostile too, node: b, labels: {foo: ""}, priority: 1000, spec: *apart}
  pod: {priority: 1000, labels: {foo: ""}}
  expect: {evict: {a: [hostile]}}
- name: a pod that the preemptor's anti-affinity excludes is evicted
  nodes: [{name: a}]
  running: [{name: p1, node: a, labels: {foo: ""}}, {name: p2, node: a}]
  pod: {priority: 1000, labels: {foo: ""}, spec: *apart}
  expect: {evict: {a: [p1]}}
- name: an unrelated pod with affinity does not prevent preemption
  nodes: [{name: a, pods: 1}, {name: b, pods: 1}]
  running: [{name: p1, node: a}, {name: p2, node: b, priority: 2000, labels: {foo: ""}, spec: *apart}]
  pod: {priority: 1000}
  expect: {evict: {a: [p1]}}
- name: no pod is evicted because of a pod on another node
  nodes:
    - {name: a, labels: {zone: z}}
    - {name: b, labels: {zone: z}}
  running: [{name: p1, node: a, labels: {foo: ""}}, {name: p2, node: b}]
  pod:
    priority: 1000
    labels: {foo: ""}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: zone, labelSelector: {matchExpressions: [{key: foo, operator: Exists}]}}
  expect: {evict: {a: [p1]}}
- name: eviction cannot satisfy pod affinity
  nodes: [{name: a}]
  running: [{name: p1, node: a}]
  pod:
    priority: 1000
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
  expect: {preemption: "0/1 nodes are available: 1 Preemption is not helpful for scheduling."}
- name: a skew is fixed by evicting the lowest-priority pod of the crowded domain
  nodes: [{name: a, labels: {zone: z1}}, {name: x, labels: {zone: z2}}]
  running:
    - {name: a1, node: a, labels: {foo: ""}, priority: 100}
    - {name: a2, node: a, labels: {foo: ""}}
    - {name: x1, node: x, labels: {foo: ""}, priority: 1000}
    - {name: x2, node: x, labels: {foo: ""}, priority: 1000}
  pod:
    priority: 1000
    labels: {foo: ""}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: &foo {matchExpressions: [{key: foo, operator: Exists}]}}
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: *foo}
  expect: {nodes: [a, x]}
- name: a skew that only an eviction can fix
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z1}}, {name: x, labels: {zone: z2}}]
  running:
    - {name: a1, node: a, labels: {foo: ""}, priority: 100}
    - {name: a2, node: a, labels: {foo: ""}}
    - {name: b1, node: b, labels: {foo: ""}, priority: 100}
    - {name: x1, node: x, labels: {foo: ""}, priority: 1000}
    - {name: x2, node: x, labels: {foo: ""}, priority: 1000}
  pod:
    priority: 1000
    labels: {foo: ""}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *foo}
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: *foo}
  expect: {evict: {a: [a2]}}
- name: evicting a pod frees its host port
  nodes: [{name: a}]
  running: [{name: p1, node: a, hostPort: 80}, {name: p2, node: a, hostPort: 81}]
  pod: {priority: 1000, hostPort: 80}
  expect: {evict: {a: [p1]}}
- name: evicting a pod frees its extended resource
  nodes: [{name: a, resources: {example.com/gpu: "2"}}]
  running:
    - {name: p1, node: a, requests: {example.com/gpu: "1"}}
    - {name: p2, node: a, requests: {example.com/gpu: "1"}, priority: 100}
    - {name: p3, node: a}
  pod: {priority: 1000, requests: {example.com/gpu: "1"}}
  expect: {evict: {a: [p1]}}
- name: a budget protects its pods if other victims exist
  nodes: [{name: a}, {name: b}]
  running:
    - {name: p1, node: a, cpu: 500m, labels: {app: kept}}
    - {name: p2, node: b, cpu: 500m, priority: 100}
  budgets: [{matchLabels: {app: kept}, allowed: 0}]
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {b: [p2]}}
- name: a budget does not block a higher-priority pod
  nodes: [{name: a}]
  running: [{name: p1, node: a, cpu: 500m, labels: {app: kept}}]
  budgets: [{matchLabels: {app: kept}, allowed: 0}]
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {a: [p1]}, violations: 1}
- name: the second eviction of one budget violates it
  nodes: [{name: a}]
  running: &twins [{name: p1, node: a, cpu: 200m, labels: {app: foo}}, {name: p2, node: a, cpu: 200m, labels: {app: foo}}]
  budgets: [{matchLabels: {app: foo}, allowed: 1}]
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {a: [p1, p2]}, violations: 1}
- name: an already counted eviction does not violate a budget
  nodes: [{name: a}]
  running: *twins
  budgets: [{matchLabels: {app: foo}, allowed: 1, disrupted: [p2]}]
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {a: [p1, p2]}, violations: 0}
- name: a budget without a selector protects no pods
  nodes: [{name: a}]
  running: [{name: p1, node: a, cpu: 500m, labels: {app: kept}}]
  budgets: [{allowed: 0}]
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {a: [p1]}, violations: 0}
- name: the node whose highest victim priority is lowest is chosen
  nodes: [{name: a}, {name: b}, {name: c}]
  running:
    - {name: a1, node: a, cpu: 200m, priority: 100}
    - {name: a2, node: a, cpu: 300m, priority: 100}
    - {name: b1, node: b, cpu: 200m, priority: 100}
    - {name: b2, node: b, cpu: 200m}
    - {name: c1, node: c, cpu: 200m, started: "2026-01-01T00:00:00Z"}
    - {name: c2, node: c, cpu: 200m, started: "2026-01-02T00:00:00Z"}
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {c: [c1, c2]}}
- name: ties are broken by the smallest sum of priorities
  nodes: [{name: a}, {name: b}]
  running:
    - {name: a1, node: a, cpu: 200m, priority: 100}
    - {name: a2, node: a, cpu: 200m, priority: 100}
    - {name: b1, node: b, cpu: 300m, priority: 100}
    - {name: b2, node: b, cpu: 200m}
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {b: [b1, b2]}}
- name: fewer victims count more than negative priorities
  nodes: [{name: a}, {name: b}]
  running:
    - {name: a1, node: a, cpu: 100m, priority: 100}
    - {name: a2, node: a, cpu: 100m, priority: -100, started: "2026-01-01T00:00:00Z"}
    - {name: a3, node: a, cpu: 100m, priority: -100, started: "2026-01-02T00:00:00Z"}
    - {name: b1, node: b, cpu: 300m, priority: 100}
    - {name: b2, node: b, cpu: 200m, priority: -100}
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {b: [b1, b2]}}
- name: remaining ties are broken by the shortest run time
  nodes: [{name: a}, {name: b}, {name: c}]
  running:
    - {name: a1, node: a, cpu: 500m, started: "2026-01-02T00:00:00Z"}
    - {name: b1, node: b, cpu: 500m, started: "2026-01-03T00:00:00Z"}
    - {name: c1, node: c, cpu: 500m, started: "2026-01-01T00:00:00Z"}
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {b: [b1]}}
- name: a pod that must not preempt waits
  nodes: [{name: a, pods: 1}]
  running: [{name: p1, node: a}]
  pod: {priority: 1000, spec: {preemptionPolicy: Never}}
  expect: {preemption: not eligible due to preemptionPolicy=Never.}
- name: the preemptor waits for terminating victims
  nodes: [{name: a, pods: 1}, {name: b, pods: 1}]
  running:
    - name: p1
      node: a
      leaving: true
      conditions: [{type: DisruptionTarget, status: "True", reason: PreemptionByScheduler}]
    - {name: p2, node: b}
  pod: {priority: 1000, nominated: a}
  expect: {preemption: not eligible due to a terminating pod on the nominated node.}
- name: the preemptor does not wait for pods that terminate for other reasons
  nodes: [{name: a, pods: 1}, {name: b, pods: 1}]
  running: [{name: p1, node: a, leaving: true, priority: 1}, {name: p2, node: b}]
  pod: {priority: 1000, nominated: a}
  expect: {evict: {b: [p2]}}
- name: a nominated node that is no longer feasible is replaced
  nodes: [{name: a, pods: 1, unschedulable: true}, {name: b, pods: 1}]
  running:
    - name: p1
      node: a
      leaving: true
      conditions: [{type: DisruptionTarget, status: "True", reason: PreemptionByScheduler}]
    - {name: p2, node: b}
  pod: {priority: 1000, nominated: a}
  expect: {evict: {b: [p2]}}
- name: capacity freed for another nominated pod is not used
  nodes: [{name: a}, {name: b}]
  running: [{name: p1, node: a, cpu: 500m}, {name: p2, node: b, cpu: 500m, priority: 100}]
  nominated: [{name: first, node: a, cpu: 500m, priority: 1000}]
  pod: {priority: 1000, cpu: 500m}
  expect: {evict: {b: [p2]}}
