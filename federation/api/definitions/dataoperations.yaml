# One move, failover, restore, preview or declaration of an application's data, or the undoing of its deletion.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: dataoperations.federation.hanse.io}
spec:
  group: federation.hanse.io
  scope: Namespaced
  names:
    plural: dataoperations
    singular: dataoperation
    kind: DataOperation
    listKind: DataOperationList
    shortNames: [dataop]
    categories: [federation]
  versions:
  - name: v1beta1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Type, type: string, jsonPath: .spec.type}
    - {name: From, type: string, jsonPath: .status.from}
    - {name: To, type: string, jsonPath: .status.to}
    - {name: Stage, type: string, jsonPath: .status.stage}
    - {name: Result, type: string, jsonPath: .status.result}
    - {name: Message, type: string, jsonPath: .status.message, priority: 1}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: Changes where an application and its data are. It ends with a result, and then never acts again.
        required: [spec]
        properties:
          spec:
            type: object
            description: The request. Only `cancel`, `waive` and `force` can be changed.
            required: [type]
            x-kubernetes-validations:
            - rule: self.type in ['Move', 'Undelete'] || has(self.schedule)
              message: schedule is required
            - rule: (self.type == 'Move') == has(self.move)
              message: move is required for a Move, and not allowed otherwise
            - rule: (self.type == 'Undelete') == has(self.deletion)
              message: deletion is required for an Undelete, and not allowed otherwise
            - rule: self.type != 'Undelete' || !has(self.schedule)
              message: an Undelete cannot name a schedule
            - rule: has(self.to) || self.type in ['Failover', 'Restore', 'Preview', 'Undelete']
              message: to is required
            - rule: self.type in ['Restore', 'Preview'] || !(has(self.backup) || has(self.at))
              message: only a Restore or a Preview can name a backup or a time
            - rule: "!(has(self.backup) && has(self.at))"
              message: backup and at exclude each other
            - rule: "!has(self.claims) || (self.type == 'Restore' && (has(self.backup) || has(self.at)))"
              message: claims need a Restore with backup or at
            - rule: (self.type == 'Preview') == has(self.keepSeconds)
              message: keepSeconds is required for a Preview, and not allowed otherwise
            - rule: "!has(self.group) || !(has(self.claims) || self.type == 'Undelete')"
              message: single claims and deletions are restored in one namespace, without group
            - rule: self.type in ['Failover', 'Restore', 'Declare'] || !has(self.waive)
              message: only a Failover, a Restore or a Declare has safeguards to waive
            properties:
              type:
                type: string
                enum: [Move, Failover, Restore, Declare, Preview, Undelete]
                description: >-
                  A Move copies the files to another cluster. A Failover restores the newest backup after a loss, and a
                  Restore does so on request. Declare starts the application on the claims that a cluster has. A Preview
                  starts it a second time, from an earlier point and in an isolated namespace. An Undelete undoes a kept
                  deletion. It must be in `federation-system`, and is deleted two minutes after its end.
              schedule: {type: string, minLength: 1, maxLength: 253, description: The BackupSchedule that the application's policy names.}
              replaces:
                type: array
                maxItems: 100
                items: {type: string, maxLength: 253}
                description: >-
                  The origin of the current data, as `federate status --json` shows it. A Move lists one for each
                  BackupSchedule. The operation is rejected if the data has another origin.
              group:
                type: array
                maxItems: 31
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [namespace]
                description: >-
                  The other namespaces of the application's group, in which the author needs the same permissions. Without
                  them, the operation cannot take the namespace away from their cluster. `backup` does not apply to them.
                items:
                  type: object
                  required: [namespace, schedule, replaces]
                  properties:
                    namespace: {type: string, maxLength: 63, pattern: '^[a-z0-9]([a-z0-9-]*[a-z0-9])?$'}
                    schedule: {type: string, minLength: 1, maxLength: 253, description: Its BackupSchedule.}
                    replaces: {type: array, maxItems: 100, items: {type: string, maxLength: 253}, description: The origin of its current data.}
              from: {type: string, maxLength: 253, description: The cluster that a Move leaves.}
              to: {type: string, minLength: 1, maxLength: 253, description: 'The cluster that gets the application. For a restore, the default is the best one.'}
              backup: {type: string, maxLength: 512, description: The backup to restore. The default is the newest of the current data.}
              at: {type: string, format: date-time, description: Use the last copy or backup that has no write from after this time.}
              claims:
                type: array
                minItems: 1
                maxItems: 100
                items: {type: string, maxLength: 253, pattern: '^[a-z0-9][a-z0-9.-]*$'}
                description: Restore only these claims. The others keep their files.
              keepSeconds: {type: integer, minimum: 60, maximum: 604800, description: How long the namespace of a Preview stays.}
              waive:
                type: array
                maxItems: 5
                x-kubernetes-list-type: set
                items: {type: string, enum: [Fencing, LossLimit, LastWrites, AllClaims, StandbyChecks]}
                description: The safeguards that a Failover, a Restore or a Declare continues without. The others stay in effect.
              force:
                type: boolean
                description: >-
                  Waive all safeguards, so that writes may be lost, and the application may still run in its cluster. An
                  Undelete continues although the namespace was created again, or the data has moved.
              deletion:
                type: object
                description: The deletion that an Undelete undoes, as `federate retained list` shows it.
                required: [namespace, name]
                properties:
                  namespace: {type: string, maxLength: 63, pattern: '^[a-z0-9]([a-z0-9-]*[a-z0-9])?$'}
                  name: {type: string, maxLength: 72, pattern: '^[a-z0-9][a-z0-9-]*$', description: The name without `deletion/`.}
              cancel:
                type: string
                enum: [Rollback, RollbackLeavingData]
                description: >-
                  Stop the operation and start the application where it was. Deleting the operation is the same as
                  Rollback. With RollbackLeavingData, a Move does not copy the target's changes back.
              move:
                type: object
                description: What a Move moves, and how.
                properties:
                  namespace:
                    type: string
                    maxLength: 63
                    description: The application's namespace. Only an operation in `federation-system` can name another than its own.
                  objects:
                    type: array
                    maxItems: 1000
                    items: {type: string, maxLength: 600}
                    description: >-
                      Federated objects as RESOURCE/NAME, such as `statefulsets.apps/db`. If empty, the whole namespace moves with the
                      member's own objects, which only an operation in `federation-system` can request.
                  withData: {type: boolean, description: Stop the application and copy the files of its claims.}
                  leaveData: {type: boolean, description: Start the application without the files of its claims.}
                  excluded:
                    type: array
                    maxItems: 1000
                    items: {type: string, maxLength: 600}
                    description: Objects of a namespace that stay, as KIND.GROUP or KIND.GROUP/NAME.
                  storageClasses:
                    type: object
                    additionalProperties: {type: string}
                    description: The StorageClass in the target for each class in the source.
                  privileged: {type: boolean, description: Also move objects that reach beyond the rights of a namespace's administrator.}
                  repository:
                    type: object
                    description: The restic repository that the files pass through. By default, a temporary one on a host of the federation.
                    required: [url, secretName]
                    properties:
                      url: {type: string, description: "`s3:https://HOST/BUCKET/PREFIX`, or in `federation-system` a directory of the federation's host."}
                      secretName: {type: string, description: A Secret in the operation's namespace with `RESTIC_PASSWORD` and the S3 keys.}
                  image: {type: string, description: The image with restic.}
                  timeoutSeconds: {type: integer, minimum: 1, maximum: 86400, description: The limit of each wait. Copies have none. The default is 300.}
          status:
            type: object
            description: The progress and the result. Written only by the federation.
            properties:
              stage:
                type: string
                enum: [Planning, Waiting, Clearing, Preparing, Copying, Stopping, BackingUp, Restoring, Switching, Starting,
                       Finishing, Returning, Undoing]
                description: The current stage. Not set after the end.
              result:
                type: string
                enum: [Succeeded, Rejected, Canceled, Failed, RolledBack]
                description: Set at the end. A rejected operation has changed nothing.
              message: {type: string, description: 'The progress, the last error, or the result.'}
              failure: {type: string, description: The first reason why the operation cannot succeed.}
              attempts: {type: integer, description: The errors in this stage.}
              startTime: {type: string, format: date-time}
              completionTime: {type: string, format: date-time}
              from: {type: string, description: The cluster that had the data.}
              to: {type: string, description: The cluster that gets it.}
              holds:
                type: array
                description: What the operation waits for.
                items:
                  type: object
                  required: [reason, message]
                  properties:
                    reason: {type: string}
                    message: {type: string}
                    command: {type: string, description: The command that releases the hold.}
                    until: {type: string, format: date-time, description: When it ends by itself.}
              choice: {type: object, x-kubernetes-preserve-unknown-fields: true, description: The data that the application continues from.}
              switchTime: {type: string, format: date-time, description: "When the target got the current data, which it keeps whatever the result is."}
              notes: {type: array, items: {type: string}, description: What an Undelete has not restored as it was.}
              isDecided: {type: boolean, description: "Whether the application can start from that, so that the source may be fenced. In a Move, whether its rollback fences the target."}
              isGroupFenced: {type: boolean, description: 'Whether another namespace of the group is down, so that this one is fenced although it still serves.'}
              lastContact: {type: string, format: date-time, description: When the application was last known to run in the source.}
              isSourceStopped: {type: boolean, description: Whether the application was seen to stop in the source.}
              deadNodes:
                type: array
                items: {type: string}
                description: The nodes whose Pods cannot be seen to stop. The application is stopped on all others.
              finalBackup: {type: string, description: The backup that was taken after it stopped.}
              hasSourceRestarted: {type: boolean, description: Whether a Move found its source running after the last copy. Absent if it has not checked.}
              finalCopy: {type: string, description: The standby's copy that was taken after it stopped.}
              point: {type: object, x-kubernetes-preserve-unknown-fields: true, description: The copy or backup that `spec.at` has selected.}
              preview:
                type: object
                description: Where a Preview runs in the cluster `to`.
                required: [namespace, until]
                properties:
                  namespace: {type: string}
                  until: {type: string, format: date-time, description: When the namespace is deleted.}
              backup: {type: object, x-kubernetes-preserve-unknown-fields: true, description: The backup that is restored.}
              generation: {type: integer, description: The highest generation of an origin in the repository.}
              restored:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                description: The restored backup and the loss, as in the facts of a ProtectedApplication.
              order:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                description: What the operation asks of its application's controller now.
              move: {type: object, x-kubernetes-preserve-unknown-fields: true, description: The plan and the progress of a Move.}
              skipped: {type: array, items: {type: string}, description: The stages in which this namespace of a group has nothing to do.}
              group:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                description: The progress in each namespace of `spec.group`, with the fields of this status.
