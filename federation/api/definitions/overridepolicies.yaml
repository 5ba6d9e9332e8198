apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: overridepolicies.federation.hanse.io}
spec:
  group: federation.hanse.io
  scope: Namespaced
  names:
    plural: overridepolicies
    singular: overridepolicy
    kind: OverridePolicy
    listKind: OverridePolicyList
    shortNames: [op]
    categories: [federation]
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: Defines per-cluster overrides for resource templates.
        required: [spec]
        properties:
          spec:
            type: object
            required: [overrideRules]
            properties:
              resourceSelectors:
                type: array
                maxItems: 256
                items:
                  type: object
                  required: [apiVersion, kind]
                  properties:
                    apiVersion: {type: string, maxLength: 253, description: 'apps/v1, v1'}
                    kind: {type: string, maxLength: 253}
                    namespace: {type: string, maxLength: 253, description: Used only by cluster-scoped policies.}
                    name: {type: string, maxLength: 253, description: Object name. Empty selects all objects of the kind.}
                    labelSelector:
                      type: object
                      description: Selects objects by label. Ignored if a name is set.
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
                description: The objects to override. Empty selects all objects in the namespace.
              overrideRules:
                type: array
                maxItems: 64
                items:
                  type: object
                  required: [overriders]
                  properties:
                    targetCluster:
                      type: object
                      description: The clusters that the rule applies to. Empty selects all.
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
                    dataRole:
                      type: string
                      enum: [Primary, Standby]
                      description: Applies the rule only in the cluster that has the object's data, or only in the others.
                    variables:
                      type: boolean
                      description: Replaces ${cluster.name}, ${cluster.region}, ${cluster.provider},
                        ${cluster.labels.KEY} and ${data.cluster} in the values of this rule.
                    overriders:
                      type: object
                      properties:
                        image:
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [component, operator]
                            properties:
                              component:
                                type: string
                                maxLength: 253
                                enum: [Registry, Repository, Tag]
                              operator:
                                type: string
                                maxLength: 253
                                enum: [add, replace, remove]
                              value: {type: string, maxLength: 1024}
                              container: {type: string, maxLength: 253, description: Limits the override to this container.}
                        command:
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [container, operator, value]
                            properties:
                              container: {type: string, maxLength: 253}
                              operator:
                                type: string
                                maxLength: 253
                                enum: [add, remove]
                              value:
                                type: array
                                maxItems: 256
                                items: {type: string, maxLength: 4096}
                        args:
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [container, operator, value]
                            properties:
                              container: {type: string, maxLength: 253}
                              operator:
                                type: string
                                maxLength: 253
                                enum: [add, remove]
                              value:
                                type: array
                                maxItems: 256
                                items: {type: string, maxLength: 4096}
                        env:
                          type: array
                          maxItems: 64
                          description: Environment variables. `add` always sets one, and `replace` only an existing one.
                          items:
                            type: object
                            required: [name, operator]
                            properties:
                              name: {type: string, minLength: 1, maxLength: 253}
                              operator:
                                type: string
                                maxLength: 253
                                enum: [add, replace, remove]
                              value: {type: string, maxLength: 4096}
                              container: {type: string, maxLength: 253, description: Limits the override to this container.}
                        labels:
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [operator, value]
                            properties:
                              operator:
                                type: string
                                maxLength: 253
                                enum: [add, replace, remove]
                              value:
                                type: object
                                maxProperties: 128
                                additionalProperties: {type: string, maxLength: 4096}
                        annotations:
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [operator, value]
                            properties:
                              operator:
                                type: string
                                maxLength: 253
                                enum: [add, replace, remove]
                              value:
                                type: object
                                maxProperties: 128
                                additionalProperties: {type: string, maxLength: 4096}
                        field:
                          type: array
                          maxItems: 64
                          description: Patches for JSON or YAML documents embedded in string fields, as in ConfigMaps.
                          items:
                            type: object
                            required: [path]
                            properties:
                              path: {type: string, maxLength: 1024, pattern: '^/', description: JSON pointer to the string.}
                              json:
                                type: array
                                maxItems: 256
                                description: JSON patch of a JSON document.
                                items:
                                  type: object
                                  required: [op, path]
                                  properties:
                                    op: {type: string, maxLength: 253, enum: [add, replace, remove]}
                                    path: {type: string, maxLength: 1024, description: JSON pointer inside the document.}
                                    value: {x-kubernetes-preserve-unknown-fields: true}
                              yaml:
                                type: array
                                maxItems: 256
                                description: JSON patch of a YAML document.
                                items:
                                  type: object
                                  required: [op, path]
                                  properties:
                                    op: {type: string, maxLength: 253, enum: [add, replace, remove]}
                                    path: {type: string, maxLength: 1024, description: JSON pointer inside the document.}
                                    value: {x-kubernetes-preserve-unknown-fields: true}
                        plaintext:
                          type: array
                          maxItems: 256
                          items:
                            type: object
                            required: [op, path]
                            properties:
                              op:
                                type: string
                                maxLength: 253
                                enum: [add, replace, remove]
                              path: {type: string, maxLength: 1024, description: JSON pointer.}
                              value: {x-kubernetes-preserve-unknown-fields: true}
                          description: JSON patch.
                description: Override rules, applied in order.
                minItems: 1
