apiVersion: v1
kind: ServiceAccount
metadata: {name: hub}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: hub}
rules:
- apiGroups: [""]
  resources: [persistentvolumeclaims, pods, secrets, services]
  verbs: [create, delete, get, list, watch]
- {apiGroups: [""], resources: [events], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: hub}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hub}
subjects: [{kind: ServiceAccount, name: hub}]
---
apiVersion: v1
kind: Secret
metadata: {name: hub}
stringData: {CONFIGPROXY_AUTH_TOKEN: "${PROXY_TOKEN}", API_TOKEN: "${API_TOKEN}"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: hub}
data:
  jupyterhub_config.py: |
    import os

    c.JupyterHub.authenticator_class = "null"
    c.Authenticator.allow_all = True
    c.JupyterHub.hub_bind_url = "http://:8081"
    c.JupyterHub.hub_connect_url = f"http://hub:{os.environ['HUB_SERVICE_PORT']}"
    c.JupyterHub.tornado_settings = {"slow_spawn_timeout": 0}
    c.JupyterHub.services = [{"name": "test", "api_token": os.environ["API_TOKEN"]}]
    c.JupyterHub.load_roles = [
        {"name": "test", "services": ["test"], "scopes": ["admin:users", "admin:servers", "access:servers"]}
    ]
    c.ConfigurableHTTPProxy.should_start = False
    c.ConfigurableHTTPProxy.api_url = "http://proxy:8001"

    c.JupyterHub.spawner_class = "kubespawner.KubeSpawner"
    c.KubeSpawner.image = "${IMAGE}"
    c.KubeSpawner.cmd = ["catatonit", "--", "python3", "-m", "jupyterhub.singleuser"]
    c.KubeSpawner.environment = {"JUPYTERHUB_SINGLEUSER_APP": "jupyter_server.serverapp.ServerApp"}
    c.KubeSpawner.working_dir = "/home/app"
    c.KubeSpawner.uid = c.KubeSpawner.fs_gid = 1000
    c.KubeSpawner.mem_limit = "1G"
    c.KubeSpawner.start_timeout = c.KubeSpawner.http_timeout = 600
    c.KubeSpawner.k8s_api_request_timeout = 60
    c.KubeSpawner.storage_pvc_ensure = True
    c.KubeSpawner.storage_capacity = "100Mi"
    c.KubeSpawner.volumes = [{"name": "home", "persistentVolumeClaim": {"claimName": "{pvc_name}"}}]
    c.KubeSpawner.volume_mounts = [{"name": "home", "mountPath": "/home/app"}]
---
apiVersion: v1
kind: Service
metadata: {name: hub}
spec:
  selector: {app: hub}
  ports: [{port: 8081}]
---
apiVersion: v1
kind: Service
metadata: {name: proxy}
spec:
  type: NodePort
  selector: {app: proxy}
  ports: [{name: public, port: 8000}, {name: api, port: 8001}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: proxy}
spec:
  selector: {matchLabels: {app: proxy}}
  template:
    metadata: {labels: {app: proxy}}
    spec:
      securityContext: {runAsUser: 65534}
      containers:
      - name: proxy
        image: ${IMAGE}
        command: [node, /node_modules/.bin/configurable-http-proxy]
        args: [--port=8000, --api-ip=0.0.0.0, --api-port=8001, "--default-target=http://hub:$(HUB_SERVICE_PORT)"]
        env: [{name: CONFIGPROXY_AUTH_TOKEN, valueFrom: {secretKeyRef: {name: hub, key: CONFIGPROXY_AUTH_TOKEN}}}]
        readinessProbe: {httpGet: {path: /_chp_healthz, port: 8000}, periodSeconds: 2, timeoutSeconds: 10}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: hub}
spec:
  selector: {matchLabels: {app: hub}}
  template:
    metadata: {labels: {app: hub}}
    spec:
      serviceAccountName: hub
      securityContext: {runAsUser: 1000, fsGroup: 1000}
      containers:
      - name: hub
        image: ${IMAGE}
        command: [python3, -m, jupyterhub, --config=/etc/jupyterhub/jupyterhub_config.py]
        workingDir: /srv/jupyterhub
        envFrom: [{secretRef: {name: hub}}]
        readinessProbe: {httpGet: {path: /hub/health, port: 8081}, periodSeconds: 2, timeoutSeconds: 10}
        volumeMounts:
        - {name: configuration, mountPath: /etc/jupyterhub/jupyterhub_config.py, subPath: jupyterhub_config.py}
        - {name: state, mountPath: /srv/jupyterhub}
      volumes:
      - {name: configuration, configMap: {name: hub}}
      - {name: state, emptyDir: {}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: proxy}
spec:
  podSelector: {matchLabels: {app: proxy}}
  ingress:
  - ports: [{port: 8000}]
  - ports: [{port: 8001}]
    from: [{podSelector: {matchLabels: {app: hub}}}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: users}
spec:
  podSelector: {matchLabels: {component: singleuser-server}}
  ingress:
  - ports: [{port: notebook-port}]
    from: [{podSelector: {matchExpressions: [{key: app, operator: In, values: [hub, proxy]}]}}]
