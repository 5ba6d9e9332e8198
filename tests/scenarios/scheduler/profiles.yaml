# The effects of a KubeSchedulerConfiguration; `profile` is one of its profiles. The format is that of filters.yaml.
- name: MostAllocated prefers the fuller node
  nodes: [{name: a}, {name: b}]
  running: [{node: a, cpu: "2"}]
  pod: {cpu: "1"}
  profile:
    pluginConfig:
      - {name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated, resources: [{name: cpu, weight: 1}]}}}
  expect: {nodes: [a]}
- name: a RequestedToCapacityRatio curve sets the preferred utilization
  nodes: [{name: empty}, {name: half}, {name: nearly full}]
  running: [{node: half, cpu: "1"}, {node: nearly full, cpu: "3"}]
  pod: {cpu: "1"}
  profile:
    plugins: {score: {disabled: [{name: "*"}], enabled: [{name: NodeResourcesFit}]}}
    pluginConfig:
      - name: NodeResourcesFit
        args:
          scoringStrategy:
            type: RequestedToCapacityRatio
            resources: [{name: cpu, weight: 1}]
            requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 50, score: 10}, {utilization: 100, score: 0}]}
  expect: {nodes: [half]}
- name: an extended resource is bin-packed
  nodes: [{name: a, resources: {example.com/gpu: "4"}}, {name: b, resources: {example.com/gpu: "4"}}]
  running: [{node: b, requests: {example.com/gpu: "2"}}]
  pod: {requests: {example.com/gpu: "1"}}
  profile:
    pluginConfig:
      - {name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated, resources: [{name: example.com/gpu, weight: 3}]}}}
  expect: {nodes: [b]}
- name: a disabled filter does not reject pods
  nodes: [{name: a, taints: [{key: k, effect: NoSchedule}]}]
  pod: {}
  profile: {plugins: {filter: {disabled: [{name: TaintToleration}]}}}
  expect: {nodes: [a]}
- name: a plugin that is disabled at all extension points
  nodes: [{name: a, cpu: "1"}]
  pod: {cpu: "8"}
  profile: {plugins: {multiPoint: {disabled: [{name: NodeResourcesFit}]}}}
  expect: {nodes: [a]}
- name: an added affinity applies to every pod of the profile
  nodes: [{name: a, labels: {pool: x}}, {name: b, cpu: "64"}]
  pod: {}
  profile: &pool
    pluginConfig:
      - name: NodeAffinity
        args:
          addedAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: In, values: [x]}]}]
  expect: {nodes: [a]}
- name: an added affinity has its own failure reason
  nodes: [{name: a}]
  pod: {}
  profile: *pool
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match scheduler-enforced node affinity."}
- name: an ignored resource
  nodes: [{name: a}]
  pod: {requests: {example.com/license: "1"}}
  profile: {pluginConfig: [{name: NodeResourcesFit, args: {ignoredResources: [example.com/license]}}]}
  expect: {nodes: [a]}
- name: custom default spread constraints
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z2}, cpu: "1"}]
  services: [{app: web}]
  running: [{node: a, labels: {app: web}}]
  pod: {labels: {app: web}, cpu: "2"}
  profile:
    pluginConfig:
      - name: PodTopologySpread
        args:
          defaultingType: List
          defaultConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
  expect: {message: "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) didn't match pod topology spread constraints."}
- name: a plugin weight changes the result
  nodes: [{name: a, taints: [{key: slow, effect: PreferNoSchedule}], labels: {disk: ssd}}, {name: b}]
  pod:
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 1, preference: {matchExpressions: [{key: disk, operator: In, values: [ssd]}]}}
  profile: {plugins: {score: {enabled: [{name: NodeAffinity, weight: 10}]}}}
  expect: {nodes: [a]}
- name: no preemption in this profile
  nodes: [{name: a, pods: 1}]
  running: [{name: p1, node: a}]
  pod: {priority: 1000}
  profile: {plugins: {postFilter: {disabled: [{name: DefaultPreemption}]}}}
  expect: {preemption: ""}
