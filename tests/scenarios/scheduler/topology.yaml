# Inter-Pod affinity and topology spread. The format is that of filters.yaml.
- name: fewer domains than minDomains count as if one were empty
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z2}}]
  running: &one_each [{node: a, labels: {app: web}}, {node: b, labels: {app: web}}]
  pod:
    labels: {app: web}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, minDomains: 3, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: &web {matchLabels: {app: web}}}
  expect: {message: "0/2 nodes are available: 2 node(s) didn't match pod topology spread constraints."}
- name: enough domains
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z2}}]
  running: *one_each
  pod:
    labels: {app: web}
    spec: {topologySpreadConstraints: [{maxSkew: 1, minDomains: 2, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *web}]}
  expect: {nodes: [a, b]}
- name: nodes that the selector excludes are not domains
  nodes: [{name: a, labels: {zone: z1, disk: ssd}}, {name: b, labels: {zone: z2}}]
  running: [{node: a, labels: {app: web}}]
  pod:
    labels: {app: web}
    spec:
      nodeSelector: {disk: ssd}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *web}]
  expect: {nodes: [a]}
- name: excluded nodes are domains if the constraint ignores node affinity
  nodes: [{name: a, labels: {zone: z1, disk: ssd}}, {name: b, labels: {zone: z2}}]
  running: [{node: a, labels: {app: web}}]
  pod:
    labels: {app: web}
    spec:
      nodeSelector: {disk: ssd}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, nodeAffinityPolicy: Ignore, labelSelector: *web}
  expect: {message: "0/2 nodes are available: 1 node(s) didn't match Pod's node affinity/selector, 1 node(s) didn't match pod topology spread constraints."}
- name: tainted nodes are domains
  nodes: &tainted [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z2}, taints: [{key: k, effect: NoSchedule}]}]
  running: [{node: a, labels: {app: web}}]
  pod:
    labels: {app: web}
    spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *web}]}
  expect: {message: "0/2 nodes are available: 1 node(s) didn't match pod topology spread constraints, 1 node(s) had untolerated taint(s)."}
- name: tainted nodes are not domains if the constraint honors taints
  nodes: *tainted
  running: [{node: a, labels: {app: web}}]
  pod:
    labels: {app: web}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, nodeTaintsPolicy: Honor, labelSelector: *web}
  expect: {nodes: [a]}
- name: matchLabelKeys counts the pods of one revision
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z2}}]
  running: [{node: a, labels: {app: web, pod-template-hash: old}}, {node: a, labels: {app: web, pod-template-hash: old}}, {node: b, labels: {app: web, pod-template-hash: new}}]
  pod:
    labels: {app: web, pod-template-hash: new}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *web, matchLabelKeys: [pod-template-hash]}
  expect: {nodes: [a]}
- name: terminating pods are not counted
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z2}, cpu: 100m}]
  running: [{node: a, labels: {app: web}, leaving: true}]
  pod:
    labels: {app: web}
    cpu: 200m
    spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *web}]}
  expect: {nodes: [a]}
- name: pods of other namespaces are not counted
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z2}, cpu: 100m}]
  running: [{node: a, labels: {app: web}, namespace: other}]
  pod:
    labels: {app: web}
    cpu: 200m
    spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: *web}]}
  expect: {nodes: [a]}
- name: a ScheduleAnyway constraint prefers the empty zone
  nodes: [{name: a, labels: {zone: z1}}, {name: b, labels: {zone: z1}}, {name: c, labels: {zone: z2}}]
  running: [{node: a, labels: {app: web}}]
  pod:
    labels: {app: web}
    spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: *web}]}
  expect: {nodes: [c]}
- name: pods of one service are spread by default
  nodes: [{name: a}, {name: b}]
  services: [{app: web}]
  running: [{node: a, labels: {app: web}}, {node: b, labels: {app: other}}]
  pod: {labels: {app: web}}
  expect: {nodes: [b]}
- name: an affinity to another namespace by its labels
  nodes: [{name: a, cpu: "1"}, {name: b}]
  namespaces: {shop: {team: blue}, other: {team: red}}
  running: [{node: a, labels: {app: db}, namespace: shop}, {node: b, labels: {app: db}, namespace: other}]
  pod:
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {app: db}}
              namespaceSelector: {matchLabels: {team: blue}}
  expect: {nodes: [a]}
- name: an empty namespace selector means all of them
  nodes: [{name: a}, {name: b}]
  running: [{node: a, labels: {app: db}, namespace: elsewhere}]
  pod:
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}, namespaceSelector: {}}
  expect: {nodes: [b]}
- name: mismatchLabelKeys avoids only pods with a different label value
  nodes: [{name: a}, {name: b}]
  running: [{node: a, labels: {tenant: red}}, {node: b, labels: {tenant: blue}}]
  pod:
    labels: {tenant: blue}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchExpressions: [{key: tenant, operator: Exists}]}, mismatchLabelKeys: [tenant]}
  expect: {nodes: [b]}
- name: two affinity terms require one pod that matches both
  nodes: [{name: a}]
  running: [{node: a, labels: {app: db}}, {node: a, labels: {tier: data}}]
  pod:
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {tier: data}}}
  expect: {message: "0/1 nodes are available: 1 node(s) didn't match pod affinity rules."}
- name: anti-affinity ignores a node without the topology label
  nodes: [{name: a, labels: {zone: z1}}, {name: b}]
  running: [{node: a, labels: {app: db}}]
  pod:
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {matchLabels: {app: db}}}]
  expect: {nodes: [b]}
- name: a DaemonSet pod is checked only against its own node
  nodes: [{name: a, cpu: "1"}, {name: b}, {name: c}]
  pod:
    cpu: "2"
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [a]}]}]
  expect: {message: "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) didn't satisfy plugin(s) [NodeAffinity]."}
- name: mutually exclusive node names
  nodes: [{name: a}]
  pod:
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchFields: [{key: metadata.name, operator: In, values: [a]}, {key: metadata.name, operator: In, values: [b]}]
  expect: {message: "0/1 nodes are available: pod affinity terms conflict."}
