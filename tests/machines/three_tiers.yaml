# A shop: the frontend calls the API, and only the API may connect to the database.
apiVersion: v1
kind: ConfigMap
metadata: {name: programs}
data:
  page: |
    #!/bin/sh
    ask="curl -sf --connect-timeout 1 --max-time 4 --retry 5 --retry-all-errors --retry-delay 1"
    if stock=$($ask http://api/cgi-bin/index.cgi); then
      printf 'Content-Type: text/plain\r\n\r\nIn stock: %s\n' "$stock"
    else
      printf 'Status: 502\r\nContent-Type: text/plain\r\n\r\nthe API does not answer\n'
    fi
  api: |
    #!/bin/sh
    ask="curl -sf --connect-timeout 1 --max-time 2 --retry 2 --retry-all-errors --retry-delay 1"
    if stock=$($ask http://database/stock.txt); then
      printf 'Content-Type: text/plain\r\n\r\n%s' "$stock"
    else
      printf 'Status: 502\r\nContent-Type: text/plain\r\n\r\nthe database does not answer\n'
    fi
  stock: 42 teapots
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: page}
spec:
  replicas: 3
  selector: {matchLabels: {tier: page}}
  template:
    metadata: {labels: {tier: page}}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {tier: page}}}
      containers:
        - name: page
          image: hanse.local/web:1
          readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
          volumeMounts: [{name: programs, mountPath: /www/cgi-bin}]
      volumes:
        - {name: programs, configMap: {name: programs, defaultMode: 0755, items: [{key: page, path: index.cgi}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  replicas: 3
  selector: {matchLabels: {tier: api}}
  template:
    metadata: {labels: {tier: api}}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {tier: api}}}
      containers:
        - name: api
          image: hanse.local/web:1
          readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
          volumeMounts: [{name: programs, mountPath: /www/cgi-bin}]
      volumes:
        - {name: programs, configMap: {name: programs, defaultMode: 0755, items: [{key: api, path: index.cgi}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database}
spec:
  serviceName: database
  selector: {matchLabels: {tier: database}}
  template:
    metadata: {labels: {tier: database}}
    spec:
      containers:
        - name: database
          image: hanse.local/web:1
          readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
          volumeMounts: [{name: stock, mountPath: /www}]
      volumes:
        - {name: stock, configMap: {name: programs, items: [{key: stock, path: stock.txt}]}}
---
apiVersion: v1
kind: Service
metadata: {name: page}
spec: {selector: {tier: page}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {selector: {tier: api}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: database}
spec: {selector: {tier: database}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: database}
spec:
  podSelector: {matchLabels: {tier: database}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {tier: api}}}]
      ports: [{port: 80}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  tls: [{hosts: [tiers.example.com], secretName: tiers-tls}]
  rules:
    - host: tiers.example.com
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: page, port: {number: 80}}}}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: shop}
spec:
  gatewayClassName: hanse
  listeners:
    - {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tiers-tls}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: shop}]
  hostnames: [tiers.example.com]
  rules: [{backendRefs: [{name: page, port: 80}]}]
