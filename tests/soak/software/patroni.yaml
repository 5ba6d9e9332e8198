apiVersion: v1
kind: ServiceAccount
metadata: {name: patroni}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: patroni}
rules:
- {apiGroups: [""], resources: [endpoints], verbs: [create, get, list, patch, update, watch]}
- {apiGroups: [""], resources: [pods], verbs: [get, list, patch, update, watch]}
- {apiGroups: [""], resources: [services], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: patroni}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: patroni}
subjects: [{kind: ServiceAccount, name: patroni}]
---
# With `bypass_api_service`, Patroni reads the addresses of the API servers and connects to them directly.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
rules: [{apiGroups: [""], resources: [endpoints], resourceNames: [kubernetes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "${NAMESPACE}", labels: {test: "${NAMESPACE}"}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "${NAMESPACE}"}
subjects: [{kind: ServiceAccount, name: patroni, namespace: "${NAMESPACE}"}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: patroni}
data:
  patroni.yml: |
    scope: database
    kubernetes:
      labels: {app: patroni}
      use_endpoints: true
      bypass_api_service: true
      ports: [{name: postgresql, port: 5432}]
    restapi: {listen: "0.0.0.0:8008"}
    bootstrap:
      dcs:
        synchronous_mode: true
        loop_wait: 5
        retry_timeout: 20
        ttl: 45
        postgresql:
          use_pg_rewind: true
          pg_hba: [local all all trust, host all all all scram-sha-256, host replication all all scram-sha-256]
      initdb: [data-checksums, {encoding: UTF8}]
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/postgresql
      pgpass: /tmp/pgpass
      basebackup: {checkpoint: fast}
      authentication: {superuser: {username: postgres}, replication: {username: standby}}
---
apiVersion: v1
kind: Secret
metadata: {name: patroni}
stringData: {PATRONI_SUPERUSER_PASSWORD: superuser, PATRONI_REPLICATION_PASSWORD: standby}
---
# No selector: the Endpoints object is the leader's lock, and the leader writes its own address into it.
apiVersion: v1
kind: Service
metadata: {name: database}
spec:
  ports: [{name: postgresql, port: 5432}]
---
apiVersion: v1
kind: Service
metadata: {name: replicas}
spec:
  selector: {app: patroni, role: replica}
  ports: [{name: postgresql, port: 5432}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database}
spec:
  replicas: 2
  serviceName: database
  selector: {matchLabels: {app: patroni}}
  template:
    metadata: {labels: {app: patroni, cluster-name: database}}
    spec:
      serviceAccountName: patroni
      securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch}
      tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: patroni}}}
      containers:
      - name: patroni
        image: ${IMAGE}
        command: [python3, -m, patroni, /etc/patroni/patroni.yml]
        envFrom: [{secretRef: {name: patroni}}]
        env:
        - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PATRONI_KUBERNETES_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
        - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
        readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 3, timeoutSeconds: 10}
        volumeMounts:
        - {name: configuration, mountPath: /etc/patroni}
        - {name: data, mountPath: /data}
      volumes: [{name: configuration, configMap: {name: patroni}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  nodeSelector: {kubernetes.io/hostname: "${MASTER}"}
  tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
  containers:
  - name: client
    image: ${IMAGE}
    command: [catatonit, -P]
    env: [{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: patroni, key: PATRONI_SUPERUSER_PASSWORD}}}]
