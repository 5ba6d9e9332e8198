apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: dnspolicies.federation.hanse.io}
spec:
  group: federation.hanse.io
  scope: Namespaced
  names:
    plural: dnspolicies
    singular: dnspolicy
    kind: DNSPolicy
    listKind: DNSPolicyList
    categories: [federation]
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Strategy, type: string, jsonPath: .spec.strategy}
    - {name: TTL, type: integer, jsonPath: .spec.ttl}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: Configures the DNS records of federated Services.
        required: [spec]
        properties:
          spec:
            type: object
            properties:
              hosts:
                type: array
                maxItems: 16
                items: {type: string, maxLength: 253, description: 'A relative or fully qualified name in the federation''s zone.'}
                description: Additional DNS names for the selected Services.
              services:
                type: object
                description: Selects Services by label in the namespace (or in all namespaces). Empty selects all.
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
              serviceNames:
                type: array
                maxItems: 256
                items: {type: string, maxLength: 63}
                description: Selects Services by name.
              strategy:
                type: string
                enum: [RoundRobin, Weighted, Failover, Geo, Locality]
                default: Locality
              localNames:
                type: boolean
                description: Whether each Service also has a name for each region and zone. The default is true.
              ttl: {type: integer, description: Record TTL in seconds., minimum: 0, maximum: 86400}
              weights:
                type: array
                maxItems: 256
                items:
                  type: object
                  required: [cluster, weight]
                  properties:
                    cluster: {type: string, maxLength: 253}
                    weight: {type: integer, minimum: 0, maximum: 255}
              order:
                type: array
                maxItems: 256
                items: {type: string, maxLength: 253}
                description: 'For Failover: clusters in order of preference. The first that can serve is published.'
              failbackSeconds:
                type: integer
                description: >-
                  How long a recovered cluster must stay healthy before it is published again, while others serve. Failover
                  always waits this long. Otherwise the wait starts at fifteen seconds and grows to this limit with each outage.
                minimum: 0
                default: 60
              addresses:
                type: string
                enum: [Auto, LoadBalancer, ExternalIPs, Nodes]
                default: Auto
                description: >-
                  The source of a cluster's addresses. Auto uses the load balancer status, else spec.externalIPs, else its nodes
                  for a Service of type NodePort, or of type LoadBalancer where no node belongs to a cloud.
              geo:
                type: array
                maxItems: 256
                items:
                  type: object
                  required: [cluster]
                  properties:
                    cluster: {type: string, maxLength: 253}
                    networks:
                      type: array
                      maxItems: 1024
                      items: {type: string, maxLength: 64}
                      description: Client networks in CIDR notation.
                    regions:
                      type: array
                      maxItems: 64
                      items: {type: string, maxLength: 63}
                    countries:
                      type: array
                      maxItems: 256
                      items: {type: string, pattern: '^[A-Z]{2}$'}
                      description: 'Client countries as ISO 3166 codes. Requires the route53 provider.'
                    continents:
                      type: array
                      maxItems: 7
                      items: {type: string, enum: [AF, AN, AS, EU, NA, OC, SA]}
                      description: 'Client continents. Requires the route53 provider.'
              healthCheck:
                type: object
                description: >-
                  Probes each address from every federation host, and removes it while most of them fail to reach it. The last
                  addresses are never removed. If port is set, Route 53 also checks public addresses by itself.
                properties:
                  protocol: {type: string, enum: [HTTP, HTTPS, TCP], default: TCP}
                  port:
                    type: integer
                    minimum: 1
                    maximum: 65535
                    description: A port of the application. The default is a Service's first TCP port, or that of an Ingress or listener.
                  path: {type: string, maxLength: 255, description: 'For HTTP and HTTPS. The default is /.'}
                  intervalSeconds:
                    type: integer
                    minimum: 1
                    maximum: 300
                    description: The default is 2. Route 53 uses 10 for a value below 30, and otherwise 30.
                  timeoutSeconds: {type: integer, minimum: 1, maximum: 10, description: The default is 2.}
                  failures: {type: integer, minimum: 1, maximum: 10, default: 3, description: Consecutive failures that remove an address.}
              staleSeconds:
                type: integer
                minimum: 0
                description: How long the last records are kept while no cluster serves. By default, until one serves again.
