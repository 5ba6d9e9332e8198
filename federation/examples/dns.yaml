# DNS policies: web uses weights, api fails over from east to west when east has no ready endpoints, and all other
# Services in the namespace resolve to the cluster nearest to the client.
apiVersion: federation.hanse.io/v1beta1
kind: DNSPolicy
metadata: {name: a-weighted, namespace: shop}
spec:
  serviceNames: [web]
  hosts: [www]
  strategy: Weighted
  weights: [{cluster: east, weight: 3}, {cluster: west, weight: 1}]
  ttl: 5
---
apiVersion: federation.hanse.io/v1beta1
kind: DNSPolicy
metadata: {name: b-failover, namespace: shop}
spec:
  serviceNames: [api]
  strategy: Failover
  order: [east, west]
  failbackSeconds: 60
---
apiVersion: federation.hanse.io/v1beta1
kind: DNSPolicy
metadata: {name: c-near, namespace: shop}
spec:
  strategy: Geo
  geo:
  - {cluster: east, networks: [192.0.2.0/24]}
  - {cluster: west, networks: [198.51.100.0/24], regions: [us-west-2]}
