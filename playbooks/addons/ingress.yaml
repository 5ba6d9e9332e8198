# The objects of the built-in Ingress controller: its IngressClass, the Service with its address, and its RBAC rules.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: hanse
  labels:
    # Users decide which class is the default.
    addonmanager.kubernetes.io/mode: EnsureExists
  annotations:
    ingressclass.kubernetes.io/is-default-class: "true"
spec:
  controller: hanse.io/ingress
---
# The Service has no selector. Each node adds its own HAProxy as an endpoint (cluster/ingress/node_endpoints.py).
apiVersion: v1
kind: Service
metadata:
  name: ingress
  namespace: kube-system
spec:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  # Preserve the client's address, and keep packets on the node that holds the Service's address.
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
  # The Node authorizer grants access to the Secrets that Ingresses and Gateways refer to, which RBAC cannot express.
  # The IngressRestriction admission plugin limits writes to the controller's own Services and EndpointSlices.
  - {apiGroups: [""], resources: [services, nodes, namespaces], verbs: [get, list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses, ingressclasses], verbs: [get, list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create, patch]}
  # Gateway API: read the CRDs, which may be installed later, write statuses, and create a Service for each Gateway.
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
  # Renew the controller's certificate.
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
# The namespace of each Ingress host. cluster-ingress fills it if it runs with --reserve-hosts.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ingress-hosts
  namespace: kube-system
  labels:
    addonmanager.kubernetes.io/mode: EnsureExists
---
# Leader election for writing statuses.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: hanse:cluster-ingress
  namespace: kube-system
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, update], resourceNames: [ingress]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, watch, update], resourceNames: [ingress-hosts]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: hanse:cluster-ingress
  namespace: kube-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hanse:cluster-ingress}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: system:cluster-ingress}
