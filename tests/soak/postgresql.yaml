# PostgreSQL as the usual charts render it: not root, a root file system that is read-only, fsGroup, subPaths, no
# StorageClass. One of the three Pods is the primary; it acknowledges a write once a replica has it.
apiVersion: v1
kind: ServiceAccount
metadata: {name: postgresql, labels: {app.kubernetes.io/name: postgresql}}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata: {name: postgresql, labels: {app.kubernetes.io/name: postgresql}}
stringData: {postgres-password: not-a-secret}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: postgresql-scripts, labels: {app.kubernetes.io/name: postgresql}}
data:
  start.sh: |
    set -eu
    members=postgresql-0.postgresql-hl,postgresql-1.postgresql-hl,postgresql-2.postgresql-hl
    primary="host=$members user=postgres target_session_attrs=read-write connect_timeout=3 tcp_user_timeout=5000"
    if [ ! -s "$PGDATA/PG_VERSION" ]; then
      rm -rf "$PGDATA"
      # Only the first Pod initializes a database; later ones copy it from the primary.
      if [ "$HOSTNAME" = postgresql-0 ] && ! getent hosts postgresql-1.postgresql-hl; then
        printf %s "$PGPASSWORD" > /tmp/password
        initdb --username=postgres --pwfile=/tmp/password --auth=scram-sha-256 --locale=C.UTF-8 "$PGDATA"
        printf 'host all all all scram-sha-256\nhost replication all all scram-sha-256\n' >> "$PGDATA/pg_hba.conf"
      else
        until pg_basebackup --dbname="$primary" --pgdata="$PGDATA" --checkpoint=fast --wal-method=stream; do
          rm -rf "$PGDATA"
          sleep 1
        done
        touch "$PGDATA/standby.signal"
      fi
    fi
    # fsGroup makes the volume group-writable on mount, which PostgreSQL rejects for its data directory.
    chmod -R g-w "$PGDATA"
    chmod 0700 "$PGDATA"
    exec postgres -c listen_addresses='*' -c primary_conninfo="$primary application_name=$HOSTNAME" \
      -c 'synchronous_standby_names=ANY 1 ("postgresql-0","postgresql-1","postgresql-2")' -c hot_standby=on -c wal_keep_size=512MB -c wal_receiver_timeout=5s \
      -c jit=off -c unix_socket_directories=/var/run/postgresql
---
apiVersion: v1
kind: Service
metadata: {name: postgresql-hl, labels: {app.kubernetes.io/name: postgresql}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports: [{name: tcp-postgresql, port: 5432, targetPort: tcp-postgresql}]
  selector: {app.kubernetes.io/name: postgresql}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: postgresql, labels: {app.kubernetes.io/name: postgresql}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: postgresql}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: postgresql, labels: {app.kubernetes.io/name: postgresql}}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: postgresql}}
  policyTypes: [Ingress, Egress]
  egress: [{}]
  ingress: [{ports: [{port: 5432}]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgresql, labels: {app.kubernetes.io/name: postgresql}}
spec:
  replicas: 3
  serviceName: postgresql-hl
  updateStrategy: {type: RollingUpdate, rollingUpdate: {}}
  selector: {matchLabels: {app.kubernetes.io/name: postgresql}}
  template:
    metadata: {name: postgresql, labels: {app.kubernetes.io/name: postgresql}}
    spec:
      serviceAccountName: postgresql
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: postgresql}}}
      tolerations: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]
      securityContext: {fsGroup: 1001, fsGroupChangePolicy: Always, supplementalGroups: [], sysctls: []}
      containers:
      - name: postgresql
        image: hanse.local/postgresql:15
        imagePullPolicy: IfNotPresent
        command: [sh, /scripts/start.sh]
        securityContext:
          runAsUser: 1001
          runAsGroup: 1001
          runAsNonRoot: true
          readOnlyRootFilesystem: true
          privileged: false
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
          seccompProfile: {type: RuntimeDefault}
        env:
        - {name: PGDATA, value: /var/lib/postgresql/data/pgdata}
        - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: postgresql, key: postgres-password}}}
        ports: [{name: tcp-postgresql, containerPort: 5432}]
        livenessProbe:
          exec: {command: [sh, -c, exec pg_isready -U postgres -h 127.0.0.1 -p 5432]}
          initialDelaySeconds: 60
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          exec: {command: [sh, -c, exec pg_isready -U postgres -h 127.0.0.1 -p 5432]}
          periodSeconds: 5
          timeoutSeconds: 10
          failureThreshold: 6
        resources: {requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 512Mi}}
        volumeMounts:
        - {name: empty-dir, mountPath: /tmp, subPath: tmp-dir}
        - {name: empty-dir, mountPath: /var/run/postgresql, subPath: app-run-dir}
        - {name: dshm, mountPath: /dev/shm}
        - {name: data, mountPath: /var/lib/postgresql/data, subPath: postgresql}
        - {name: scripts, mountPath: /scripts}
      volumes:
      - {name: empty-dir, emptyDir: {}}
      - {name: dshm, emptyDir: {medium: Memory}}
      - {name: scripts, configMap: {name: postgresql-scripts}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
