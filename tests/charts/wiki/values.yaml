storageClass: ""
replicas: 1
size: 64Mi
claims: [files]
