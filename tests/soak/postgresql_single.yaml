# One PostgreSQL server that meets the restricted Pod Security Standard.
apiVersion: v1
kind: Secret
metadata: {name: db, labels: {app: db}}
stringData: {password: not-a-secret}
---
apiVersion: v1
kind: Service
metadata: {name: db, labels: {app: db}}
spec:
  type: NodePort
  ports: [{name: postgresql, port: 5432}]
  selector: {app: db}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, labels: {app: db}}
spec:
  replicas: 1
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext:
        runAsUser: 1001
        runAsGroup: 1001
        runAsNonRoot: true
        fsGroup: 1001
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: postgresql
        image: hanse.local/postgresql:15
        command:
        - sh
        - -euc
        - |
          if [ ! -s "$PGDATA/PG_VERSION" ]; then
            printf %s "$PGPASSWORD" > /tmp/password
            initdb --username=postgres --pwfile=/tmp/password --auth=scram-sha-256 --locale=C.UTF-8 --data-checksums
            echo 'host all all all scram-sha-256' >> "$PGDATA/pg_hba.conf"
          fi
          # fsGroup makes the volume group-writable, which PostgreSQL rejects for its data directory.
          chmod 0700 "$PGDATA"
          exec postgres -c listen_addresses='*' -c jit=off -c unix_socket_directories=/tmp
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
        env:
        - {name: PGDATA, value: /data/pgdata}
        - {name: PGHOST, value: /tmp}
        - {name: PGUSER, value: postgres}
        - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}
        ports: [{name: postgresql, containerPort: 5432}]
        # On SIGTERM, PostgreSQL waits for its clients to disconnect. The official image stops with SIGINT too.
        lifecycle: {preStop: {exec: {command: [sh, -c, kill -INT 1]}}}
        readinessProbe:
          exec: {command: [pg_isready, --host=127.0.0.1]}
          periodSeconds: 2
          timeoutSeconds: 20
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
      volumes: [{name: tmp, emptyDir: {}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Gi}}}
