# A Deployment with an autoscaler, limits and a volume, so that every dashboard has data.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: hanse.local/web:1
          resources: {requests: {cpu: 100m}, limits: {cpu: 200m}}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes:
        - name: data
          ephemeral:
            volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
