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
          spec:
            type: object
            description: >-
              What to protect, and how. The federation keeps the PropagationPolicy and the
              BackupSchedule of each namespace equal to it. An object with a spec must have the name of its namespace.
            required: [bucket]
            x-kubernetes-validations:
            - rule: has(self.cluster) == has(self.standbys)
              message: cluster and standbys must be set together
            - rule: "!has(self.cluster) || !has(self.standbys) || !(self.cluster in self.standbys)"
              message: cluster cannot be among the standbys
            properties:
              namespaces:
                type: array
                maxItems: 32
                x-kubernetes-list-type: set
                items: {type: string, maxLength: 63, pattern: '^[a-z0-9]([a-z0-9-]*[a-z0-9])?$'}
                description: The namespaces that drill, move and fail over together. The object's own is always one of them.
              cluster: {type: string, minLength: 1, maxLength: 253, description: 'The cluster in which the application first starts. Changing it moves no data.'}
              standbys:
                type: array
                minItems: 1
                maxItems: 31
                x-kubernetes-list-type: set
                items: {type: string, minLength: 1, maxLength: 253}
                description: The clusters that can take over, the best first. Without them and `cluster`, an existing policy keeps its own.
              bucket: &bucket
                type: object
                description: Where the backups and the leases are.
                required: [url]
                properties:
                  url: {type: string, maxLength: 2048, pattern: '^s3:', description: "`s3:https://HOST/BUCKET/PREFIX`. Each namespace has its own repository below it."}
                  secretName: {type: string, maxLength: 253, description: 'The Secret in each namespace with `RESTIC_PASSWORD` and the S3 keys. The default is NAMESPACE-repository.'}
              maxLossSeconds: &loss {type: integer, minimum: 0, description: 'No failover begins by itself if it would lose more seconds of writes (RPO). With 0 or without it, there is no limit.'}
              lossObjectiveSeconds: &objective {type: integer, minimum: 0, description: 'The objective for the loss. The default is `maxLossSeconds`, or else 60 with a warm standby and 900 without.'}
              schedule: &schedule {type: string, maxLength: 253, description: 'When backups run, in cron format. The default is every 15 minutes with a warm standby, and otherwise three times within the objective for the loss.'}
              maxDowntimeSeconds: &downtime {type: integer, minimum: 0, description: 'The objective for the recovery time (RTO), from which the timers follow.'}
              consistency: &consistency {type: string, maxLength: 63, description: "The BackupSchedule's `consistency`."}
              warmStandby: &warm {type: boolean, description: 'Whether a standby keeps a copy, which needs claims of the class `instant`. The default is true if the clusters can.'}
              fencing: &fencing {type: boolean, description: Whether the nodes need a lease to run the application. The default is true if the clusters can.}
              drill: &drill
                type: object
                description: How the standbys test that the application starts.
                properties:
                  enabled: {type: boolean, description: The default is true.}
                  schedule: {type: string, maxLength: 253, description: 'In cron format. The default is `0 3 * * 0`.'}
                  check: {type: object, x-kubernetes-preserve-unknown-fields: true, description: "A container that must succeed, as in a BackupSchedule. It is not passed on to the other namespaces."}
              claims: &claims {type: array, items: {type: string}, description: "Entries that the BackupSchedule's `claims` must have. They are not passed on to the other namespaces."}
              secrets: &secrets {type: array, items: {type: string}, description: The same for its `secrets`.}
              savedObjects: &saved {type: array, items: {type: string}, description: The same for its `savedObjects`.}
              priority: &priority {type: integer, description: "The lowest `priority` of the policy. It is not passed on either. A new policy is above the namespace's other ones."}
              overrides:
                type: object
                maxProperties: 32
                description: The settings that differ in other namespaces, by their name.
                additionalProperties:
                  type: object
                  properties:
                    bucket: *bucket
                    maxLossSeconds: *loss
                    maxDowntimeSeconds: *downtime
                    consistency: *consistency
                    warmStandby: *warm
                    fencing: *fencing
                    drill: *drill
                    lossObjectiveSeconds: *objective
                    schedule: *schedule
                    claims: *claims
                    secrets: *secrets
                    savedObjects: *saved
                    priority: *priority
          status:
            type: object
            description: Where the data is, and whether the application would survive a loss. Written only by the federation.
            properties:
              observedGeneration: {type: integer, description: The last version of the spec that was written to the namespaces' objects.}
              namespaceUIDs: {type: array, items: {type: string}, description: 'The namespaces to which it was written. A later one with the same name may belong to other users.'}
              specError: {type: string, description: Why the objects cannot be kept equal to the current version.}
              lastRevert:
                type: object
                description: The last change to a policy or a schedule that the federation has reverted.
                properties:
                  time: {type: string, format: date-time}
                  message: {type: string, description: 'What was changed, and the field of the spec to change instead.'}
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
