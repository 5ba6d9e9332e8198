apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: dnsrecordsets.federation.hanse.io}
spec:
  group: federation.hanse.io
  scope: Namespaced
  names:
    plural: dnsrecordsets
    singular: dnsrecordset
    kind: DNSRecordSet
    listKind: DNSRecordSetList
    categories: [federation]
  versions:
  - name: v1beta1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - {name: Names, type: string, jsonPath: '.spec.records[*].name'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: The DNS records of one Service, Ingress or HTTPRoute.
        required: [spec]
        properties:
          spec:
            type: object
            description: The desired records. Written only by the federation.
            properties:
              records:
                type: array
                maxItems: 256
                items:
                  type: object
                  required: [name, type, ttl]
                  properties:
                    name: {type: string, maxLength: 253}
                    type:
                      type: string
                      maxLength: 253
                      enum: [A, AAAA, CNAME, TXT, SRV]
                    ttl: {type: integer}
                    targets:
                      type: array
                      maxItems: 1024
                      items:
                        type: object
                        required: [value]
                        properties:
                          value: {type: string, maxLength: 512}
                          cluster: {type: string, maxLength: 253}
                          weight: {type: integer}
                          networks:
                            type: array
                            maxItems: 1024
                            items: {type: string, maxLength: 64}
                          places:
                            type: array
                            maxItems: 256
                            items: {type: string, maxLength: 64}
                    stale: {type: boolean}
                    standby:
                      type: array
                      maxItems: 1024
                      description: The next failover targets, for providers that fail over by themselves.
                      items:
                        type: object
                        required: [value]
                        properties:
                          value: {type: string, maxLength: 512}
                          cluster: {type: string, maxLength: 253}
                    check:
                      type: object
                      description: The health check for providers that probe clusters themselves.
                      properties:
                        protocol: {type: string, enum: [HTTP, HTTPS, TCP]}
                        port: {type: integer}
                        path: {type: string, maxLength: 255}
                        interval: {type: integer}
                        failures: {type: integer}
              probes: &probes
                type: array
                maxItems: 1024
                description: The health checks that every federation host runs.
                items:
                  type: object
                  required: [address, port]
                  properties:
                    cluster: {type: string, maxLength: 253}
                    address: {type: string, maxLength: 64}
                    protocol: {type: string, enum: [HTTP, HTTPS, TCP]}
                    port: {type: integer, minimum: 1, maximum: 65535}
                    host: {type: string, maxLength: 512}
                    path: {type: string, maxLength: 255}
                    interval: {type: integer, minimum: 1}
                    timeout: {type: integer, minimum: 1}
                    failures: {type: integer, minimum: 1}
              applicationProbes:
                <<: *probes
                description: The checks that show whether the application still answers, before it fails over with its data.
          status:
            type: object
            properties:
              generation: {type: integer, description: Fencing generation of the provider's last change.}
              clusterProblems:
                type: array
                maxItems: 256
                description: Why a cluster is missing from a name, or is published although it cannot serve every request.
                items:
                  type: object
                  required: [name, cluster, published, reason, message]
                  properties:
                    name: {type: string, maxLength: 253, description: A host or the global name of a Service.}
                    cluster: {type: string, maxLength: 253}
                    published: {type: boolean}
                    reason: {type: string, maxLength: 253}
                    message: {type: string, maxLength: 512}
              conditions:
                type: array
                maxItems: 32
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string, maxLength: 253}
                    status:
                      type: string
                      maxLength: 253
                      enum: ['True', 'False', Unknown]
                    reason: {type: string, maxLength: 253}
                    message: {type: string, maxLength: 32768}
                    lastTransitionTime: {type: string, maxLength: 253, format: date-time}
                    observedGeneration: {type: integer}
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
