apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
rules:
- {apiGroups: [""], resources: [nodes, secrets, services], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses, ingressclasses], verbs: [get, list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "${NAMESPACE}"}
subjects: [{kind: ServiceAccount, name: traefik, namespace: "${NAMESPACE}"}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: traefik
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "0"}]
      containers:
      - name: traefik
        image: ${IMAGE}
        command:
        - traefik
        - --global.checkNewVersion=false
        - --global.sendAnonymousUsage=false
        - --log.level=INFO
        - --log.noColor=true
        - --ping=true
        - --entryPoints.web.address=:80
        - --entryPoints.traefik.address=:8080
        - --providers.kubernetesIngress=true
        - --providers.kubernetesIngress.ingressEndpoint.hostname=traefik.example.test
        ports: [{name: web, containerPort: 80}, {name: traefik, containerPort: 8080}]
        readinessProbe: {httpGet: {path: /ping, port: traefik}, periodSeconds: 2, timeoutSeconds: 10}
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
        env:
        - name: GOMEMLIMIT
          valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: "1"}}
        resources: {limits: {memory: 512Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: traefik}
spec:
  type: NodePort
  selector: {app: traefik}
  ports: [{name: web, port: 80, targetPort: web}]
