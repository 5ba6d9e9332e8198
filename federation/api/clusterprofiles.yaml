apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: clusterprofiles.multicluster.x-k8s.io}
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names: {plural: clusterprofiles, singular: clusterprofile, kind: ClusterProfile, listKind: ClusterProfileList}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - {name: Healthy, type: string, jsonPath: '.status.conditions[?(@.type=="ControlPlaneHealthy")].status'}
    - {name: Version, type: string, jsonPath: .status.version.kubernetes}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: One cluster of an inventory, for tools that work with any multi-cluster manager.
        required: [spec]
        properties:
          spec:
            type: object
            required: [clusterManager]
            properties:
              displayName: {type: string, description: The name to show to people.}
              clusterManager:
                type: object
                description: The system that maintains this object.
                required: [name]
                properties:
                  name: {type: string}
                x-kubernetes-validations:
                - {rule: self == oldSelf, message: the cluster manager cannot be changed}
          status:
            type: object
            properties:
              version:
                type: object
                properties:
                  kubernetes: {type: string}
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status, reason, message, lastTransitionTime]
                  properties:
                    type: {type: string, maxLength: 316}
                    status: {type: string, enum: ['True', 'False', Unknown]}
                    reason: {type: string, minLength: 1, maxLength: 1024}
                    message: {type: string, maxLength: 32768}
                    lastTransitionTime: {type: string, format: date-time}
                    observedGeneration: {type: integer, format: int64, minimum: 0}
              properties:
                type: array
                description: Named facts about the cluster.
                items:
                  type: object
                  required: [name, value]
                  properties:
                    name: {type: string, minLength: 1, maxLength: 253}
                    value: {type: string, minLength: 1, maxLength: 1024}
                    lastObservedTime: {type: string, format: date-time}
              accessProviders:
                type: array
                description: Ways to reach the cluster's API server. Consumers bring their own credentials.
                items:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string}
                    cluster:
                      type: object
                      description: The `cluster` entry of a kubeconfig.
                      x-kubernetes-preserve-unknown-fields: true
              credentialProviders:
                type: array
                description: The deprecated name of accessProviders.
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
