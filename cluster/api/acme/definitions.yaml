# The specs of two CustomResourceDefinitions. kinds.py adds the API group.
- scope: Cluster
  names:
    plural: certificateissuers
    singular: certificateissuer
    kind: CertificateIssuer
    listKind: CertificateIssuerList
  versions:
  - name: v1beta1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - &ready {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Server, type: string, jsonPath: .spec.server}
    - &message {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
    - &age {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: An account at an ACME certificate authority. Ingresses and Gateways name it in the annotation
          hanse.io/certificate-issuer.
        required: [spec]
        properties:
          spec:
            type: object
            description: The certificate authority, and who may use it.
            required: [server, acceptTermsOfService]
            properties:
              server:
                type: string
                maxLength: 2048
                pattern: '^https://[^\s/@]+(/\S*)?$'
                description: The URL of the ACME directory.
              acceptTermsOfService:
                type: boolean
                enum: [true]
                description: Confirms that you accept the certificate authority's terms of service.
              email:
                type: string
                maxLength: 254
                pattern: '^[^\s@,]+@[^\s@,]+$'
                description: The contact address of the account.
              caBundle:
                type: string
                format: byte
                description: The PEM certificates that verify the server, in base64. The default is the host's trust store.
              externalAccountBinding:
                type: object
                description: Credentials that some certificate authorities require for a new account.
                required: [keyID, secretName]
                properties:
                  keyID: {type: string, minLength: 1, maxLength: 1024, description: The key ID.}
                  secretName:
                    type: string
                    maxLength: 253
                    pattern: '^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$'
                    description: A Secret in federation-system, or in a cluster's kube-system, whose entry `key` is the
                      HMAC key.
              namespaces:
                type: array
                minItems: 1
                items: {type: string, maxLength: 63}
                description: The namespaces that may use the issuer. The default is all.
              dns:
                type: object
                description: Settings for DNS challenges.
                properties:
                  trustedNamespaces:
                    type: array
                    items: {type: string, maxLength: 63}
                    description: Namespaces that get certificates for any name in the zone, such as that of a shared Gateway.
                  nameServers:
                    type: array
                    maxItems: 32
                    items: {type: string, maxLength: 64}
                    description: The servers that must have a challenge's record before it is validated, as ADDRESS or
                      ADDRESS:PORT. The default is all name servers of the zone.
          status:
            type: object
            properties:
              account: {type: string, description: The URL of the account.}
              conditions: &conditions
                type: array
                maxItems: 8
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type: {type: string, maxLength: 253}
                    status: {type: string, enum: ['True', 'False']}
                    reason: {type: string, maxLength: 253}
                    message: {type: string, maxLength: 32768}
                    lastTransitionTime: {type: string, format: date-time}
                    observedGeneration: {type: integer}
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
- scope: Namespaced
  names:
    plural: managedcertificates
    singular: managedcertificate
    kind: ManagedCertificate
    listKind: ManagedCertificateList
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - *ready
    - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="UpToDate")].reason'}
    - {name: Hosts, type: string, jsonPath: .status.hosts}
    - {name: Expires, type: string, jsonPath: .status.notAfter}
    - {<<: *message, jsonPath: '.status.conditions[?(@.type=="UpToDate")].message'}
    - *age
    schema:
      openAPIV3Schema:
        type: object
        description: The state of a certificate that Ingresses or Gateways request. It has the name of the Secret, and
          is written only by Hanse.
        properties:
          status:
            type: object
            properties:
              issuer: {type: string, description: The name of the CertificateIssuer.}
              hosts:
                type: array
                items: {type: string}
                description: The requested names.
              notAfter: {type: string, format: date-time, description: When the stored certificate expires.}
              renewalTime: {type: string, format: date-time, description: When its renewal begins.}
              conditions: *conditions
