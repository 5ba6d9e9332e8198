image: hanse.local/postgresql:15
motto: ""
readsNodes: false
storageClass: ""
