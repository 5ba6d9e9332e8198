# An application that fails over with its data: one namespace, or a group of them.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: protectedapplications.federation.hanse.io}
spec:
  group: federation.hanse.io
  scope: Namespaced
  names:
    plural: protectedapplications
    singular: protectedapplication
    kind: ProtectedApplication
    listKind: ProtectedApplicationList
    shortNames: [papp]
    categories: [federation]
  versions:
  - name: v1beta1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: State, type: string, jsonPath: .status.state}
    - {name: Cluster, type: string, jsonPath: .status.cluster}
    - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Protected")].reason'}
    - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Protected")].message', priority: 1}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          An application that fails over with its data. The federation creates one without a spec for each policy with
          `failover.data` that has none.
        properties:
          status:
            type: object
            description: Where the data is, and whether the application would survive a loss. Written only by the federation.
            properties:
              state: {type: string, enum: [Protected, AtRisk, Recovering, Blocked], description: The worst state of its namespaces.}
              cluster: {type: string, description: The cluster that has the current data.}
              conditions:
                type: array
                description: '`Protected` is true if the application would run again without a command after the loss of its site or of any one node.'
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string}
                    status: {type: string}
                    reason: {type: string}
                    message: {type: string}
                    observedGeneration: {type: integer}
                    lastTransitionTime: {type: string, format: date-time}
              parts:
                type: array
                description: The state of the data in each namespace.
                items:
                  type: object
                  required: [namespace, schedule]
                  properties:
                    namespace: {type: string}
                    schedule: {type: string, description: The BackupSchedule that the namespace's policy names.}
                    since: {type: string, description: 'When the policy began to name it. The state counts only if its Placement has the same time.'}
                    handovers: {type: integer, description: 'How often the state has moved to another object. If two objects have it, the higher number counts.'}
                    facts:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: 'What cannot be read again, such as `cluster`, `origin`, `restored` and `unmerged`.'
                    readings:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: 'What the federation has last read and concluded, such as `standby`, `places`, `holds` and `warnings`.'
