# An object as a client sends it, and the fields that the server must default.
# `expect` maps a path (keys and indexes joined by dots) to the value there; `absent` lists paths that must not exist.
- name: a Deployment gets a rollout strategy and Pod defaults
  resource: deployments.apps
  object:
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: "shop/web"}]}}
  expect:
    spec.replicas: 1
    spec.strategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 25%, maxSurge: 25%}}
    spec.revisionHistoryLimit: 10
    spec.progressDeadlineSeconds: 600
    spec.template.spec.restartPolicy: Always
    spec.template.spec.dnsPolicy: ClusterFirst
    spec.template.spec.schedulerName: default-scheduler
    spec.template.spec.terminationGracePeriodSeconds: 30
    spec.template.spec.securityContext: {}
    spec.template.spec.containers.0.imagePullPolicy: Always
    spec.template.spec.containers.0.terminationMessagePath: /dev/termination-log
    spec.template.spec.containers.0.resources: {}
    status: {}
  absent: [spec.template.spec.enableServiceLinks]
- name: Recreate gets no rollingUpdate
  resource: deployments.apps
  object: {spec: {strategy: {type: Recreate}, template: {}}}
  expect: {spec.strategy: {type: Recreate}}
- name: requests default to limits and hostNetwork sets hostPort
  resource: pods
  object:
    spec:
      hostNetwork: true
      containers:
        - {name: c, image: "app@sha256:0000", ports: [{containerPort: 80}], resources: {limits: {cpu: "1", memory: 1Gi}, requests: {cpu: 100m}}}
  expect:
    spec.enableServiceLinks: true
    spec.containers.0.imagePullPolicy: IfNotPresent
    spec.containers.0.ports.0: {containerPort: 80, hostPort: 80, protocol: TCP}
    spec.containers.0.resources.requests: {cpu: 100m, memory: 1Gi}
- name: pod-level requests default to the sum over containers, or else to the limit
  resource: pods
  object:
    spec:
      resources: {limits: {cpu: "2", memory: 1Gi}}
      containers:
        - {name: a, image: "i:1", resources: {requests: {cpu: 250m}}}
        - {name: b, image: "i:1", resources: {requests: {cpu: "1"}}}
  expect: {spec.resources.requests: {cpu: 1250m, memory: 1Gi}}
- name: probes get timings, paths and schemes
  resource: pods
  object:
    spec:
      containers:
        - name: c
          image: "i:1"
          livenessProbe: {httpGet: {port: 80}, periodSeconds: 3}
          readinessProbe: {grpc: {port: 81}}
          lifecycle: {preStop: {httpGet: {port: 80}}}
          env: [{name: N, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: R, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}]
  expect:
    spec.containers.0.livenessProbe: {httpGet: {port: 80, path: /, scheme: HTTP}, periodSeconds: 3, timeoutSeconds: 1, successThreshold: 1, failureThreshold: 3}
    spec.containers.0.readinessProbe.grpc: {port: 81, service: ""}
    spec.containers.0.lifecycle.preStop.httpGet: {port: 80, path: /, scheme: HTTP}
    spec.containers.0.env.0.valueFrom.fieldRef.apiVersion: v1
    spec.containers.0.env.1.valueFrom.resourceFieldRef.divisor: "0"
- name: volumes get a default mode, and a volume without a source is an emptyDir
  resource: pods
  object:
    spec:
      containers: [{name: c, image: "i:1"}]
      volumes:
        - {name: a}
        - {name: b, secret: {secretName: s}}
        - {name: c, hostPath: {path: /x}}
        - {name: d, projected: {sources: [{serviceAccountToken: {path: t}}]}}
        - {name: e, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce]}}}}
  expect:
    spec.volumes.0.emptyDir: {}
    spec.volumes.1.secret.defaultMode: 420
    spec.volumes.2.hostPath.type: ""
    spec.volumes.3.projected.defaultMode: 420
    spec.volumes.3.projected.sources.0.serviceAccountToken.expirationSeconds: 3600
    spec.volumes.4.ephemeral.volumeClaimTemplate.spec.volumeMode: Filesystem
- name: targetPort defaults to port, and session affinity times out after three hours
  resource: services
  object: {spec: {type: LoadBalancer, sessionAffinity: ClientIP, ports: [{port: 80}, {port: 81, targetPort: web}]}}
  expect:
    spec.ports.0: {port: 80, targetPort: 80, protocol: TCP}
    spec.ports.1.targetPort: web
    spec.sessionAffinityConfig.clientIP.timeoutSeconds: 10800
    spec.externalTrafficPolicy: Cluster
    spec.internalTrafficPolicy: Cluster
    spec.allocateLoadBalancerNodePorts: true
    status.loadBalancer: {}
- name: an ExternalName Service has no traffic policy
  resource: services
  object: {spec: {type: ExternalName, externalName: a.example}}
  expect: {spec.sessionAffinity: None}
  absent: [spec.internalTrafficPolicy, spec.externalTrafficPolicy]
- name: a Secret's stringData is merged into data and overrides it
  resource: secrets
  object: {data: {a: eA==, b: eQ==}, stringData: {b: new}}
  expect: {type: Opaque, data: {a: eA==, b: bmV3}}
  absent: [stringData]
- name: container defaults in a LimitRange are derived from each other
  resource: limitranges
  object: {spec: {limits: [{type: Container, max: {cpu: "2"}, min: {memory: 1Mi}}, {type: Pod, max: {cpu: "4"}}]}}
  expect:
    spec.limits.0.default: {cpu: "2"}
    spec.limits.0.defaultRequest: {cpu: "2", memory: 1Mi}
  absent: [spec.limits.1.default]
- name: a StatefulSet retains its claims and orders its Pods
  resource: statefulsets.apps
  object: {spec: {template: {}, volumeClaimTemplates: [{metadata: {name: d}}]}}
  expect:
    spec.podManagementPolicy: OrderedReady
    spec.updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
    spec.persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
    spec.volumeClaimTemplates.0.kind: PersistentVolumeClaim
    spec.volumeClaimTemplates.0.status.phase: Pending
- name: a Job runs one Pod by default
  resource: jobs.batch
  object: {metadata: {name: j}, spec: {template: {metadata: {labels: {a: b}}}}}
  expect:
    metadata.labels: {a: b}
    spec.completions: 1
    spec.parallelism: 1
    spec.backoffLimit: 6
    spec.completionMode: NonIndexed
    spec.podReplacementPolicy: TerminatingOrFailed
- name: a work queue Job has no completions
  resource: jobs.batch
  object: {spec: {parallelism: 3, backoffLimitPerIndex: 1, podFailurePolicy: {rules: [{onPodConditions: [{type: X}]}]}, template: {}}}
  expect:
    spec.backoffLimit: 2147483647
    spec.podReplacementPolicy: Failed
    spec.podFailurePolicy.rules.0.onPodConditions.0.status: "True"
  absent: [spec.completions]
- name: a CronJob keeps three successful Jobs and one failed Job, and its template gets no Job defaults
  resource: cronjobs.batch
  object: {spec: {schedule: "* * * * *", jobTemplate: {spec: {template: {spec: {containers: [{name: c, image: "i:1"}]}}}}}}
  expect:
    spec.concurrencyPolicy: Allow
    spec.successfulJobsHistoryLimit: 3
    spec.failedJobsHistoryLimit: 1
    spec.jobTemplate.spec.template.spec.dnsPolicy: ClusterFirst
  absent: [spec.jobTemplate.spec.backoffLimit]
- name: an autoscaler targets CPU by default
  resource: horizontalpodautoscalers.autoscaling
  object: {spec: {maxReplicas: 3, behavior: {scaleUp: {policies: [{type: Pods, value: 1, periodSeconds: 1}]}}}}
  expect:
    spec.minReplicas: 1
    spec.metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}]
    spec.behavior.scaleUp: {policies: [{type: Pods, value: 1, periodSeconds: 1}], selectPolicy: Max, stabilizationWindowSeconds: 0}
    spec.behavior.scaleDown: {policies: [{type: Percent, value: 100, periodSeconds: 15}], selectPolicy: Max}
- name: a policy with egress rules has both policy types
  resource: networkpolicies.networking.k8s.io
  object: {spec: {egress: [{ports: [{port: 53}]}]}}
  expect: {spec.policyTypes: [Ingress, Egress], spec.egress.0.ports.0.protocol: TCP, spec.podSelector: {}}
- name: users and groups default to the RBAC group, service accounts to the core group
  resource: rolebindings.rbac.authorization.k8s.io
  object: {roleRef: {kind: Role, name: r}, subjects: [{kind: User, name: u}, {kind: ServiceAccount, name: s, namespace: n}]}
  expect: {roleRef.apiGroup: rbac.authorization.k8s.io, subjects.0.apiGroup: rbac.authorization.k8s.io}
  absent: [subjects.1.apiGroup]
- name: a webhook fails closed with a ten-second timeout
  resource: mutatingwebhookconfigurations.admissionregistration.k8s.io
  object: {webhooks: [{name: a.b.c, clientConfig: {service: {name: s, namespace: n}}, rules: [{operations: [CREATE]}]}]}
  expect:
    webhooks.0.failurePolicy: Fail
    webhooks.0.timeoutSeconds: 10
    webhooks.0.matchPolicy: Equivalent
    webhooks.0.reinvocationPolicy: Never
    webhooks.0.clientConfig.service.port: 443
    webhooks.0.rules.0.scope: "*"
- name: a CRD's names are derived from its kind
  resource: customresourcedefinitions.apiextensions.k8s.io
  object: {spec: {names: {plural: ships, kind: Ship}}}
  expect: {spec.names: {plural: ships, kind: Ship, singular: ship, listKind: ShipList}, spec.conversion: {strategy: None}}
- name: a namespace is labeled with its name
  resource: namespaces
  object: {metadata: {name: team}}
  expect: {metadata.labels: {kubernetes.io/metadata.name: team}, status.phase: Active}
- name: a node's allocatable defaults to its capacity
  resource: nodes
  object: {status: {capacity: {cpu: "4"}}}
  expect: {status.allocatable: {cpu: "4"}}
- name: a device request defaults to one device
  resource: resourceclaims.resource.k8s.io
  object: {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: c}}]}}}
  expect: {spec.devices.requests.0.exactly: {deviceClassName: c, allocationMode: ExactCount, count: 1}}
- name: a limited priority level has thirty shares and sixty-four queues
  resource: prioritylevelconfigurations.flowcontrol.apiserver.k8s.io
  object: {spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {}}}}}
  expect: {spec.limited.nominalConcurrencyShares: 30, spec.limited.limitResponse.queuing: {queues: 64, handSize: 8, queueLengthLimit: 50}}
- name: a volume's reclaim policy defaults to Retain
  resource: persistentvolumes
  object: {spec: {hostPath: {path: /x}}}
  expect: {spec.persistentVolumeReclaimPolicy: Retain, spec.volumeMode: Filesystem, spec.hostPath.type: ""}
