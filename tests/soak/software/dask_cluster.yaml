apiVersion: kubernetes.dask.org/v1
kind: DaskCluster
metadata: {name: sums}
spec:
  scheduler:
    spec:
      containers:
      - name: scheduler
        image: ${IMAGE}
        command: [catatonit, --, python3, -m, distributed.cli.dask_scheduler]
        ports: [{name: tcp-comm, containerPort: 8786}, {name: http-dashboard, containerPort: 8787}]
        readinessProbe: {httpGet: {path: /health, port: http-dashboard}, periodSeconds: 3, timeoutSeconds: 10}
    service:
      type: NodePort
      selector: {dask.org/cluster-name: sums, dask.org/component: scheduler}
      ports:
      - {name: http-dashboard, port: 8787, targetPort: http-dashboard}
      - {name: tcp-comm, port: 8786, targetPort: tcp-comm}
  worker:
    replicas: 1
    spec:
      containers:
      - name: worker
        image: ${IMAGE}
        command: [catatonit, --, python3, -m, distributed.cli.dask_worker]
        args: [--name=$(DASK_WORKER_NAME), --no-nanny, --no-dashboard]
        resources: {limits: {memory: 512Mi}}
