# Updates west first, with 5 % of the DNS answers for ten minutes. The other clusters follow after an approval.
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: web}
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  rollout:
    onFailure: Rollback
    stages:
    - name: canary
      clusters: {clusterNames: [west]}
      soakSeconds: 600
      traffic: {drain: true, percent: 5}
    - name: production
      approval: Manual
