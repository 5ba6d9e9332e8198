# Runs only in east, and fails over to west when east is unavailable.
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: east-else-west, namespace: shop}
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  placement:
    clusterAffinities:
    - {affinityName: home, clusterNames: [east]}
    - {affinityName: spare, clusterNames: [west]}
