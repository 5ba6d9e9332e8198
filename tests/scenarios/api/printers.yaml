# An object and the row that `kubectl get -o wide` prints for it at 2026-01-10T00:00:00Z.
- name: an unscheduled pod
  resource: pods
  object: {metadata: {name: p, creationTimestamp: "2026-01-09T23:59:55Z"}, spec: {containers: [{name: c}]}, status: {phase: Pending}}
  row: [p, 0/1, Pending, "0", 5s, <none>, <none>, <none>, <none>]
- name: a running pod with restarts
  resource: pods
  object:
    metadata: {name: p, creationTimestamp: "2026-01-07T21:00:00Z"}
    spec: {nodeName: n1, containers: [{name: c}, {name: d}], readinessGates: [{conditionType: a}]}
    status:
      phase: Running
      podIPs: [{ip: 10.244.0.4}]
      conditions: [{type: a, status: "True"}]
      containerStatuses:
        - {name: c, ready: true, restartCount: 2, state: {running: {}}, lastState: {terminated: {finishedAt: "2026-01-09T23:55:00Z"}}}
        - {name: d, ready: true, restartCount: 1, state: {running: {}}}
  row: [p, 2/2, Running, 3 (5m ago), 2d3h, 10.244.0.4, n1, <none>, 1/1]
- name: a pod whose container keeps failing
  resource: pods
  object:
    metadata: {name: p}
    spec: {containers: [{name: c}]}
    status: {phase: Running, containerStatuses: [{name: c, restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}}]}
  row: [p, 0/1, CrashLoopBackOff, "4", <unknown>, <none>, <none>, <none>, <none>]
- name: a pod in its second init container
  resource: pods
  object:
    metadata: {name: p}
    spec: {initContainers: [{name: a}, {name: b}], containers: [{name: c}]}
    status:
      phase: Pending
      initContainerStatuses: [{name: a, state: {terminated: {exitCode: 0}}}, {name: b, state: {running: {}}}]
      containerStatuses: [{name: c, state: {waiting: {reason: PodInitializing}}}]
  row: [p, 0/1, "Init:1/2", "0", <unknown>, <none>, <none>, <none>, <none>]
- name: a pod whose init container was killed
  resource: pods
  object:
    metadata: {name: p}
    spec: {initContainers: [{name: a}], containers: [{name: c}]}
    status: {phase: Failed, initContainerStatuses: [{name: a, state: {terminated: {exitCode: 137, signal: 9}}}]}
  row: [p, 0/1, "Init:Signal:9", "0", <unknown>, <none>, <none>, <none>, <none>]
- name: a pod with a sidecar counts it
  resource: pods
  object:
    metadata: {name: p}
    spec: {initContainers: [{name: s, restartPolicy: Always}], containers: [{name: c}]}
    status:
      phase: Running
      conditions: [{type: Initialized, status: "True"}]
      initContainerStatuses: [{name: s, started: true, ready: true, restartCount: 1, state: {running: {}}}]
      containerStatuses: [{name: c, ready: true, restartCount: 0, state: {running: {}}}]
  row: [p, 2/2, Running, "1", <unknown>, <none>, <none>, <none>, <none>]
- name: a completed pod
  resource: pods
  object:
    metadata: {name: p}
    spec: {containers: [{name: c}]}
    status: {phase: Succeeded, containerStatuses: [{name: c, state: {terminated: {exitCode: 0, reason: Completed}}}]}
  row: [p, 0/1, Completed, "0", <unknown>, <none>, <none>, <none>, <none>]
- name: a partly completed pod that is not ready
  resource: pods
  object:
    metadata: {name: p}
    spec: {containers: [{name: c}, {name: d}]}
    status: {phase: Running, containerStatuses: [{name: c, state: {terminated: {reason: Completed}}}, {name: d, ready: true, state: {running: {}}}]}
  row: [p, 1/2, NotReady, "0", <unknown>, <none>, <none>, <none>, <none>]
- name: a terminating pod
  resource: pods
  object: {metadata: {name: p, deletionTimestamp: "2026-01-10T00:00:00Z"}, spec: {containers: [{name: c}]}, status: {phase: Running}}
  row: [p, 0/1, Terminating, "0", <unknown>, <none>, <none>, <none>, <none>]
- name: a pod on a lost node
  resource: pods
  object: {metadata: {name: p, deletionTimestamp: "2026-01-10T00:00:00Z"}, spec: {containers: [{name: c}]}, status: {phase: Running, reason: NodeLost}}
  row: [p, 0/1, Unknown, "0", <unknown>, <none>, <none>, <none>, <none>]
- name: a pod with a scheduling gate
  resource: pods
  object: {metadata: {name: p}, spec: {containers: [{name: c}]}, status: {phase: Pending, conditions: [{type: PodScheduled, reason: SchedulingGated}]}}
  row: [p, 0/1, SchedulingGated, "0", <unknown>, <none>, <none>, <none>, <none>]
- name: an unschedulable master
  resource: nodes
  object:
    metadata: {name: m1, labels: {node-role.kubernetes.io/control-plane: "", kubernetes.io/role: etcd, node-role.kubernetes.io/: ""}}
    spec: {unschedulable: true}
    status:
      conditions: [{type: Ready, status: "True"}]
      addresses: [{type: InternalIP, address: 10.0.0.1}]
      nodeInfo: {kubeletVersion: v1.36.2, osImage: Debian, kernelVersion: "6", containerRuntimeVersion: "containerd://1.7"}
  row: [m1, "Ready,SchedulingDisabled", "control-plane,etcd", <unknown>, v1.36.2, 10.0.0.1, <none>, Debian, "6", "containerd://1.7"]
- name: a node with unknown status
  resource: nodes
  object: {metadata: {name: n}, status: {conditions: [{type: Ready, status: Unknown}]}}
  row: [n, NotReady, <none>, <unknown>, "", <none>, <none>, <unknown>, <unknown>, <unknown>]
- name: a NodePort service
  resource: services
  object:
    metadata: {name: s}
    spec: {type: NodePort, clusterIPs: [10.96.0.5], externalIPs: [192.0.2.1], selector: {b: c, a: b}, ports: [{port: 80, nodePort: 30080, protocol: TCP}, {port: 53, protocol: UDP}]}
  row: [s, NodePort, 10.96.0.5, 192.0.2.1, "80:30080/TCP,53/UDP", <unknown>, "a=b,b=c"]
- name: a pending LoadBalancer service
  resource: services
  object: {metadata: {name: s}, spec: {type: LoadBalancer, clusterIP: 10.96.0.5}}
  row: [s, LoadBalancer, 10.96.0.5, <pending>, <none>, <unknown>, <none>]
- name: a provisioned LoadBalancer service
  resource: services
  object: {metadata: {name: s}, spec: {type: LoadBalancer}, status: {loadBalancer: {ingress: [{ip: 192.0.2.2}, {hostname: b.example}]}}}
  row: [s, LoadBalancer, <none>, "192.0.2.2,b.example", <none>, <unknown>, <none>]
- name: a long endpoint list is truncated
  resource: endpoints
  object: {metadata: {name: e}, subsets: [{addresses: [{ip: 10.0.0.1}, {ip: "fd00::1"}], ports: [{port: 80}, {port: 81}]}]}
  row: [e, "10.0.0.1:80,[fd00::1]:80,10.0.0.1:81 + 1 more...", <unknown>]
- name: a slice without ports
  resource: endpointslices.discovery.k8s.io
  object: {metadata: {name: e}, addressType: IPv4, endpoints: [{addresses: [10.0.0.1]}]}
  row: [e, IPv4, <unset>, 10.0.0.1, <unknown>]
- name: an ingress for many hosts
  resource: ingresses.networking.k8s.io
  object: {metadata: {name: i}, spec: {ingressClassName: x, tls: [{}], rules: [{host: a}, {host: b}, {host: c}, {host: d}]}}
  row: [i, x, "a,b,c + 1 more...", "", "80, 443", <unknown>]
- name: a Deployment during a rollout
  resource: deployments.apps
  object:
    metadata: {name: d}
    spec: {replicas: 3, selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [y, x]}, {key: d, operator: DoesNotExist}]}, template: {spec: {containers: [{name: c, image: "i:1"}, {name: d, image: "j:2"}]}}}
    status: {readyReplicas: 1, updatedReplicas: 2, availableReplicas: 1}
  row: [d, 1/3, 2, 1, <unknown>, "c,d", "i:1,j:2", "a=b,c in (x,y),!d"]
- name: a Job with a duration
  resource: jobs.batch
  object:
    metadata: {name: j}
    spec: {completions: 2, template: {spec: {containers: [{name: c, image: "i:1"}]}}}
    status: {succeeded: 2, startTime: "2026-01-09T00:00:00Z", completionTime: "2026-01-09T00:03:07Z", conditions: [{type: Complete, status: "True"}]}
  row: [j, Complete, 2/2, 3m7s, <unknown>, c, "i:1", <none>]
- name: a suspended work queue Job
  resource: jobs.batch
  object: {metadata: {name: j}, spec: {parallelism: 4, template: {}}, status: {conditions: [{type: Suspended, status: "True"}]}}
  row: [j, Suspended, 0/1 of 4, "", <unknown>, "", "", <none>]
- name: a CronJob
  resource: cronjobs.batch
  object: {metadata: {name: c}, spec: {schedule: "@daily", suspend: false, jobTemplate: {spec: {template: {spec: {containers: [{name: c, image: i}]}}}}}, status: {active: [{}], lastScheduleTime: "2026-01-09T23:00:00Z"}}
  row: [c, "@daily", <none>, "False", 1, 60m, <unknown>, c, i, <none>]
- name: an autoscaler with three metrics
  resource: horizontalpodautoscalers.autoscaling
  object:
    metadata: {name: h}
    spec:
      minReplicas: 1
      maxReplicas: 4
      scaleTargetRef: {kind: Deployment, name: d}
      metrics:
        - {type: Resource, resource: {name: cpu, target: {averageUtilization: 80}}}
        - {type: Pods, pods: {target: {averageValue: "5"}}}
        - {type: External, external: {target: {value: "3"}}}
    status: {currentReplicas: 2, currentMetrics: [{type: Resource, resource: {current: {averageUtilization: 40}}}]}
  row: [h, Deployment/d, "cpu: 40%/80%, <unknown>/5 + 1 more...", "1", 4, 2, <unknown>]
- name: a bound claim
  resource: persistentvolumeclaims
  object: {metadata: {name: c}, spec: {volumeName: v, storageClassName: fast, volumeMode: Block}, status: {phase: Bound, capacity: {storage: 1Gi}, accessModes: [ReadWriteMany, ReadWriteOnce]}}
  row: [c, Bound, v, 1Gi, "RWO,RWX", fast, <unset>, <unknown>, Block]
- name: a terminating volume
  resource: persistentvolumes
  object: {metadata: {name: v, deletionTimestamp: "2026-01-10T00:00:00Z"}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadOnlyMany], persistentVolumeReclaimPolicy: Retain, claimRef: {namespace: n, name: c}}}
  row: [v, 1Gi, ROX, Retain, Terminating, n/c, "", <unset>, "", <unknown>, <unset>]
- name: an event series
  resource: events
  object:
    metadata: {name: e}
    involvedObject: {kind: Pod, name: p, fieldPath: "spec.containers{c}"}
    type: Warning
    reason: BackOff
    message: " again "
    reportingComponent: kubelet
    reportingInstance: n1
    eventTime: "2026-01-09T23:50:00.000000Z"
    series: {count: 7, lastObservedTime: "2026-01-09T23:59:00.000000Z"}
  row: [60s, Warning, BackOff, pod/p, "spec.containers{c}", "kubelet, n1", again, 10m, 7, e]
- name: a quota in use
  resource: resourcequotas
  object: {metadata: {name: q}, status: {hard: {pods: "5", limits.cpu: "2"}, used: {pods: "1"}}}
  row: [q, "pods: 1/5", "limits.cpu: 0/2", <unknown>]
- name: the default class
  resource: storageclasses.storage.k8s.io
  object: {metadata: {name: s, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}, provisioner: p}
  row: [s (default), p, Delete, Immediate, false, <unknown>]
- name: a role binding and its subjects
  resource: rolebindings.rbac.authorization.k8s.io
  object: {metadata: {name: b}, roleRef: {kind: Role, name: r}, subjects: [{kind: User, name: u}, {kind: ServiceAccount, namespace: n, name: s}, {kind: Group, name: g}]}
  row: [b, Role/r, <unknown>, u, g, n/s]
- name: an unavailable APIService
  resource: apiservices.apiregistration.k8s.io
  object: {metadata: {name: v1.x}, spec: {service: {namespace: n, name: s}}, status: {conditions: [{type: Available, status: "False", reason: Gone}]}}
  row: [v1.x, n/s, False (Gone), <unknown>]
- name: an approved certificate signing request
  resource: certificatesigningrequests.certificates.k8s.io
  object: {metadata: {name: c}, spec: {signerName: a/b, username: u, expirationSeconds: 86400}, status: {conditions: [{type: Approved}], certificate: eA==}}
  row: [c, <unknown>, a/b, u, 24h, "Approved,Issued"]
- name: a ControllerRevision and its controller
  resource: controllerrevisions.apps
  object: {metadata: {name: r, ownerReferences: [{apiVersion: apps/v1, kind: DaemonSet, name: d, controller: true}]}, revision: 3}
  row: [r, daemonset.apps/d, 3, <unknown>]
- name: a kind with only the default columns
  resource: limitranges
  object: {metadata: {name: l, creationTimestamp: "2026-01-09T00:00:00Z"}}
  row: [l, "2026-01-09T00:00:00Z"]
