# Automatic actions for member clusters, triggered by their conditions.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: clusterremedies.federation.hanse.io}
spec:
  group: federation.hanse.io
  scope: Cluster
  names:
    plural: clusterremedies
    singular: clusterremedy
    kind: ClusterRemedy
    listKind: ClusterRemedyList
    shortNames: [crem]
    categories: [federation]
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Traffic, type: string, jsonPath: .spec.traffic}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: Taints clusters, or removes them from the DNS records of Services, while their conditions match.
        required: [spec]
        properties:
          spec:
            type: object
            properties:
              clusterAffinity:
                type: object
                description: The clusters that this applies to.
                properties:
                  clusterNames:
                    type: array
                    maxItems: 256
                    items: {type: string, maxLength: 253}
                    description: Cluster names, in any order. Without names or selectors, all clusters match.
                  exclude:
                    type: array
                    maxItems: 256
                    items: {type: string, maxLength: 253}
                    description: Clusters to exclude.
                  labelSelector:
                    type: object
                    description: Selects clusters by label.
                    properties:
                      matchLabels:
                        type: object
                        maxProperties: 128
                        additionalProperties: {type: string, maxLength: 4096}
                      matchExpressions:
                        type: array
                        maxItems: 64
                        items:
                          type: object
                          required: [key, operator]
                          properties:
                            key: {type: string, maxLength: 253}
                            operator:
                              type: string
                              maxLength: 253
                              enum: [In, NotIn, Exists, DoesNotExist]
                            values:
                              type: array
                              maxItems: 256
                              items: {type: string, maxLength: 253}
                  fieldSelector:
                    type: array
                    maxItems: 16
                    items:
                      type: object
                      required: [key, operator, values]
                      properties:
                        key:
                          type: string
                          maxLength: 253
                          enum: [provider, region, zone]
                        operator:
                          type: string
                          maxLength: 253
                          enum: [In, NotIn]
                        values:
                          type: array
                          maxItems: 256
                          items: {type: string, maxLength: 253}
                    description: Selects clusters by provider, region and zone.
              when:
                type: array
                maxItems: 16
                items:
                  type: object
                  required: [condition, status]
                  properties:
                    condition: {type: string, maxLength: 253, description: Type of a condition of the Cluster.}
                    operator: {type: string, enum: [Equal, NotEqual], default: Equal}
                    status: {type: string, enum: ["True", "False", Unknown], description: A missing condition is Unknown.}
                description: Conditions that must all match. An empty list always matches.
              until:
                type: array
                maxItems: 16
                items:
                  type: object
                  required: [condition, status]
                  properties:
                    condition: {type: string, maxLength: 253, description: Type of a condition of the Cluster.}
                    operator: {type: string, enum: [Equal, NotEqual], default: Equal}
                    status: {type: string, enum: ["True", "False", Unknown], description: A missing condition is Unknown.}
                description: Conditions that must all match to end it. If empty, it ends when `when` no longer matches.
              forSeconds:
                type: integer
                minimum: 0
                maximum: 86400
                default: 0
                description: Seconds for which `when` must match before any action is taken.
              taints:
                type: array
                maxItems: 16
                description: Taints that apply in addition to those in the Cluster's spec.
                items:
                  type: object
                  required: [key, effect]
                  properties:
                    key: {type: string, maxLength: 317}
                    value: {type: string, maxLength: 63}
                    effect: {type: string, enum: [NoSchedule, PreferNoSchedule, NoExecute]}
              traffic:
                type: string
                enum: [Keep, Drain, Stop]
                default: Keep
                description: Stop removes the cluster from the DNS records of federated Services. Drain does so only where another cluster serves.
              failover:
                type: string
                enum: [Keep, SuspendData, Suspend]
                description: Suspend keeps the workloads in the cluster while it is unreachable. SuspendData keeps only applications that
                  would lose writes.
              suspendUntil: {type: string, format: date-time, description: When failover resumes. The other actions continue.}
              downtimeSeconds:
                type: integer
                minimum: 0
                maximum: 86400
                description: >-
                  Asks for a turn for maintenance that stops the cluster for this long. The actions begin when no other
                  member is being maintained, and the applications with a shorter objective have moved to their
                  standbys. They move back when the remedy ends.
