# An object (defaulted unless `raw` is set) and the validation errors it must produce, in order.
# `change` sets paths in one of the valid objects below (null removes); `faults` are "field: message".
good:
  pods:
    metadata: {name: p, namespace: n}
    spec: {containers: [{name: c, image: "i:1"}]}
  deployments.apps: &workload
    metadata: {name: d, namespace: n}
    spec:
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: "i:1"}]}}
  statefulsets.apps:
    metadata: {name: d, namespace: n}
    spec:
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: "i:1", volumeMounts: [{name: data, mountPath: /d}]}]}}
      volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  daemonsets.apps: *workload
  replicasets.apps: *workload
  replicationcontrollers:
    metadata: {name: d, namespace: n}
    spec: {selector: {a: b}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: "i:1"}]}}}
  jobs.batch:
    metadata: {name: j, namespace: n}
    spec:
      manualSelector: true
      selector: {matchLabels: {a: b}}
      template: {metadata: {labels: {a: b}}, spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}
  cronjobs.batch:
    metadata: {name: j, namespace: n}
    spec: {schedule: "*/5 1-3 * jan mon", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}}}}
  services: {metadata: {name: s, namespace: n}, spec: {ports: [{port: 80}]}}
  configmaps: {metadata: {name: c, namespace: n}, data: {k: v}}
  secrets: {metadata: {name: s, namespace: n}, data: {k: dg==}}
  namespaces: {metadata: {name: n}}
  nodes: {metadata: {name: n}}
  resourcequotas: {metadata: {name: q, namespace: n}, spec: {hard: {pods: "3", requests.cpu: "2", count/deployments.apps: "1"}}}
  limitranges: {metadata: {name: l, namespace: n}, spec: {limits: [{type: Container, max: {cpu: "2"}}]}}
  persistentvolumes: {metadata: {name: v}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /x}}}
  persistentvolumeclaims: {metadata: {name: v, namespace: n}, spec: {resources: {requests: {storage: 1Gi}}, accessModes: [ReadWriteOnce]}}
  storageclasses.storage.k8s.io: {metadata: {name: s}, provisioner: example.com/p}
  ingresses.networking.k8s.io:
    metadata: {name: i, namespace: n}
    spec: {rules: [{host: a.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: s, port: {number: 80}}}}]}}]}
  networkpolicies.networking.k8s.io:
    metadata: {name: p, namespace: n}
    spec: {podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}], ports: [{port: 80}]}]}
  roles.rbac.authorization.k8s.io: {metadata: {name: "a:b", namespace: n}, rules: [{verbs: [get], apiGroups: [""], resources: [pods]}]}
  clusterroles.rbac.authorization.k8s.io: {metadata: {name: "a:b"}, rules: [{verbs: [get], nonResourceURLs: [/x]}]}
  rolebindings.rbac.authorization.k8s.io: {metadata: {name: b, namespace: n}, roleRef: {kind: Role, name: r}, subjects: [{kind: ServiceAccount, name: s, namespace: n}]}
  horizontalpodautoscalers.autoscaling: {metadata: {name: h, namespace: n}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}
  poddisruptionbudgets.policy: {metadata: {name: b, namespace: n}, spec: {minAvailable: 50%, selector: {}}}
  priorityclasses.scheduling.k8s.io: {metadata: {name: p}, value: 10}
  leases.coordination.k8s.io: {metadata: {name: l, namespace: n}, spec: {leaseDurationSeconds: 15}}
  endpointslices.discovery.k8s.io: {metadata: {name: e, namespace: n}, addressType: IPv4, endpoints: [{addresses: [10.1.2.3]}], ports: [{port: 80}]}
  endpoints: {metadata: {name: e, namespace: n}, subsets: [{addresses: [{ip: 10.1.2.3}], ports: [{port: 80}]}]}
  validatingwebhookconfigurations.admissionregistration.k8s.io:
    metadata: {name: w}
    webhooks:
      - {name: a.b.c, clientConfig: {url: "https://h/x"}, sideEffects: None, admissionReviewVersions: [v1], rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]}
  customresourcedefinitions.apiextensions.k8s.io:
    metadata: {name: ships.sea.example}
    spec:
      group: sea.example
      scope: Namespaced
      names: {plural: ships, kind: Ship}
      versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
    status: {storedVersions: [v1]}
  runtimeclasses.node.k8s.io: {metadata: {name: r}, handler: runc}
  flowschemas.flowcontrol.apiserver.k8s.io: {metadata: {name: f}, spec: {priorityLevelConfiguration: {name: exempt}}}
  apiservices.apiregistration.k8s.io:
    {metadata: {name: v1.g.example}, spec: {group: g.example, version: v1, groupPriorityMinimum: 100, versionPriority: 10}}
  clusterrolebindings.rbac.authorization.k8s.io:
    metadata: {name: b}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: r}
    subjects: [{kind: ServiceAccount, name: s, namespace: n}]
  certificatesigningrequests.certificates.k8s.io:
    {metadata: {name: "any name"}, spec: {request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1HNENBUUF3RERFS01BZ0dBMVVFQXd3Qll6QlpNQk1HQnlxR1NNNDlBZ0VHQ0NxR1NNNDlBd0VIQTBJQQpCUDdWOXJPWkVYYm1uVnFNZnJpZ0dxMUJPV0YwTHNRQUJNck1WTmVDWlM1RmFXeHhCWU1lMlQyMG5ESGZ5UGVyClV4Y1JESUgvdW9EYm0rTXJqRVEzUUJpZ0FEQUtCZ2dxaGtqT1BRUURBZ05KQURCR0FpRUExQXR0SE9GYUJOaTAKSnR5cUFhWkV6aXN0aDNHY3NvRFNWVitpeFZmQ2Y4NENJUURYWFJBQXlHQURLSjZSZWlGL3N0MHpRWkZnOE1WUQpYZ2xIQWhOUm1xV1ZZdz09Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=, signerName: example.com/s, usages: [client auth]}}

bad:
  # --- metadata
  - {name: an object without a name, resource: pods, change: {metadata.name: null}, faults: ["metadata.name: Required value: name or generateName is required"]}
  - {name: a cluster-scoped object with a namespace, resource: nodes, change: {metadata.namespace: x}, faults: ["metadata.namespace: Forbidden: not allowed on this type"]}
  - name: an unqualified finalizer
    resource: configmaps
    change: {metadata.finalizers: [mine]}
    faults: ['metadata.finalizers[0]: Invalid value: "mine": name is neither a standard finalizer name nor is it fully qualified']
  - {name: an owner without uid, resource: configmaps, change: {metadata.ownerReferences: [{apiVersion: v1, kind: Pod, name: p}]}, faults: ['metadata.ownerReferences.uid: Invalid value: "": must not be empty']}
  - name: a local APIService with TLS settings
    resource: apiservices.apiregistration.k8s.io
    change: {spec.caBundle: eA==, spec.insecureSkipTLSVerify: true}
    faults:
      - 'spec.caBundle: Invalid value: "1 bytes": local APIServices may not have a caBundle'
      - "spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have insecureSkipTLSVerify"
  - name: a core APIService whose version is not v1
    resource: apiservices.apiregistration.k8s.io
    change: {metadata.name: v2., spec.group: "", spec.version: v2}
    faults: ["spec.group: Required value: only v1 may have an empty group and it better be legacy kube"]
  # --- pods
  - {name: no containers, resource: pods, change: {spec.containers: []}, faults: ["spec.containers: Required value"]}
  - {name: duplicate container names, resource: pods, change: {spec.containers: [{name: c, image: x}, {name: c, image: x}]}, faults: ['spec.containers[1].name: Duplicate value: "c"']}
  - {name: a container without image, resource: pods, change: {spec.containers.0.image: null}, faults: ["spec.containers[0].image: Required value"]}
  - {name: port zero, resource: pods, change: {spec.containers.0.ports: [{containerPort: 0}]}, faults: ["spec.containers[0].ports[0].containerPort: Required value"]}
  - name: a port with an invalid number and name
    resource: pods
    change: {spec.containers.0.ports: [{containerPort: 70000, name: UPPER}]}
    faults:
      - 'spec.containers[0].ports[0].name: Invalid value: "UPPER": must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)'
      - 'spec.containers[0].ports[0].name: Invalid value: "UPPER": must contain at least one letter (a-z)'
      - "spec.containers[0].ports[0].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive"
  - {name: an unsupported protocol, resource: pods, change: {spec.containers.0.ports: [{containerPort: 1, protocol: ICMP}]}, faults: ['spec.containers[0].ports[0].protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", "UDP"']}
  - {name: a probe without a handler, resource: pods, change: {spec.containers.0.livenessProbe: {}}, faults: ["spec.containers[0].livenessProbe: Required value: must specify a handler type"]}
  - name: a probe with port zero and a negative time
    resource: pods
    change: {spec.containers.0.livenessProbe: {httpGet: {port: 0}, periodSeconds: -1}}
    faults:
      - "spec.containers[0].livenessProbe.httpGet.port: Invalid value: 0: must be between 1 and 65535, inclusive"
      - "spec.containers[0].livenessProbe.periodSeconds: Invalid value: -1: must be greater than or equal to 0"
  - {name: a mount of a missing volume, resource: pods, change: {spec.containers.0.volumeMounts: [{name: gone, mountPath: /x}]}, faults: ['spec.containers[0].volumeMounts[0].name: Not found: "gone"']}
  - {name: duplicate volume names, resource: pods, change: {spec.volumes: [{name: v}, {name: v}]}, faults: ['spec.volumes[1].name: Duplicate value: "v"']}
  - {name: a volume with two sources, resource: pods, change: {spec.volumes: [{name: v, emptyDir: {}, hostPath: {path: /x}}]}, faults: ["spec.volumes[0].hostPath: Forbidden: may not specify more than 1 volume type"]}
  - {name: a request above its limit, resource: pods, change: {spec.containers.0.resources: {requests: {cpu: "2"}, limits: {cpu: "1"}}}, faults: ['spec.containers[0].resources.requests: Invalid value: "2": must be less than or equal to cpu limit of 1']}
  - {name: a negative quantity, resource: pods, change: {spec.containers.0.resources: {requests: {memory: "-1"}}}, faults: ['spec.containers[0].resources.requests[memory]: Invalid value: "-1": must be greater than or equal to 0']}
  - name: an unknown resource name
    resource: pods
    change: {spec.containers.0.resources: {limits: {magic: "1"}}}
    faults:
      - 'spec.containers[0].resources.limits[magic]: Invalid value: "magic": must be a standard resource type or fully qualified'
      - 'spec.containers[0].resources.limits[magic]: Invalid value: "magic": must be a standard resource for containers'
      - 'spec.containers[0].resources.requests[magic]: Invalid value: "magic": must be a standard resource type or fully qualified'
      - 'spec.containers[0].resources.requests[magic]: Invalid value: "magic": must be a standard resource for containers'
  - {name: a deadline of zero, resource: pods, change: {spec.activeDeadlineSeconds: 0}, faults: ["spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive"]}
  - {name: an unsupported restart policy, resource: pods, change: {spec.restartPolicy: Sometimes}, faults: ['spec.restartPolicy: Unsupported value: "Sometimes": supported values: "Always", "OnFailure", "Never"']}
  - {name: node affinity without terms, resource: pods, change: {spec.affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: []}}}}, faults: ["spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms: Required value: must have at least one node selector term"]}
  - {name: a toleration with an empty key and operator Equal, resource: pods, change: {spec.tolerations: [{value: x}]}, faults: ['spec.tolerations[0].operator: Invalid value: "": operator must be Exists when `key` is empty, which means "match all values and all keys"']}
  - {name: DNS policy None without nameservers, resource: pods, change: {spec.dnsPolicy: None}, faults: ["spec.dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None"]}
  - {name: an environment variable name with an equals sign, resource: pods, change: {spec.containers.0.env: [{name: "a=b"}]}, faults: ["spec.containers[0].env[0].name: Invalid value: \"a=b\": a valid environment variable name must consist only of printable ASCII characters other than '='"]}
  - {name: an environment variable with an empty valueFrom, resource: pods, change: {spec.containers.0.env: [{name: a, valueFrom: {}}]}, faults: ['spec.containers[0].env[0].valueFrom: Invalid value: "": must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`']}
  - {name: a spread constraint without maxSkew, resource: pods, change: {spec.topologySpreadConstraints: [{topologyKey: z, whenUnsatisfiable: DoNotSchedule}]}, faults: ["spec.topologySpreadConstraints[0].maxSkew: Invalid value: 0: must be greater than zero"]}
  - {name: a local seccomp profile without a name, resource: pods, change: {spec.securityContext: {seccompProfile: {type: Localhost}}}, faults: ["spec.securityContext.seccompProfile.localhostProfile: Required value: must be set when seccomp type is Localhost"]}
  # --- workloads
  - name: a Deployment whose selector does not match its template
    resource: deployments.apps
    change: {spec.selector.matchLabels: {a: c}}
    faults: ['spec.template.metadata.labels: Invalid value: {"a":"b"}: `selector` does not match template `labels`']
  - {name: a Deployment with an empty selector, resource: deployments.apps, change: {spec.selector: {}}, faults: ["spec.selector: Invalid value: {}: empty selector is invalid for deployment"]}
  - {name: maxSurge and maxUnavailable both zero, resource: deployments.apps, change: {spec.strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 0}}}, faults: ["spec.strategy.rollingUpdate.maxUnavailable: Invalid value: 0: may not be 0 when `maxSurge` is 0"]}
  - {name: over all, resource: deployments.apps, change: {spec.strategy: {rollingUpdate: {maxUnavailable: 101%}}}, faults: ['spec.strategy.rollingUpdate.maxUnavailable: Invalid value: "101%": must not be greater than 100%']}
  - {name: a progress deadline below minReadySeconds, resource: deployments.apps, change: {spec.minReadySeconds: 700}, faults: ["spec.progressDeadlineSeconds: Invalid value: 600: must be greater than minReadySeconds"]}
  - {name: an unsupported podManagementPolicy, resource: statefulsets.apps, change: {spec.podManagementPolicy: Random}, faults: ["spec.podManagementPolicy: Invalid value: \"Random\": must be 'OrderedReady' or 'Parallel'"]}
  - {name: a DaemonSet with both maxUnavailable and maxSurge, resource: daemonsets.apps, change: {spec.updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 1}}}, faults: ["spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero"]}
  - {name: a workload whose restartPolicy is not Always, resource: replicasets.apps, change: {spec.template.spec.restartPolicy: OnFailure}, faults: ['spec.template.spec.restartPolicy: Unsupported value: "OnFailure": supported values: "Always"']}
  - {name: an indexed job without completions, resource: jobs.batch, change: {spec.completionMode: Indexed, spec.parallelism: 1}, faults: ["spec.completions: Required value: when completion mode is Indexed"]}
  - {name: a schedule that is not a cron expression, resource: cronjobs.batch, change: {spec.schedule: whenever}, faults: ['spec.schedule: Invalid value: "whenever": expected exactly 5 fields, found 1: [whenever]']}
  - {name: minute seventy, resource: cronjobs.batch, change: {spec.schedule: 70 * * * *}, faults: ['spec.schedule: Invalid value: "70 * * * *": end of range (70) above maximum (59): 70']}
  - {name: an unknown time zone, resource: cronjobs.batch, change: {spec.timeZone: Mars/Olympus}, faults: ['spec.timeZone: Invalid value: "Mars/Olympus": unknown time zone Mars/Olympus']}
  - {name: an unsupported concurrency policy, resource: cronjobs.batch, change: {spec.concurrencyPolicy: Maybe}, faults: ['spec.concurrencyPolicy: Unsupported value: "Maybe": supported values: "Allow", "Forbid", "Replace"']}
  # --- services
  - {name: a service without ports, resource: services, change: {spec.ports: []}, faults: ["spec.ports: Required value"]}
  - name: two ports without names
    resource: services
    change: {spec.ports: [{port: 80}, {port: 81}]}
    faults: ["spec.ports[0].name: Required value", "spec.ports[1].name: Required value"]
  - {name: the same port twice, resource: services, change: {spec.ports: [{name: a, port: 80}, {name: b, port: 80}]}, faults: ['spec.ports[1]: Duplicate value: {"Name":"","Protocol":"TCP","AppProtocol":null,"Port":80,"TargetPort":0,"NodePort":0}']}
  - {name: an ExternalName service without externalName, resource: services, change: {spec.type: ExternalName, spec.ports: []}, faults: ["spec.externalName: Required value"]}
  - {name: a node port on a ClusterIP service, resource: services, change: {spec.ports: [{port: 80, nodePort: 30000}]}, faults: ["spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'"]}
  - {name: an unsupported service type, resource: services, change: {spec.type: Magic}, faults: ['spec.type: Unsupported value: "Magic": supported values: "ClusterIP", "ExternalName", "LoadBalancer", "NodePort"']}
  - {name: an invalid cluster IP, resource: services, change: {spec.clusterIP: nine, spec.clusterIPs: [nine]}, faults: ['spec.clusterIPs[0]: Invalid value: "nine": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)']}
  - {name: a loopback endpoint, resource: endpoints, change: {subsets.0.addresses.0.ip: 127.0.0.1}, faults: ['subsets[0].addresses[0].ip: Invalid value: "127.0.0.1": may not be in the loopback range (127.0.0.0/8, ::1/128)']}
  - {name: an unsupported address type, resource: endpointslices.discovery.k8s.io, change: {addressType: IPvX}, faults: ['addressType: Unsupported value: "IPvX": supported values: "FQDN", "IPv4", "IPv6"']}
  # --- core objects
  - {name: a key with a slash, resource: configmaps, change: {data: {"a/b": c}}, faults: ["data[a/b]: Invalid value: \"a/b\": a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')"]}
  - {name: a duplicate key, resource: configmaps, change: {binaryData: {k: eA==}}, faults: ['data[k]: Invalid value: "k": duplicate of key present in binaryData']}
  - name: a basic-auth Secret without credentials
    resource: secrets
    change: {type: kubernetes.io/basic-auth}
    faults: ["data[username]: Required value", "data[password]: Required value"]
  - {name: a token Secret without a service account, resource: secrets, change: {type: kubernetes.io/service-account-token}, faults: ["metadata.annotations[kubernetes.io/service-account.name]: Required value"]}
  - {name: a quota with an unknown resource, resource: resourcequotas, change: {spec.hard: {magic: "1"}}, faults: ['spec.hard[magic]: Invalid value: "magic": must be a standard resource type or fully qualified', 'spec.hard[magic]: Invalid value: "magic": must be a standard resource for quota']}
  - {name: a LimitRange minimum above its maximum, resource: limitranges, change: {spec.limits.0.min: {cpu: "3"}}, faults: ['spec.limits[0].min[cpu]: Invalid value: "3": min value 3 is greater than max value 2', 'spec.limits[0].defaultRequest[cpu]: Invalid value: "2": min value 3 is greater than default request value 2', 'spec.limits[0].default[cpu]: Invalid value: "3": min value 3 is greater than default value 2']}
  - {name: a taint without effect, resource: nodes, change: {spec: {taints: [{key: a}]}}, faults: ["metadata.taints[0].effect: Required value"]}
  # --- storage
  - {name: a volume without a source, resource: persistentvolumes, change: {spec.hostPath: null}, faults: ["spec: Required value: must specify a volume type"]}
  - {name: an unsupported access mode, resource: persistentvolumes, change: {spec.accessModes: [WriteOnly]}, faults: ['spec.accessModes: Unsupported value: "WriteOnly": supported values: "ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"']}
  - {name: a claim without a storage request, resource: persistentvolumeclaims, change: {spec.resources: {}}, faults: ["spec.resources[storage]: Required value"]}
  - {name: a class without a provisioner, resource: storageclasses.storage.k8s.io, change: {provisioner: null}, faults: ["provisioner: Required value"]}
  - {name: an unsupported binding mode, resource: storageclasses.storage.k8s.io, change: {volumeBindingMode: Never}, faults: ['volumeBindingMode: Unsupported value: "Never": supported values: "Immediate", "WaitForFirstConsumer"']}
  # --- networking
  - {name: an Ingress without rules or default backend, resource: ingresses.networking.k8s.io, change: {spec: {}}, faults: ["spec: Invalid value: null: either `defaultBackend` or `rules` must be specified"]}
  - {name: a relative path, resource: ingresses.networking.k8s.io, change: {spec.rules.0.http.paths.0.path: x}, faults: ['spec.rules[0].http.paths[0].path: Invalid value: "x": must be an absolute path']}
  - {name: an IP address as a host, resource: ingresses.networking.k8s.io, change: {spec.rules.0.host: 10.1.1.1}, faults: ['spec.rules[0].host: Invalid value: "10.1.1.1": must be a DNS name, not an IP address']}
  - {name: a backend without port, resource: ingresses.networking.k8s.io, change: {spec.rules.0.http.paths.0.backend.service.port: {}}, faults: ["spec.rules[0].http.paths[0].backend: Required value: port name or number is required"]}
  - {name: an exception outside the CIDR, resource: networkpolicies.networking.k8s.io, change: {"spec.ingress.0.from.0.ipBlock.except": [11.0.0.0/16]}, faults: ['spec.ingress[0].from[0].ipBlock.except[0]: Invalid value: "11.0.0.0/16": must be a strict subset of `cidr`']}
  - {name: an empty peer, resource: networkpolicies.networking.k8s.io, change: {spec.ingress.0.from: [{}]}, faults: ["spec.ingress[0].from[0]: Required value: must specify a peer"]}
  # --- access control
  - {name: a Role with nonResourceURLs, resource: roles.rbac.authorization.k8s.io, change: {rules: [{verbs: [get], nonResourceURLs: [/x]}]}, faults: ['rules[0].nonResourceURLs: Invalid value: ["/x"]: namespaced rules cannot apply to non-resource URLs']}
  - {name: a service account subject without a namespace, resource: clusterrolebindings.rbac.authorization.k8s.io, change: {subjects.0.namespace: null}, faults: ["subjects[0].namespace: Required value"]}
  - {name: a webhook URL without TLS, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.clientConfig.url: "http://h/x"}, faults: ["webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; desired format: https://host[/path]"]}
  - {name: a webhook with a query, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.clientConfig.url: "https://u@h/x?a=b#c"}, faults: ['webhooks[0].clientConfig.url: Invalid value: "u": user information is not permitted in the URL', 'webhooks[0].clientConfig.url: Invalid value: "c": fragments are not permitted in the URL', 'webhooks[0].clientConfig.url: Invalid value: "a=b": query parameters are not permitted in the URL']}
  - {name: a webhook URL without a host, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.clientConfig.url: "https:///x"}, faults: ['webhooks[0].clientConfig.url: Invalid value: "": host must be specified; desired format: https://host[/path]']}
  - {name: a webhook with both a URL and a service, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.clientConfig.service: {namespace: n, name: s}}, faults: ["webhooks[0].clientConfig: Required value: exactly one of url or service is required"]}
  - {name: a webhook with an invalid service path, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.clientConfig: {service: {namespace: n, name: s, port: 70000, path: "/a//b?c"}}}, faults: ["webhooks[0].clientConfig.service.port: Invalid value: 70000: port is not valid: must be between 1 and 65535, inclusive", 'webhooks[0].clientConfig.service.path: Invalid value: "/a//b?c": segment[1] may not be empty', "webhooks[0].clientConfig.service.path: Invalid value: \"/a//b?c\": segment[2]: a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"]}
  - {name: a webhook with side effects, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.sideEffects: Some, webhooks.0.timeoutSeconds: 31}, faults: ['webhooks[0].sideEffects: Unsupported value: "Some": supported values: "None", "NoneOnDryRun"', "webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds"]}
  - {name: a webhook with unknown review versions, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.admissionReviewVersions: [v3, v3]}, faults: ['webhooks[0].admissionReviewVersions[1]: Invalid value: "v3": duplicate version', 'webhooks[0].admissionReviewVersions: Invalid value: ["v3","v3"]: must include at least one of v1, v1beta1']}
  - {name: a conversion webhook with an invalid URL and review version, resource: customresourcedefinitions.apiextensions.k8s.io, change: {spec.conversion: {strategy: Webhook, webhook: {clientConfig: {url: "http://h"}, conversionReviewVersions: [v2]}}}, faults: ["spec.conversion.webhookClientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; desired format: https://host[/path]", 'spec.conversion.conversionReviewVersions: Invalid value: ["v2"]: must include at least one of v1, v1beta1']}
  - {name: a webhook with an unqualified name, resource: validatingwebhookconfigurations.admissionregistration.k8s.io, change: {webhooks.0.name: a.b}, faults: ['webhooks[0].name: Invalid value: "a.b": should be a domain with at least three segments separated by dots']}
  # --- other kinds
  - {name: an autoscaler with maxReplicas zero, resource: horizontalpodautoscalers.autoscaling, change: {spec.maxReplicas: 0}, faults: ["spec.maxReplicas: Required value: must be set and greater than 0", "spec.maxReplicas: Invalid value: 0: must be greater than or equal to `minReplicas`"]}
  - {name: a budget with both minAvailable and maxUnavailable, resource: poddisruptionbudgets.policy, change: {spec.maxUnavailable: 1}, faults: ['spec: Invalid value: {"MinAvailable":"50%","Selector":{},"MaxUnavailable":1,"UnhealthyPodEvictionPolicy":null}: minAvailable and maxUnavailable cannot be both set']}
  - {name: a priority in the system range, resource: priorityclasses.scheduling.k8s.io, change: {value: 2000000000}, faults: ["value: Forbidden: maximum allowed value of a user defined priority is 1000000000"]}
  - {name: a lease with zero duration, resource: leases.coordination.k8s.io, change: {spec.leaseDurationSeconds: 0}, faults: ["spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0"]}
  - {name: no storage version, resource: customresourcedefinitions.apiextensions.k8s.io, change: {spec.versions.0.storage: false}, faults: ['spec.versions: Invalid value: [{"Name":"v1","Served":true,"Storage":false,"Deprecated":false,"DeprecationWarning":null,"Schema":null,"Subresources":null,"AdditionalPrinterColumns":null,"SelectableFields":null}]: must have exactly one version marked as storage version']}
  - {name: a matching precedence out of range, resource: flowschemas.flowcontrol.apiserver.k8s.io, change: {spec.matchingPrecedence: 20000}, faults: ["spec.matchingPrecedence: Invalid value: 20000: must not be greater than 10000"]}

updates:
  - {name: a Deployment may scale, resource: deployments.apps, change: {spec.replicas: 5}, faults: []}
  - {name: a Deployment's selector is immutable, resource: deployments.apps, change: {spec.selector.matchExpressions: [{key: a, operator: Exists}]}, faults: ['spec.selector: Invalid value: {"matchLabels":{"a":"b"},"matchExpressions":[{"key":"a","operator":"Exists"}]}: field is immutable']}
  - {name: a StatefulSet's serviceName is immutable, resource: statefulsets.apps, change: {spec.serviceName: other}, faults: ["spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden"]}
  - {name: a pod's image can change, resource: pods, change: {spec.containers.0.image: "i:2"}, faults: []}
  - {name: a pod can gain a toleration, resource: pods, change: {spec.tolerations: [{operator: Exists}]}, faults: []}
  - {name: a pod's container cannot be removed, resource: pods, change: {spec.containers: []}, faults: ["spec.containers: Required value", "spec.containers: Forbidden: pod updates may not add or remove containers"]}
  - {name: a Job's parallelism can change, resource: jobs.batch, change: {spec.parallelism: 3}, faults: []}
  - {name: a Job's completions are immutable, resource: jobs.batch, change: {spec.completions: 3}, faults: ["spec.completions: Invalid value: 3: field is immutable"]}
  - {name: a Secret's type is immutable, resource: secrets, change: {type: example.com/x}, faults: ['type: Invalid value: "example.com/x": field is immutable']}
  - {name: a binding's roleRef is immutable, resource: rolebindings.rbac.authorization.k8s.io, change: {roleRef.name: other}, faults: ['roleRef: Invalid value: {"APIGroup":"rbac.authorization.k8s.io","Kind":"Role","Name":"other"}: cannot change roleRef']}
  - {name: a class's provisioner is immutable, resource: storageclasses.storage.k8s.io, change: {provisioner: example.com/q}, faults: ['provisioner: Invalid value: "example.com/q": field is immutable']}
  - {name: a PriorityClass's value is immutable, resource: priorityclasses.scheduling.k8s.io, change: {value: 11}, faults: ["value: Forbidden: may not be changed in an update."]}
  - {name: an object's uid is immutable, resource: configmaps, change: {metadata.uid: other}, faults: ['metadata.uid: Invalid value: "other": field is immutable', 'metadata.uid: Invalid value: "other": field is immutable']}
  - {name: a slice's address type is immutable, resource: endpointslices.discovery.k8s.io, change: {addressType: FQDN}, faults: ['addressType: Invalid value: "FQDN": field is immutable']}
  - {name: a claim's volumeName can be set, resource: persistentvolumeclaims, change: {spec.volumeName: v}, faults: []}
  - {name: a claim's class can be set once, resource: persistentvolumeclaims, change: {spec.storageClassName: fast}, faults: []}
  - {name: a claim's access modes are immutable, resource: persistentvolumeclaims, change: {spec.accessModes: [ReadOnlyMany]}, faults: ["spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims\n@@ -1,6 +1,6 @@\n {\n  \"AccessModes\": [\n-  \"ReadWriteOnce\"\n+  \"ReadOnlyMany\"\n  ],\n  \"Selector\": null,\n  \"Resources\": {\n"]}
  - {name: a volume's claimRef can be set, resource: persistentvolumes, change: {spec.claimRef: {name: c, namespace: n}}, faults: []}
  - {name: a volume's source is immutable, resource: persistentvolumes, change: {spec.hostPath.path: /y}, faults: ["spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation\n@@ -2,7 +2,7 @@\n  \"GCEPersistentDisk\": null,\n  \"AWSElasticBlockStore\": null,\n  \"HostPath\": {\n-  \"Path\": \"/x\",\n+  \"Path\": \"/y\",\n   \"Type\": \"\"\n  },\n  \"Glusterfs\": null,\n"]}
  - {name: a node's podCIDR can be set once, resource: nodes, change: {spec: {podCIDR: 10.244.1.0/24, podCIDRs: [10.244.1.0/24], unschedulable: true}}, faults: []}
  - {name: a service's cluster IP can be set, resource: services, change: {spec.clusterIP: 10.96.0.9, spec.clusterIPs: [10.96.0.9]}, faults: []}
