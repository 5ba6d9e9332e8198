# The VolumeSnapshot CRDs of https://github.com/kubernetes-csi/external-snapshotter. CSI drivers bring their own
# csi-snapshotter. A cluster that already has these CRDs keeps them and its own snapshot controller.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshots.snapshot.storage.k8s.io
  # Without this marker, Hanse's controller leaves snapshots to another snapshot controller.
  labels: {hanse.io/snapshot-controller: "true", addonmanager.kubernetes.io/mode: EnsureExists}
  annotations: {api-approved.kubernetes.io: "https://github.com/kubernetes-csi/external-snapshotter/pull/814"}
spec:
  group: snapshot.storage.k8s.io
  scope: Namespaced
  names:
    {kind: VolumeSnapshot, listKind: VolumeSnapshotList, plural: volumesnapshots, singular: volumesnapshot, shortNames: [vs]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: ReadyToUse, type: boolean, jsonPath: .status.readyToUse}
    - {name: SourcePVC, type: string, jsonPath: .spec.source.persistentVolumeClaimName}
    - {name: SourceSnapshotContent, type: string, jsonPath: .spec.source.volumeSnapshotContentName}
    - {name: RestoreSize, type: string, jsonPath: .status.restoreSize}
    - {name: SnapshotClass, type: string, jsonPath: .spec.volumeSnapshotClassName}
    - {name: SnapshotContent, type: string, jsonPath: .status.boundVolumeSnapshotContentName}
    - {name: CreationTime, type: date, jsonPath: .status.creationTime}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: A copy of a claim's volume as it was at one time, or the wish for one.
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [source]
            properties:
              source:
                type: object
                description: What it is taken of, or what is there already. It cannot be changed.
                properties:
                  persistentVolumeClaimName:
                    type: string
                    description: A claim of the same namespace.
                    x-kubernetes-validations:
                    - {rule: self == oldSelf, message: persistentVolumeClaimName is immutable}
                  volumeSnapshotContentName:
                    type: string
                    description: A VolumeSnapshotContent that was made by hand.
                    x-kubernetes-validations:
                    - {rule: self == oldSelf, message: volumeSnapshotContentName is immutable}
                oneOf:
                - required: [persistentVolumeClaimName]
                - required: [volumeSnapshotContentName]
                x-kubernetes-validations:
                - rule: "!has(oldSelf.persistentVolumeClaimName) || has(self.persistentVolumeClaimName)"
                  message: persistentVolumeClaimName is required once set
                - rule: "!has(oldSelf.volumeSnapshotContentName) || has(self.volumeSnapshotContentName)"
                  message: volumeSnapshotContentName is required once set
              volumeSnapshotClassName:
                type: string
                description: Without one the default class of the volume's driver counts.
                x-kubernetes-validations:
                - {rule: size(self) > 0, message: volumeSnapshotClassName must not be the empty string when set}
          status:
            type: object
            properties:
              boundVolumeSnapshotContentName: {type: string}
              creationTime: {type: string, format: date-time}
              readyToUse: {type: boolean, description: Whether a claim may begin with it.}
              restoreSize:
                description: The least that such a claim asks for.
                x-kubernetes-int-or-string: true
              volumeGroupSnapshotName: {type: string}
              error:
                type: object
                properties:
                  message: {type: string}
                  time: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshotcontents.snapshot.storage.k8s.io
  labels: {addonmanager.kubernetes.io/mode: EnsureExists}
  annotations: {api-approved.kubernetes.io: "https://github.com/kubernetes-csi/external-snapshotter/pull/955"}
spec:
  group: snapshot.storage.k8s.io
  scope: Cluster
  names:
    kind: VolumeSnapshotContent
    listKind: VolumeSnapshotContentList
    plural: volumesnapshotcontents
    singular: volumesnapshotcontent
    shortNames: [vsc, vscs]
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: ReadyToUse, type: boolean, jsonPath: .status.readyToUse}
    - {name: RestoreSize, type: integer, jsonPath: .status.restoreSize}
    - {name: DeletionPolicy, type: string, jsonPath: .spec.deletionPolicy}
    - {name: Driver, type: string, jsonPath: .spec.driver}
    - {name: VolumeSnapshotClass, type: string, jsonPath: .spec.volumeSnapshotClassName}
    - {name: VolumeSnapshot, type: string, jsonPath: .spec.volumeSnapshotRef.name}
    - {name: VolumeSnapshotNamespace, type: string, jsonPath: .spec.volumeSnapshotRef.namespace}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: What a driver has stored for a VolumeSnapshot.
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [deletionPolicy, driver, source, volumeSnapshotRef]
            properties:
              deletionPolicy:
                type: string
                enum: [Delete, Retain]
                description: What becomes of it when its VolumeSnapshot is deleted.
              driver: {type: string}
              source:
                type: object
                description: The volume that is copied, or the driver's name for what is there already.
                properties:
                  volumeHandle: {type: string}
                  snapshotHandle: {type: string}
                oneOf:
                - required: [volumeHandle]
                - required: [snapshotHandle]
                x-kubernetes-validations:
                - {rule: self == oldSelf, message: source is immutable}
              sourceVolumeMode:
                type: string
                x-kubernetes-validations:
                - {rule: self == oldSelf, message: sourceVolumeMode is immutable}
              volumeSnapshotClassName: {type: string}
              volumeSnapshotRef:
                type: object
                description: The VolumeSnapshot that may use it.
                properties:
                  apiVersion: {type: string}
                  fieldPath: {type: string}
                  kind: {type: string}
                  name: {type: string}
                  namespace: {type: string}
                  resourceVersion: {type: string}
                  uid: {type: string}
                x-kubernetes-map-type: atomic
                x-kubernetes-validations:
                - {rule: has(self.name) && has(self.__namespace__), message: both name and namespace must be set}
          status:
            type: object
            properties:
              creationTime: {type: integer, format: int64, description: In nanoseconds since 1970.}
              readyToUse: {type: boolean}
              restoreSize: {type: integer, format: int64, minimum: 0, description: In bytes.}
              snapshotHandle: {type: string}
              volumeGroupSnapshotHandle: {type: string}
              error:
                type: object
                properties:
                  message: {type: string}
                  time: {type: string, format: date-time}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshotclasses.snapshot.storage.k8s.io
  labels: {addonmanager.kubernetes.io/mode: EnsureExists}
  annotations: {api-approved.kubernetes.io: "https://github.com/kubernetes-csi/external-snapshotter/pull/814"}
spec:
  group: snapshot.storage.k8s.io
  scope: Cluster
  names:
    kind: VolumeSnapshotClass
    listKind: VolumeSnapshotClassList
    plural: volumesnapshotclasses
    singular: volumesnapshotclass
    shortNames: [vsclass, vsclasses]
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Driver, type: string, jsonPath: .driver}
    - {name: DeletionPolicy, type: string, jsonPath: .deletionPolicy}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: How a driver takes snapshots.
        required: [deletionPolicy, driver]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          deletionPolicy: {type: string, enum: [Delete, Retain]}
          driver: {type: string}
          parameters: {type: object, additionalProperties: {type: string}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: hanse:volume-snapshots-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [snapshot.storage.k8s.io]
  resources: [volumesnapshots]
  verbs: [create, delete, deletecollection, patch, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: hanse:volume-snapshots-view
  labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}
rules:
- {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch]}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: local
  labels: {addonmanager.kubernetes.io/mode: EnsureExists}
  annotations: {snapshot.storage.kubernetes.io/is-default-class: "true"}
driver: local.hanse.io
deletionPolicy: Delete
