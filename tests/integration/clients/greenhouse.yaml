# The CRD that greenhouse_operator.py manages.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: greenhouses.kopf.hanse.test}
spec:
  group: kopf.hanse.test
  scope: Namespaced
  names: {plural: greenhouses, singular: greenhouse, kind: Greenhouse, shortNames: [gh]}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                crop: {type: string}
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
