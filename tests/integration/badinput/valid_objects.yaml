# One valid object of every kind, with most fields set. The tests mutate one field at a time.
- {apiVersion: v1, kind: Namespace, metadata: {name: valid, labels: {a: b}, annotations: {c: d}}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: valid}, data: {a: b}, binaryData: {c: AAAA}, immutable: false}
- {apiVersion: v1, kind: Secret, metadata: {name: valid}, type: Opaque, data: {a: Yg==}, stringData: {c: d}, immutable: false}
- apiVersion: v1
  kind: Service
  metadata: {name: valid}
  spec:
    type: NodePort
    selector: {a: b}
    ports: [{name: http, port: 80, targetPort: web, protocol: TCP, appProtocol: http}, {name: dns, port: 53, protocol: UDP}]
    sessionAffinity: ClientIP
    sessionAffinityConfig: {clientIP: {timeoutSeconds: 100}}
    externalTrafficPolicy: Local
    internalTrafficPolicy: Cluster
    ipFamilyPolicy: SingleStack
    externalIPs: [192.0.2.1]
    publishNotReadyAddresses: true
- apiVersion: v1
  kind: Endpoints
  metadata: {name: valid}
  subsets: [{addresses: [{ip: 192.0.2.1, hostname: h}], notReadyAddresses: [{ip: 192.0.2.2}], ports: [{name: p, port: 80, protocol: TCP}]}]
- apiVersion: v1
  kind: Pod
  metadata: {name: valid}
  spec:
    restartPolicy: Always
    terminationGracePeriodSeconds: 5
    activeDeadlineSeconds: 100
    dnsPolicy: None
    dnsConfig: {nameservers: [192.0.2.53], searches: [a.b], options: [{name: ndots, value: "2"}]}
    nodeSelector: {a: b}
    serviceAccountName: default
    automountServiceAccountToken: false
    hostNetwork: false
    shareProcessNamespace: true
    hostname: h
    subdomain: s
    hostAliases: [{ip: 192.0.2.3, hostnames: [x.y]}]
    securityContext:
      {runAsUser: 1000, runAsGroup: 1000, runAsNonRoot: true, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch,
       supplementalGroups: [5], sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}], seccompProfile: {type: RuntimeDefault}}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: In, values: [b]}]}]}
        preferredDuringSchedulingIgnoredDuringExecution: [{weight: 5, preference: {matchFields: [{key: metadata.name, operator: In, values: [n]}]}}]
      podAntiAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          [{weight: 1, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {a: b}}, namespaces: [x]}}]
    topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: b}}, minDomains: 2}]
    tolerations: [{key: k, operator: Equal, value: v, effect: NoExecute, tolerationSeconds: 5}]
    volumes:
      - {name: e, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
      - {name: c, configMap: {name: c, defaultMode: 0644, items: [{key: a, path: b, mode: 0600}], optional: true}}
      - {name: s, secret: {secretName: s, optional: true}}
      - {name: h, hostPath: {path: /h, type: Directory}}
      - {name: d, downwardAPI: {items: [{path: l, fieldRef: {fieldPath: metadata.labels}}]}}
      - {name: p, projected: {sources: [{serviceAccountToken: {path: t, expirationSeconds: 600, audience: x}}, {configMap: {name: k}}]}}
      - {name: v, persistentVolumeClaim: {claimName: v, readOnly: true}}
      - {name: g, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
      - {name: n, nfs: {server: s, path: /p}}
    initContainers: [{name: i, image: x, restartPolicy: Always, command: [a]}]
    containers:
      - name: c
        image: x:1
        imagePullPolicy: IfNotPresent
        command: [a]
        args: [b]
        workingDir: /w
        ports: [{name: web, containerPort: 80, hostPort: 8080, protocol: TCP, hostIP: 127.0.0.1}]
        env:
          - {name: A, value: b}
          - {name: B, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          - {name: C, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
          - {name: D, valueFrom: {configMapKeyRef: {name: c, key: k, optional: true}}}
          - {name: E, valueFrom: {secretKeyRef: {name: c, key: k}}}
        envFrom: [{prefix: P_, configMapRef: {name: c}}, {secretRef: {name: s}}]
        resources: {requests: {cpu: 100m, memory: 1Mi, ephemeral-storage: 1Mi}, limits: {cpu: 1, memory: 2Mi, ephemeral-storage: 1Gi}}
        resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
        volumeMounts: [{name: e, mountPath: /e, readOnly: true, subPath: a}, {name: c, mountPath: /c, mountPropagation: None}]
        livenessProbe: {httpGet: {path: /, port: web, scheme: HTTP, httpHeaders: [{name: A, value: b}]}, periodSeconds: 5, timeoutSeconds: 1}
        readinessProbe: {exec: {command: [a]}, successThreshold: 2, failureThreshold: 3}
        startupProbe: {tcpSocket: {port: 80, host: h}, initialDelaySeconds: 1}
        lifecycle: {postStart: {exec: {command: [a]}}, preStop: {sleep: {seconds: 2}}}
        terminationMessagePath: /t
        terminationMessagePolicy: File
        securityContext: {capabilities: {add: [NET_BIND_SERVICE], drop: [ALL]}, readOnlyRootFilesystem: true, privileged: false, procMount: Default}
        stdin: true
        tty: true
    readinessGates: [{conditionType: a.b/c}]
    schedulingGates: [{name: a.b/g}]
    imagePullSecrets: [{name: p}]
- apiVersion: v1
  kind: ReplicationController
  metadata: {name: valid}
  spec: {replicas: 1, minReadySeconds: 1, selector: {a: b}, template: &template {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: x}]}}}
- apiVersion: v1
  kind: PersistentVolume
  metadata: {name: valid}
  spec:
    capacity: {storage: 1Gi}
    accessModes: [ReadWriteOnce]
    persistentVolumeReclaimPolicy: Retain
    storageClassName: s
    volumeMode: Filesystem
    mountOptions: [ro]
    local: {path: /p}
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: valid}
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: 1Gi}}
    storageClassName: s
    volumeMode: Filesystem
    volumeName: v
    selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: NotIn, values: [d]}]}
- apiVersion: v1
  kind: Node
  metadata: {name: valid}
  spec: {podCIDR: 10.1.0.0/24, podCIDRs: [10.1.0.0/24], providerID: x, taints: [{key: a, value: b, effect: NoSchedule}], unschedulable: true}
  status: {capacity: {cpu: 1, memory: 1Gi}, addresses: [{type: InternalIP, address: 192.0.2.1}]}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: valid}, secrets: [{name: s}], imagePullSecrets: [{name: p}], automountServiceAccountToken: true}
- apiVersion: v1
  kind: LimitRange
  metadata: {name: valid}
  spec:
    limits:
      - {type: Container, default: {cpu: 1}, defaultRequest: {cpu: 100m}, min: {cpu: 10m}, max: {cpu: 2}, maxLimitRequestRatio: {memory: 10}}
      - {type: PersistentVolumeClaim, min: {storage: 1Gi}}
- apiVersion: v1
  kind: ResourceQuota
  metadata: {name: valid}
  spec: {hard: {pods: 5, requests.cpu: 1, count/configmaps: 3}, scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [a]}]}}
- {apiVersion: v1, kind: PodTemplate, metadata: {name: valid}, template: *template}
- apiVersion: v1
  kind: Event
  metadata: {name: valid}
  involvedObject: {kind: Pod, name: p, namespace: default, apiVersion: v1, uid: u, fieldPath: "spec.containers{c}"}
  reason: R
  message: m
  type: Normal
  count: 1
  source: {component: c, host: h}
  firstTimestamp: "2024-01-01T00:00:00Z"
  lastTimestamp: "2024-01-01T00:00:00Z"
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: valid}
  spec: &deployment
    replicas: 1
    minReadySeconds: 1
    revisionHistoryLimit: 2
    progressDeadlineSeconds: 100
    paused: false
    strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 25%, maxUnavailable: 1}}
    selector: {matchLabels: {a: b}, matchExpressions: [{key: a, operator: In, values: [b]}]}
    template: *template
- {apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: valid}, spec: {replicas: 1, minReadySeconds: 1, selector: {matchLabels: {a: b}}, template: *template}}
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: valid}
  spec:
    replicas: 1
    serviceName: s
    podManagementPolicy: Parallel
    updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
    ordinals: {start: 1}
    minReadySeconds: 1
    selector: {matchLabels: {a: b}}
    template: *template
    volumeClaimTemplates: [{metadata: {name: d}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: valid}
  spec:
    minReadySeconds: 1
    revisionHistoryLimit: 1
    updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1, maxSurge: 0}}
    selector: {matchLabels: {a: b}}
    template: *template
- {apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: valid}, data: {a: b}, revision: 1}
- apiVersion: batch/v1
  kind: Job
  metadata: {name: valid}
  spec: &job
    parallelism: 2
    completions: 2
    completionMode: Indexed
    backoffLimitPerIndex: 1
    maxFailedIndexes: 1
    activeDeadlineSeconds: 10
    ttlSecondsAfterFinished: 10
    suspend: true
    podReplacementPolicy: Failed
    podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {containerName: c, operator: In, values: [1, 2]}}, {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}]}
    successPolicy: {rules: [{succeededIndexes: "0", succeededCount: 1}]}
    template: {spec: {restartPolicy: Never, containers: [{name: c, image: x}]}}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: valid}
  spec:
    schedule: "*/5 1-3 * JAN MON"
    timeZone: Europe/Berlin
    concurrencyPolicy: Forbid
    startingDeadlineSeconds: 100
    successfulJobsHistoryLimit: 1
    failedJobsHistoryLimit: 1
    suspend: false
    jobTemplate: {metadata: {labels: {a: b}}, spec: *job}
- apiVersion: autoscaling/v1
  kind: HorizontalPodAutoscaler
  metadata: {name: valid}
  spec: {minReplicas: 1, maxReplicas: 3, targetCPUUtilizationPercentage: 50, scaleTargetRef: &target {apiVersion: apps/v1, kind: Deployment, name: d}}
- apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  metadata: {name: valid}
  spec:
    minReplicas: 1
    maxReplicas: 3
    scaleTargetRef: *target
    metrics:
      - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
      - {type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: 5}}}
      - {type: Object, object: {metric: {name: m, selector: {matchLabels: {a: b}}}, describedObject: *target, target: {type: Value, value: 5}}}
      - {type: External, external: {metric: {name: m}, target: {type: Value, value: 100m}}}
    behavior:
      scaleDown: {stabilizationWindowSeconds: 10, selectPolicy: Max, policies: [{type: Pods, value: 1, periodSeconds: 15}]}
      scaleUp: {policies: [{type: Percent, value: 100, periodSeconds: 15}]}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: valid}
  spec:
    ingressClassName: i
    tls: [{hosts: [a.b], secretName: s}]
    defaultBackend: {service: {name: s, port: {number: 80}}}
    rules:
      - host: "*.a.b"
        http: {paths: [{path: /a, pathType: Prefix, backend: {service: {name: s, port: {name: http}}}}, {pathType: Exact, path: /b, backend: {resource: {apiGroup: x.y, kind: K, name: n}}}]}
- {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: valid}, spec: {controller: a.b/c, parameters: {kind: K, name: n, scope: Namespace, namespace: x}}}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: valid}
  spec:
    podSelector: {matchLabels: {a: b}}
    policyTypes: [Ingress, Egress]
    ingress: [{from: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.8/29]}}, {namespaceSelector: {}, podSelector: {matchLabels: {a: b}}}], ports: [{port: 80, endPort: 90, protocol: TCP}]}]
    egress: [{to: [{podSelector: {}}], ports: [{port: http}]}]
- {apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: 192.0.2.7}, spec: {parentRef: {resource: services, name: s, namespace: default}}}
- {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: valid}, spec: {cidrs: [10.200.0.0/24]}}
- {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: valid}, spec: {minAvailable: 50%, selector: {matchLabels: {a: b}}, unhealthyPodEvictionPolicy: AlwaysAllow}}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: valid}, rules: [{apiGroups: [""], resources: [pods, pods/log], verbs: [get], resourceNames: [a]}]}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: valid}, rules: [{nonResourceURLs: [/x, /y/*], verbs: [get]}], aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: valid}
  subjects: [{kind: User, name: u, apiGroup: rbac.authorization.k8s.io}, {kind: ServiceAccount, name: s, namespace: default}]
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: r}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: valid}
  subjects: [{kind: Group, name: g, apiGroup: rbac.authorization.k8s.io}]
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: r}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: valid}
  provisioner: a.b/c
  parameters: {a: b}
  reclaimPolicy: Retain
  volumeBindingMode: WaitForFirstConsumer
  allowVolumeExpansion: true
  mountOptions: [ro]
  allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b]}]}]
- {apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: valid}, spec: {attacher: a, nodeName: n, source: {persistentVolumeName: v}}}
- apiVersion: storage.k8s.io/v1
  kind: CSIDriver
  metadata: {name: valid}
  spec: {attachRequired: true, podInfoOnMount: false, fsGroupPolicy: File, volumeLifecycleModes: [Persistent], storageCapacity: true, tokenRequests: [{audience: a, expirationSeconds: 600}], requiresRepublish: true}
- {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: valid}, spec: {drivers: [{name: d, nodeID: n, topologyKeys: [a/b], allocatable: {count: 5}}]}}
- {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: valid}, storageClassName: s, capacity: 1Gi, maximumVolumeSize: 1Gi, nodeTopology: {matchLabels: {a: b}}}
- {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: valid}, driverName: a.b, parameters: {a: b}}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: valid}, value: 5, globalDefault: false, description: d, preemptionPolicy: Never}
- {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: valid}, handler: h, overhead: {podFixed: {cpu: 1m}}, scheduling: {nodeSelector: {a: b}, tolerations: [{key: a, operator: Exists}]}}
- {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: valid}, spec: {holderIdentity: h, leaseDurationSeconds: 5, acquireTime: "2024-01-01T00:00:00.000000Z", renewTime: "2024-01-01T00:00:00.000000Z", leaseTransitions: 1}}
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  metadata: {name: valid, labels: {kubernetes.io/service-name: s}}
  addressType: IPv4
  endpoints: [{addresses: [192.0.2.1], conditions: {ready: true, serving: true}, hostname: h, nodeName: n, zone: z, hints: {forZones: [{name: z}]}, targetRef: {kind: Pod, name: p}}]
  ports: [{name: p, port: 80, protocol: TCP, appProtocol: http}]
- apiVersion: events.k8s.io/v1
  kind: Event
  metadata: {name: valid}
  eventTime: "2024-01-01T00:00:00.000000Z"
  reportingController: a.b/c
  reportingInstance: i
  action: A
  reason: R
  type: Normal
  note: n
  regarding: {kind: Pod, name: p, namespace: default}
  series: {count: 2, lastObservedTime: "2024-01-01T00:00:00.000000Z"}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: valid}
  webhooks: &hooks
    - name: a.b.c
      clientConfig: {service: {name: s, namespace: x, path: /p, port: 443}}
      rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [widgets], scope: Namespaced}]
      failurePolicy: Ignore
      matchPolicy: Exact
      sideEffects: None
      timeoutSeconds: 5
      admissionReviewVersions: [v1]
      namespaceSelector: {matchLabels: {a: b}}
      objectSelector: {matchLabels: {a: b}}
      matchConditions: [{name: c, expression: "true"}]
- {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: valid}, webhooks: *hooks}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  metadata: {name: valid}
  spec:
    failurePolicy: Fail
    paramKind: {apiVersion: v1, kind: ConfigMap}
    matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [nothings]}]}
    validations: [{expression: "object.metadata.name == 'x'", message: m, reason: Invalid, messageExpression: "'m'"}]
    variables: [{name: v, expression: "1"}]
    auditAnnotations: [{key: k, valueExpression: "'v'"}]
    matchConditions: [{name: c, expression: "true"}]
- {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: valid}, spec: {policyName: p, validationActions: [Deny, Audit], paramRef: {name: n, parameterNotFoundAction: Allow}}}
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: FlowSchema
  metadata: {name: valid}
  spec:
    priorityLevelConfiguration: {name: global-default}
    matchingPrecedence: 500
    distinguisherMethod: {type: ByUser}
    rules: [{subjects: [{kind: Group, group: {name: g}}], resourceRules: [{apiGroups: [""], resources: [pods], verbs: [get], namespaces: ["*"]}], nonResourceRules: [{nonResourceURLs: [/x], verbs: [get]}]}]
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: PriorityLevelConfiguration
  metadata: {name: valid}
  spec: {type: Limited, limited: {nominalConcurrencyShares: 5, lendablePercent: 50, limitResponse: {type: Queue, queuing: {queues: 8, handSize: 2, queueLengthLimit: 5}}}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: valids.a.test}
  spec:
    group: a.test
    scope: Namespaced
    names: {plural: valids, singular: valid, kind: Valid, listKind: ValidList, shortNames: [va], categories: [all]}
    versions:
      - name: v1
        served: true
        storage: true
        additionalPrinterColumns: [{name: A, type: string, jsonPath: .spec.a}]
        selectableFields: [{jsonPath: .spec.a}]
        subresources: {status: {}, scale: {specReplicasPath: .spec.n, statusReplicasPath: .status.n}}
        schema:
          openAPIV3Schema:
            type: object
            properties:
              spec:
                type: object
                required: [a]
                x-kubernetes-validations: [{rule: "self.a != 'x'", message: m}]
                properties:
                  a: {type: string, pattern: "^(a+)+$", maxLength: 10, default: aa}
                  n: {type: integer, format: int32, minimum: 0}
                  l: {type: array, maxItems: 5, items: {type: string}, x-kubernetes-list-type: set}
              status: {type: object, properties: {n: {type: integer}}}
- {apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.b.test}, spec: {group: b.test, version: v1, groupPriorityMinimum: 100, versionPriority: 10, insecureSkipTLSVerify: true, service: {name: s, namespace: default, port: 443}}}
- {apiVersion: authorization.k8s.io/v1, kind: SubjectAccessReview, spec: {user: u, groups: [g], resourceAttributes: {verb: get, resource: pods, namespace: default}, extra: {a: [b]}}}
- {apiVersion: authorization.k8s.io/v1, kind: SelfSubjectAccessReview, spec: {nonResourceAttributes: {path: /x, verb: get}}}
- {apiVersion: authorization.k8s.io/v1, kind: SelfSubjectRulesReview, spec: {namespace: default}}
- {apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {token: x, audiences: [a]}}
- {apiVersion: authentication.k8s.io/v1, kind: SelfSubjectReview}
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  metadata: {name: valid}
  spec: &claim {devices: {requests: [{name: r, exactly: {deviceClassName: c, count: 1, allocationMode: ExactCount, selectors: [{cel: {expression: "true"}}]}}], constraints: [{requests: [r], matchAttribute: a.b/c}], config: [{requests: [r], opaque: {driver: a.b, parameters: {a: b}}}]}}
- {apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: valid}, spec: {metadata: {labels: {a: b}}, spec: *claim}}
- {apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: valid}, spec: {selectors: [{cel: {expression: "true"}}], config: [{opaque: {driver: a.b, parameters: {a: b}}}]}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: valid}
  spec: {driver: a.b, nodeName: n, pool: {name: p, generation: 1, resourceSliceCount: 1}, devices: [{name: d, attributes: {a: {string: s}, b: {int: 1}}, capacity: {c: {value: 1Gi}}}]}
- apiVersion: certificates.k8s.io/v1
  kind: CertificateSigningRequest
  metadata: {name: valid}
  spec: {signerName: a.b/c, usages: [client auth, digital signature], expirationSeconds: 600, request: "{csr}"}
