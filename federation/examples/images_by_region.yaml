# Clusters in Europe pull images from a nearby registry and log more.
apiVersion: federation.hanse.io/v1beta1
kind: OverridePolicy
metadata: {name: registry, namespace: shop}
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  overrideRules:
  - targetCluster: {fieldSelector: [{key: region, operator: In, values: [eu-central-1]}]}
    overriders:
      image:
      - {component: Registry, operator: replace, value: registry.eu.example.com}
      args:
      - {container: web, operator: add, value: [--verbose]}
