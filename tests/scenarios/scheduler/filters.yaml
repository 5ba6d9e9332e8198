# The scheduling result for one Pod, given Nodes and their Pods. `expect.nodes` lists the Nodes that the scheduler may
# choose (the best one, or all that tie); `expect.message` is the message of the FailedScheduling event.
- name: a pod goes to the node with free capacity
  nodes: [{name: small, cpu: "1"}, {name: large, cpu: "8"}]
  pod: {cpu: "2"}
  expect: {nodes: [large]}
- name: every reason is counted and sorted
  nodes:
    - {name: a, cpu: "1"}
    - {name: b, cpu: "1"}
    - {name: c, cpu: "8", unschedulable: true}
    - {name: d, cpu: "8", taints: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]}
  pod: {cpu: "2"}
  expect:
    message: "0/4 nodes are available: 1 node(s) had untolerated taint(s), 1 node(s) were unschedulable, 2 Insufficient cpu."
- name: no nodes at all
  nodes: []
  pod: {}
  expect: {message: no nodes available to schedule pods}
- name: insufficient cpu and memory on one node are two reasons
  nodes: [{name: a, cpu: "1", memory: 1Gi}]
  pod: {cpu: "2", memory: 2Gi}
  expect: {message: "0/1 nodes are available: 1 Insufficient cpu, 1 Insufficient memory."}
- name: a full node takes no more pods
  nodes: [{name: a, cpu: "8", pods: 1}]
  running: [{node: a, cpu: 100m}]
  pod: {cpu: 100m}
  expect: {message: "0/1 nodes are available: 1 Too many pods."}
- name: a toleration allows a tainted node
  nodes: [{name: a, taints: [{key: gpu, value: "yes", effect: NoSchedule}]}]
  pod: {spec: {tolerations: [{key: gpu, operator: Equal, value: "yes", effect: NoSchedule}]}}
  expect: {nodes: [a]}
- name: an Exists toleration without a key tolerates every taint
  nodes: [{name: a, taints: [{key: gpu, effect: NoExecute}, {key: x, effect: NoSchedule}]}]
  pod: {spec: {tolerations: [{operator: Exists}]}}
  expect: {nodes: [a]}
- name: a node with a PreferNoSchedule taint is avoided
  nodes: [{name: a, taints: [{key: slow, effect: PreferNoSchedule}]}, {name: b}]
  pod: {}
  expect: {nodes: [b]}
- name: the node selector must match
  nodes: [{name: a, labels: {disk: hdd}}, {name: b, labels: {disk: ssd}}]
  pod: {spec: {nodeSelector: {disk: ssd}}}
  expect: {nodes: [b]}
- name: a selector that matches no node is reported
  nodes: [{name: a}]
  pod: {spec: {nodeSelector: {disk: ssd}}}
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."}
- name: required affinity by label comparison and by name
  nodes: [{name: a, labels: {gen: "3"}}, {name: b, labels: {gen: "5"}}, {name: c, labels: {gen: "7"}}]
  pod:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions: [{key: gen, operator: Gt, values: ["4"]}]
                matchFields: [{key: metadata.name, operator: NotIn, values: [c]}]
  expect: {nodes: [b]}
- name: preferred affinity decides between equals
  nodes: [{name: a}, {name: b, labels: {zone: near}}]
  pod:
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 10, preference: {matchExpressions: [{key: zone, operator: In, values: [near]}]}}
  expect: {nodes: [b]}
- name: a host port can be used only once per node
  nodes: [{name: a}, {name: b}]
  running: [{node: a, hostPort: 80}]
  pod: {hostPort: 80}
  expect: {nodes: [b]}
- name: no host port left
  nodes: [{name: a}]
  running: [{node: a, hostPort: 80}]
  pod: {hostPort: 80}
  expect: {message: "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports."}
- name: the largest init container counts when it needs more than the others together
  nodes: [{name: a, cpu: "2"}, {name: b, cpu: "4"}]
  pod:
    cpu: 500m
    spec: {initContainers: [{name: i, image: i, resources: {requests: {cpu: "3"}}}]}
  expect: {nodes: [b]}
- name: a sidecar and the overhead are added to the containers' requests
  nodes: [{name: a, cpu: "2"}, {name: b, cpu: "4"}]
  pod:
    cpu: "1"
    spec:
      overhead: {cpu: 200m}
      initContainers: [{name: s, image: s, restartPolicy: Always, resources: {requests: {cpu: "1"}}}]
  expect: {nodes: [b]}
- name: replicas of one controller spread over equal nodes
  nodes: [{name: a}, {name: b}, {name: c}]
  running: [{node: a, owner: rs}, {node: b, owner: rs}]
  pod: {owner: rs}
  expect: {nodes: [c]}
- name: anti-affinity separates two pods
  nodes: [{name: a}, {name: b}]
  running: [{node: a, labels: {app: db}}]
  pod:
    labels: {app: db}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
  expect: {nodes: [b]}
- name: an existing pod's anti-affinity excludes new pods
  nodes: [{name: a}]
  running:
    - node: a
      spec:
        affinity:
          podAntiAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: noisy}}}
  pod: {labels: {app: noisy}}
  expect: {message: "0/1 nodes are available: 1 node(s) didn't satisfy existing pods anti-affinity rules."}
- name: affinity follows the other pod into its zone
  nodes:
    - {name: a, labels: {topology.kubernetes.io/zone: z1}}
    - {name: b, labels: {topology.kubernetes.io/zone: z1}, cpu: "64"}
    - {name: c, labels: {topology.kubernetes.io/zone: z2}, cpu: "64"}
  running: [{node: a, labels: {app: db}}]
  pod:
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: {app: db}}}
  expect: {nodes: [b]}
- name: the first pod with affinity to its own labels can go anywhere
  nodes: [{name: a}]
  pod:
    labels: {app: db}
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
  expect: {nodes: [a]}
- name: pod affinity without a matching pod
  nodes: [{name: a}]
  pod:
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match pod affinity rules."}
- name: spread keeps zones within the skew
  nodes:
    - {name: a, labels: {topology.kubernetes.io/zone: z1}}
    - {name: b, labels: {topology.kubernetes.io/zone: z2}, cpu: "1"}
  running: [{node: a, labels: {app: web}}]
  pod:
    labels: {app: web}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
  expect: {nodes: [b]}
- name: spread rejects the pod if only the crowded zone has capacity
  nodes:
    - {name: a, labels: {topology.kubernetes.io/zone: z1}}
    - {name: b, labels: {topology.kubernetes.io/zone: z2}, cpu: 100m}
    - {name: c}
  running: [{node: a, labels: {app: web}}]
  pod:
    cpu: "1"
    labels: {app: web}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
  expect:
    message: "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) didn't match pod topology spread constraints, 1 node(s) didn't match pod topology spread constraints (missing required label)."
- name: a node that has the image is preferred
  nodes: [{name: a}, {name: b, images: {"big:1": 900000000}}]
  pod: {image: "big:1"}
  expect: {nodes: [b]}
- name: a comparison with a non-numeric value matches no node and causes no error
  nodes: [{name: a, labels: {gen: "3"}}]
  pod:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: gen, operator: Gt, values: [three]}]}]
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."}
- name: an invalid label value
  nodes: [{name: a, labels: {foo: bar}}]
  pod:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: foo, operator: NotIn, values: ["invalid value: ___@#$%^"]}]}]
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."}
- name: one of several terms is enough
  nodes: [{name: a, labels: {disk: hdd}}, {name: b, labels: {disk: nvme}}]
  pod:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - {matchExpressions: [{key: disk, operator: In, values: [ssd]}]}
              - {matchExpressions: [{key: disk, operator: In, values: [nvme]}]}
  expect: {nodes: [b]}
- name: the node selector applies in addition to the affinity
  nodes: [{name: a, labels: {disk: ssd}}]
  pod:
    spec:
      nodeSelector: {zone: x}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."}
- name: a toleration of another effect does not help
  nodes: [{name: a, taints: [{key: k, value: v, effect: NoSchedule}]}]
  pod: {spec: {tolerations: [{key: k, operator: Equal, value: v, effect: PreferNoSchedule}]}}
  expect: {message: "0/1 nodes are available: 1 node(s) had untolerated taint(s)."}
- name: a toleration without an effect tolerates all effects
  nodes: [{name: a, taints: [{key: k, value: v, effect: NoExecute}]}]
  pod: {spec: {tolerations: [{key: k, value: v}]}}
  expect: {nodes: [a]}
- name: a cordoned node accepts pods that tolerate it
  nodes: [{name: a, unschedulable: true}]
  pod: {spec: {tolerations: [{key: node.kubernetes.io/unschedulable, operator: Exists, effect: NoSchedule}]}}
  expect: {nodes: [a]}
- name: more PreferNoSchedule taints give a lower score
  nodes:
    - {name: a, taints: [{key: x, effect: PreferNoSchedule}, {key: y, effect: PreferNoSchedule}]}
    - {name: b, taints: [{key: x, effect: PreferNoSchedule}]}
  pod: {}
  expect: {nodes: [b]}
- name: one host port for each protocol
  nodes: [{name: a}]
  running: [{node: a, spec: {containers: [{name: c, ports: [{containerPort: 53, hostPort: 53, protocol: UDP}]}]}}]
  pod: {hostPort: 53}
  expect: {nodes: [a]}
- name: one host port for each address
  nodes: [{name: a}]
  running: [{node: a, spec: {containers: [{name: c, ports: [{containerPort: 80, hostPort: 80, hostIP: 127.0.0.1}]}]}}]
  pod: {spec: {containers: [{name: c, ports: [{containerPort: 80, hostPort: 80, hostIP: 127.0.0.2}]}]}}
  expect: {nodes: [a]}
- name: the wildcard address conflicts with every address
  nodes: [{name: a}]
  running: [{node: a, spec: {containers: [{name: c, ports: [{containerPort: 80, hostPort: 80, hostIP: 127.0.0.1}]}]}}]
  pod: {hostPort: 80}
  expect: {message: "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports."}
- name: an init container's port is free again, a sidecar's is not
  nodes: [{name: a}, {name: b}]
  running:
    - {node: a, spec: {initContainers: [{name: i, ports: [{containerPort: 80, hostPort: 80}]}]}}
    - {node: b, spec: {initContainers: [{name: i, restartPolicy: Always, ports: [{containerPort: 80, hostPort: 80}]}]}}
  pod: {hostPort: 80}
  expect: {nodes: [a]}
- name: an extended resource that no node has
  nodes: [{name: a}]
  pod: {requests: {example.com/fpga: "1"}}
  expect: {message: "0/1 nodes are available: 1 Insufficient example.com/fpga."}
- name: a zero request for an extended resource is ignored
  nodes: [{name: a}]
  pod: {requests: {example.com/fpga: "0"}}
  expect: {nodes: [a]}
- name: extended resources are used up
  nodes: [{name: a, resources: {example.com/gpu: "2"}}, {name: b, resources: {example.com/gpu: "4"}}]
  running: [{node: a, requests: {example.com/gpu: "2"}}, {node: b, requests: {example.com/gpu: "3"}}]
  pod: {requests: {example.com/gpu: "1"}}
  expect: {nodes: [b]}
- name: huge pages and local storage count
  nodes: [{name: a, resources: {hugepages-2Mi: 2Mi, ephemeral-storage: 1Gi}}]
  pod: {requests: {hugepages-2Mi: 4Mi, ephemeral-storage: 2Gi}}
  expect: {message: "0/1 nodes are available: 1 Insufficient ephemeral-storage, 1 Insufficient hugepages-2Mi."}
- name: pod-level requests override container requests
  nodes: [{name: a, cpu: "1"}, {name: b, cpu: "4"}]
  pod: {cpu: 100m, spec: {resources: {requests: {cpu: "2"}}}}
  expect: {nodes: [b]}
- name: a rule that restarts all containers needs a node that declares the feature
  nodes: [{name: old, cpu: "64"}, {name: new, cpu: "1", features: [RestartAllContainersOnContainerExits]}]
  pod: &restarts_all
    spec:
      containers:
        - {name: c, image: web, restartPolicy: Never, restartPolicyRules: [{action: RestartAllContainers}]}
  expect: {nodes: [new]}
- name: no node declares a required feature
  nodes: [{name: old}]
  pod: *restarts_all
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match Pod's required features."}
- name: a pod-level resize frees nothing until it is done
  nodes: [{name: a, cpu: "4"}]
  running: [{node: a, spec: {resources: {requests: {cpu: "1"}}}, status: {resources: {requests: {cpu: "3"}}}}]
  pod: {cpu: "2"}
  expect: {message: "0/1 nodes are available: 1 Insufficient cpu."}
- name: an infeasible pod-level resize takes nothing
  nodes: [{name: a, cpu: "4"}]
  running:
    - node: a
      spec: {resources: {requests: {cpu: "30"}}}
      status: {resources: {requests: {cpu: "1"}}}
      conditions: [{type: PodResizePending, status: "True", reason: Infeasible}]
  pod: {cpu: "2"}
  expect: {nodes: [a]}
