# What a cluster whose nodes serve Ingresses has beside them: a class, the Service with their address, rights.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: hanse
  labels:
    # Which class is the default is the users' choice.
    addonmanager.kubernetes.io/mode: EnsureExists
  annotations:
    ingressclass.kubernetes.io/is-default-class: "true"
spec:
  controller: hanse.io/ingress
---
# Without a selector: each node adds its own HAProxy (cluster/ingress/node_endpoints.py).
apiVersion: v1
kind: Service
metadata:
  name: ingress
  namespace: kube-system
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  # Clients keep their addresses, and their packets stay on the node that has the Service's.
  externalTrafficPolicy: Local
  ports:
    - {name: http, port: 80, protocol: TCP, targetPort: 80}
    - {name: https, port: 443, protocol: TCP, targetPort: 443}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: hanse:cluster-ingress
rules:
  # And of Secrets those that Ingresses and Gateways name: no role can say which, so the Node authorizer does.
  # Of Services and EndpointSlices it writes its own alone: IngressRestriction sees to that.
  - {apiGroups: [""], resources: [services, nodes, namespaces], verbs: [get, list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses, ingressclasses], verbs: [get, list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  # Gateways: their definitions, which may come later, statuses, and a Service with an address for each.
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [get, list, watch]}
  - apiGroups: [gateway.networking.k8s.io]
    resources:
      - gatewayclasses
      - gateways
      - referencegrants
      - backendtlspolicies
      - httproutes
      - grpcroutes
      - tlsroutes
      - tcproutes
    verbs: [get, list, watch]
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses], verbs: [create]}
  - apiGroups: [gateway.networking.k8s.io]
    resources:
      - gatewayclasses/status
      - gateways/status
      - httproutes/status
      - grpcroutes/status
      - tlsroutes/status
      - tcproutes/status
    verbs: [update]
  - {apiGroups: [""], resources: [services], verbs: [create, patch, delete]}
  # Its certificate, once more.
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create, get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: hanse:cluster-ingress
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: hanse:cluster-ingress}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: system:cluster-ingress}
---
# Which node writes statuses.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: hanse:cluster-ingress
  namespace: kube-system
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, update], resourceNames: [ingress]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: hanse:cluster-ingress
  namespace: kube-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hanse:cluster-ingress}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: system:cluster-ingress}
