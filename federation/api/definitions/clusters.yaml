# A member cluster. Uses the API group and fields of Federation v1 for compatibility with its clients.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: clusters.federation}
spec:
  group: federation
  scope: Cluster
  names: {plural: clusters, singular: cluster, kind: Cluster, listKind: ClusterList, shortNames: [cl]}
  versions:
  - name: v1beta1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Status, type: string, jsonPath: .status.phase}
    - {name: Version, type: string, jsonPath: .status.kubernetesVersion}
    - {name: Nodes, type: string, jsonPath: .status.nodes.ready}
    - {name: Region, type: string, jsonPath: .status.region}
    - {name: Mode, type: string, jsonPath: .spec.syncMode}
    - {name: Hanse, type: string, jsonPath: .status.hanseVersion}
    - {name: Agent, type: string, jsonPath: .status.agentVersion}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    selectableFields:
    - {jsonPath: .status.phase}
    - {jsonPath: .status.region}
    schema:
      openAPIV3Schema:
        type: object
        description: A Kubernetes cluster that is a member of the federation.
        required: [spec]
        properties:
          spec:
            type: object
            properties:
              serverAddressByClientCIDRs:
                type: array
                maxItems: 16
                description: Addresses of the cluster's API server, by client network.
                items:
                  type: object
                  required: [clientCIDR, serverAddress]
                  properties:
                    clientCIDR: {type: string, maxLength: 64}
                    serverAddress: {type: string, maxLength: 512, description: "host:port or https URL"}
              secretRef:
                type: object
                description: The Secret in federation-system that holds a kubeconfig or token for this cluster.
                properties:
                  name: {type: string, maxLength: 253}
              caBundle: {type: string, format: byte, description: PEM of the CAs that sign the API's certificate. It follows a rotation.}
              syncMode:
                type: string
                enum: [Push, Pull]
                default: Push
                description: With Push, the federation connects to the member. With Pull, an agent in the member connects to the federation.
              uid: {type: string, maxLength: 64, description: UID of the member's kube-system namespace. It identifies the cluster.}
              provider: {type: string, maxLength: 63}
              region: {type: string, maxLength: 63, description: "Overrides the region from the node labels."}
              zones: {type: array, maxItems: 64, items: {type: string, maxLength: 63}}
              publicAddresses:
                type: array
                maxItems: 8
                x-kubernetes-list-type: set
                description: >-
                  The IP addresses or DNS names at which clients reach this cluster, for example those of a router that forwards
                  ports. DNS records and probes use them instead of the addresses that the cluster reports.
                items:
                  type: string
                  maxLength: 253
                  x-kubernetes-validations:
                  - rule: >-
                      isIP(self) ? ip(self).isGlobalUnicast() || ip(self).isLoopback()
                      : self.matches('^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?[.])+[a-z]([-a-z0-9]{0,61}[a-z0-9])?$')
                    message: must be the IP address of a host or a DNS name in lower case, without a port
              nodePools:
                type: array
                maxItems: 32
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                description: Pools to which the member's own autoscaler adds nodes. Hanse's node autoscaler reports its pools itself.
                items:
                  type: object
                  required: [name, maxNodes, labels, allocatable]
                  properties:
                    name: {type: string, minLength: 1, maxLength: 63}
                    maxNodes: {type: integer, minimum: 0, maximum: 100000}
                    labels:
                      type: object
                      minProperties: 1
                      maxProperties: 64
                      additionalProperties: {type: string, maxLength: 63}
                      description: The labels of a new node. Nodes that have all of them count toward maxNodes.
                    zones: {type: array, maxItems: 64, items: {type: string, maxLength: 63}}
                    taints:
                      type: array
                      maxItems: 64
                      items:
                        type: object
                        required: [key, effect]
                        properties:
                          key: {type: string, maxLength: 317}
                          value: {type: string, maxLength: 63}
                          effect: {type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute]}
                    allocatable:
                      type: object
                      maxProperties: 32
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                        minimum: 0
                        maximum: 1000000000000000
                        pattern: '^([0-9]{1,12}(\.[0-9]{1,3})?(m|k|M|Ki|Mi)?|[0-9]{1,6}(\.[0-9]{1,3})?[GT]i?)$'
                      description: What Pods can request on one new node. The default for pods is 110.
                      x-kubernetes-validations:
                      - {rule: "'cpu' in self && 'memory' in self", message: cpu and memory are required}
              unschedulable: {type: boolean, description: Cordons the cluster so that no new objects are placed in it.}
              serviceGateway:
                type: object
                description: Runs a gateway in the member, which carries exported Services to and from other gateways over mutual TLS.
                properties:
                  replicas: {type: integer, minimum: 1, maximum: 16, default: 2}
                  image: {type: string, maxLength: 512, pattern: '^\S+$', description: "The agent's image. By default, the one that Hanse clusters have."}
                  serviceType:
                    type: string
                    enum: [NodePort, LoadBalancer, ClusterIP]
                    default: NodePort
                    description: The type of the gateway's Service. ClusterIP opens no port, for a member that only imports.
                  serviceAnnotations: {type: object, additionalProperties: {type: string}, description: Annotations for the gateway's Service.}
                  port: {type: integer, minimum: 1, maximum: 65535, default: 30043, description: The port and the node port of that Service.}
                  addresses:
                    type: array
                    maxItems: 8
                    description: The IP addresses or DNS names that other gateways connect to. By default, those of the load balancer or the nodes.
                    items: {type: string, maxLength: 253, pattern: '^([a-z0-9]([-a-z0-9.]*[a-z0-9])?|[0-9a-f]*:[0-9a-f]*:[0-9a-f:]*)$'}
              taints:
                type: array
                maxItems: 64
                items:
                  type: object
                  required: [key, effect]
                  properties:
                    key: {type: string, maxLength: 317}
                    value: {type: string, maxLength: 63}
                    effect: {type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute]}
                    timeAdded: {type: string, format: date-time}
            x-kubernetes-validations:
            - rule: "self.syncMode == 'Pull' || (has(self.serverAddressByClientCIDRs) && size(self.serverAddressByClientCIDRs) > 0)"
              fieldPath: .serverAddressByClientCIDRs
              message: a push-mode member requires serverAddressByClientCIDRs
            - rule: "!has(oldSelf.uid) || (has(self.uid) && self.uid == oldSelf.uid)"
              message: the identity of a member cannot change; leave and join again
          status:
            type: object
            properties:
              phase: {type: string, enum: [Pending, Ready, Suspect, Unreachable, Leaving]}
              kubernetesVersion: {type: string}
              hanseVersion:
                type: string
                maxLength: 32
                description: The oldest version of Hanse on the member's control plane and nodes. Another distribution has none.
              agentVersion: {type: string, maxLength: 32, description: The version of Hanse of a pull-mode member's agent.}
              upstream:
                type: boolean
                description: The member is another distribution than Hanse, so the federation or its agent takes its backups.
              region: {type: string}
              zones: {type: array, items: {type: string}}
              lastProbeTime: {type: string, format: date-time}
              syncSequence:
                type: integer
                minimum: -1
                description: Grows with writes to the member, which keeps a copy, so that a restored store is detected. -1 after a restore.
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string}
                    status: {type: string, enum: ["True", "False", Unknown]}
                    reason: {type: string}
                    message: {type: string}
                    lastProbeTime: {type: string, format: date-time}
                    lastTransitionTime: {type: string, format: date-time}
              nodes:
                type: object
                properties:
                  total: {type: integer}
                  ready: {type: integer}
                  cordoned: {type: integer}
              resources:
                type: object
                description: Allocatable and requested resources of the ready nodes.
                properties:
                  allocatable: {type: object, additionalProperties: {x-kubernetes-int-or-string: true}}
                  requested: {type: object, additionalProperties: {x-kubernetes-int-or-string: true}}
                  pods: {type: integer, description: Number of additional Pods that fit.}
              nodeGroups:
                type: object
                description: The schedulable nodes, grouped by labels and taints. CPU is in millicores.
                properties:
                  ignoredLabels: {type: array, items: {type: string}, description: Labels that are not reported.}
                  groups:
                    type: array
                    maxItems: 64
                    items:
                      type: object
                      properties:
                        labels: {type: object, additionalProperties: {type: string}}
                        taints:
                          type: array
                          items:
                            type: object
                            required: [key, effect]
                            properties: {key: {type: string}, value: {type: string}, effect: {type: string}}
                        nodes: {type: integer}
                        largest: {type: object, additionalProperties: {type: integer}, description: The most that one node can allocate.}
                        free: {type: object, additionalProperties: {type: integer}, description: The total that Pods have not requested.}
              nodePools:
                type: array
                maxItems: 64
                description: The declared and the reported pools that get nodes for pending Pods. CPU is in millicores.
                items:
                  type: object
                  required: [name, headroom, allocatable]
                  properties:
                    name: {type: string}
                    headroom: {type: integer, minimum: 0, description: The nodes that can be added or are starting.}
                    labels: {type: object, additionalProperties: {type: string}}
                    zones: {type: array, items: {type: string}}
                    taints:
                      type: array
                      items:
                        type: object
                        required: [key, effect]
                        properties: {key: {type: string}, value: {type: string}, effect: {type: string}}
                    allocatable: {type: object, additionalProperties: {type: integer}, description: What Pods can request on one new node.}
              shortages:
                type: array
                maxItems: 500
                description: Workloads with unschedulable Pods, and the number of their Pods that are scheduled.
                items:
                  type: object
                  required: [kind, namespace, name]
                  properties:
                    group: {type: string, maxLength: 253}
                    kind: {type: string, maxLength: 253}
                    namespace: {type: string, maxLength: 253}
                    name: {type: string, maxLength: 253}
                    replicas: {type: integer, minimum: 0}
              problems:
                type: object
                description: The member's critical problems, and those of its workloads. Read every 30 seconds.
                properties:
                  unknown: {type: string, maxLength: 500, description: Why the member may have other problems.}
                  omitted: {type: integer, minimum: 0, description: The number of critical problems that are not listed.}
                  items:
                    type: array
                    maxItems: 50
                    items:
                      type: object
                      required: [reason, message]
                      properties:
                        reason: {type: string, maxLength: 63, pattern: '^[A-Za-z0-9]*$'}
                        cause: {type: string, maxLength: 63, pattern: '^[A-Za-z0-9]*$'}
                        message: {type: string, maxLength: 500}
                        id: {type: string, maxLength: 63, description: The name of the member's object for it.}
                        about:
                          type: object
                          required: [kind]
                          properties:
                            kind: {type: string, maxLength: 63}
                            namespace: {type: string, maxLength: 63}
                            name: {type: string, maxLength: 253}
                        isUrgent: {type: boolean, description: 'It is critical, and no other problem explains it.'}
                        isDue: {type: boolean, description: It has outlasted its delay.}
                        isExplained: {type: boolean, description: Another problem has caused it.}
              hasReceiver: {type: boolean, description: The federation sends the member's critical problems to a receiver.}
              outages:
                type: array
                maxItems: 5
                description: The last periods in which the member was Unreachable, once they have ended.
                items:
                  type: object
                  required: [startTime, endTime]
                  properties:
                    startTime: {type: string, format: date-time}
                    endTime: {type: string, format: date-time}
              remedies:
                type: array
                maxItems: 64
                description: The active ClusterRemedies, and the maintenance that the member has announced.
                items:
                  type: object
                  required: [name, since]
                  properties:
                    name: {type: string, maxLength: 253}
                    since: {type: string, format: date-time}
                    traffic: {type: string, enum: [Keep, Drain, Stop]}
                    failover: {type: string, enum: [Keep, SuspendData, Suspend]}
                    suspendUntil: {type: string, format: date-time}
                    downtimeSeconds: {type: integer}
                    reason: {type: string, maxLength: 300}
                    taints:
                      type: array
                      maxItems: 16
                      items:
                        type: object
                        required: [key, effect]
                        properties:
                          key: {type: string, maxLength: 317}
                          value: {type: string, maxLength: 63}
                          effect: {type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute]}
                          timeAdded: {type: string, format: date-time}
              turn:
                type: object
                description: The member's turn for maintenance, while its window, provision os-update or a ClusterRemedy asks for one.
                required: [request, downtimeSeconds, startTime, phaseTime, phase]
                properties:
                  request: {type: string, maxLength: 300, description: window/ID or remedy/NAME.}
                  downtimeSeconds: {type: integer}
                  startTime: {type: string, format: date-time}
                  phase: {type: string, enum: [Waiting, Leaving, Granted, Returning, Failed]}
                  phaseTime: {type: string, format: date-time}
                  message: {type: string, maxLength: 1000, description: What the turn waits for.}
                  failure: {type: string, maxLength: 1000}
                  isMoving: {type: boolean, description: Set while a DataOperation of the turn runs.}
                  announcement:
                    type: object
                    description: The member's last drain or reboot. It becomes an entry of remedies.
                    required: [id, reason, seconds]
                    properties:
                      id: {type: string, maxLength: 32}
                      reason: {type: string, maxLength: 300}
                      seconds: {type: integer, minimum: 1, maximum: 3600}
                  affected:
                    type: array
                    description: NAMESPACE/SCHEDULE of each application that had its data or a standby in the member.
                    items: {type: string, maxLength: 320}
                  applications:
                    type: array
                    description: The applications that ran in the member when the turn began.
                    items:
                      type: object
                      required: [namespace, schedule]
                      properties:
                        namespace: {type: string, maxLength: 253}
                        schedule: {type: string, maxLength: 253}
                        standby: {type: string, maxLength: 253, description: Where it runs meanwhile. Empty if it stays.}
              maintenance:
                type: array
                maxItems: 16
                description: The member's announcements. Each becomes an entry of remedies.
                items:
                  type: object
                  required: [id, reason, seconds]
                  properties:
                    id: {type: string, maxLength: 32}
                    reason: {type: string, maxLength: 300}
                    seconds: {type: integer, minimum: 1, maximum: 3600}
              applications:
                type: array
                description: The BackupSchedules whose current data is in this cluster, or is about to be.
                items:
                  type: object
                  required: [namespace, name]
                  properties:
                    namespace: {type: string, maxLength: 253}
                    name: {type: string, maxLength: 253}
                    term: {type: string, maxLength: 253, description: With fencing the name of the lease in the bucket.}
                    withdrawn: {type: string, maxLength: 32, description: Set while the federation does not confirm the lease.}
                    onlyNodes: {type: boolean, description: Only the nodes that run the Pods may renew the withdrawn lease.}
                    probed: {type: boolean, description: "The application has answered the federation's probes lately, or just before its outage."}
                    answered: {type: string, format: date-time, description: A time shortly before that answer.}
                    retiring:
                      type: array
                      description: Earlier terms whose leases the federation is ending.
                      items: {type: string, maxLength: 253}
                    region: {type: string, maxLength: 63, description: The region that the bucket's server has asked for.}
                    seal: {type: string, maxLength: 64, description: Identifies the object that lets a node regain its lease.}
                    released: {type: string, maxLength: 253, description: The last term of an application that is no longer protected.}
              currentCopies:
                type: object
                additionalProperties: {type: string, format: date-time}
                description: For the warm standbys' copies of applications that write nothing, a time until which each has all writes.
              fences:
                type: array
                description: The fences in the member.
                items:
                  type: object
                  required: [term]
                  properties:
                    term: {type: string, maxLength: 253}
                    problem: {type: string, maxLength: 1024, description: Why the nodes might not stop the application.}
                    warning: {type: string, maxLength: 1024, description: Why they might stop it without need.}
                    outdated: {type: boolean, description: A node was removed during this term.}
                    short: {type: boolean, description: The nodes enforce a short lease.}
                    guarded: {type: boolean, description: The nodes enforce the lease without their kubelets too.}
                    pending: {type: boolean, description: The only problem is that nodes which are ready have not reported the term yet.}
              confirmation: {type: string, maxLength: 32, description: Changes before each confirmation of a short lease.}
              agentConditions:
                type: array
                maxItems: 8
                description: Cluster-wide conditions reported by this member's agent.
                items:
                  type: object
                  required: [type, reason, message]
                  properties:
                    type: {type: string, maxLength: 253}
                    reason: {type: string, maxLength: 253}
                    message: {type: string, maxLength: 4096}
              caBundle:
                type: string
                format: byte
                maxLength: 65536
                description: The CAs that a pull-mode member publishes. They replace spec.caBundle if both have a CA in common.
              sightings:
                type: array
                maxItems: 1000
                description: Results of this agent's probes of members that the federation cannot reach.
                items:
                  type: object
                  required: [cluster, answers, time]
                  properties:
                    cluster: {type: string, maxLength: 253}
                    answers: {type: boolean}
                    time: {type: string, format: date-time}
              apis:
                type: array
                description: The API versions and kinds that the member serves.
                items:
                  type: object
                  required: [groupVersion]
                  properties:
                    groupVersion: {type: string}
                    kinds: {type: array, items: {type: string}}
