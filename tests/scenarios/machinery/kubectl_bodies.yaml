# The request bodies that kubectl 1.37 sends for these commands, in hex, and the decoded objects.
- command: create configmap
  body: 6b3873000a0f0a0276311209436f6e6669674d617012230a120a02636d12001a0022002a0032003800420012060a016112013112050a016212001a002200
  object: {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "cm"}, "data": {"a": "1", "b": ""}}
- command: create deployment --replicas=0 --port=80
  body: 6b3873000a150a07617070732f7631120a4465706c6f796d656e7412ba010a1f0a0377656212001a0022002a003200380042005a0a0a0361707012037765621288010800120c0a0a0a0361707012037765621a6e0a1c0a0012001a0022002a003200380042005a0a0a036170701203776562124e12300a056e67696e7812076e67696e783a312a00320a0a001000185022002a0042006a007200800100880100900100a201001a00320042004a0052005800600068008201008a01009a0100c2010022020a00280038001a0c0800100018002000280038001a002200
  object: {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "labels": {"app": "web"}}, "spec": {"replicas": 0, "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "nginx", "image": "nginx:1", "ports": [{"containerPort": 80}], "resources": {}}]}}, "strategy": {}}, "status": {}}
- command: create secret generic
  body: 6b3873000a0c0a0276311206536563726574121d0a110a017312001a0022002a0032003800420012060a01701201711a001a002200
  object: {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "data": {"p": "cQ=="}}
- command: create token
  body: 6b3873000a280a1861757468656e7469636174696f6e2e6b38732e696f2f7631120c546f6b656e52657175657374121d0a100a0012001a0022002a00320038004200120320d8041a040a0012001a002200
  object: {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "metadata": {}, "spec": {"expirationSeconds": 600}, "status": {}}
- command: auth can-i
  body: 6b3873000a320a17617574686f72697a6174696f6e2e6b38732e696f2f7631121753656c665375626a65637441636365737352657669657712360a100a0012001a0022002a0032003800420012180a160a017812036765741a0022002a04706f647332003a001a08080012001a0020001a002200
  object: {"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "metadata": {}, "spec": {"resourceAttributes": {"namespace": "x", "verb": "get", "resource": "pods"}}, "status": {}}
- command: auth whoami
  body: 6b3873000a2d0a1861757468656e7469636174696f6e2e6b38732e696f2f7631121153656c665375626a656374526576696577121a0a100a0012001a0022002a0032003800420012060a040a0012001a002200
  object: {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview", "metadata": {}, "status": {"userInfo": {}}}
- command: create job
  body: 6b3873000a0f0a0862617463682f763112034a6f621282010a110a016a12001a0022002a00320038004200126332610a100a0012001a0022002a00320038004200124d122a0a016a120762757379626f781a046563686f1a0268692a0042006a007200800100880100900100a201001a054e65766572320042004a0052005800600068008201008a01009a0100c201001a082000280030003a001a002200
  object: {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"}, "spec": {"template": {"metadata": {}, "spec": {"containers": [{"name": "j", "image": "busybox", "command": ["echo", "hi"], "resources": {}}], "restartPolicy": "Never"}}}, "status": {}}
- command: create cronjob
  body: 6b3873000a130a0862617463682f7631120743726f6e4a6f6212a4010a120a02636a12001a0022002a00320038004200128b010a0b2a2f35202a202a202a202a1a002a7a0a120a02636a12001a0022002a00320038004200126432620a100a0012001a0022002a00320038004200124e12270a02636a120762757379626f781a04646174652a0042006a007200800100880100900100a201001a094f6e4661696c757265320042004a0052005800600068008201008a01009a0100c201001a001a002200
  object: {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "cj"}, "spec": {"schedule": "*/5 * * * *", "jobTemplate": {"metadata": {"name": "cj"}, "spec": {"template": {"metadata": {}, "spec": {"containers": [{"name": "cj", "image": "busybox", "command": ["date"], "resources": {}}], "restartPolicy": "OnFailure"}}}}}, "status": {}}
- command: create service clusterip
  body: 6b3873000a0d0a02763112075365727669636512690a1f0a0373766312001a0022002a003200380042005a0a0a03617070120373766312420a1b0a0738302d38303830120354435018502207080010903f1a002800120a0a0361707012037376631a002209436c757374657249503a00420052005a00600068001a020a001a002200
  object: {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "svc", "labels": {"app": "svc"}}, "spec": {"ports": [{"name": "80-8080", "protocol": "TCP", "port": 80, "targetPort": 8080}], "selector": {"app": "svc"}, "type": "ClusterIP"}, "status": {"loadBalancer": {}}}
- command: create service nodeport
  body: 6b3873000a0d0a027631120753657276696365126a0a1d0a026e7012001a0022002a003200380042005a090a0361707012026e7012450a200a0738302d6874747012035443501850220a080110001a04687474702880eb0112090a0361707012026e701a0022084e6f6465506f72743a00420052005a00600068001a020a001a002200
  object: {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "np", "labels": {"app": "np"}}, "spec": {"ports": [{"name": "80-http", "protocol": "TCP", "port": 80, "targetPort": "http", "nodePort": 30080}], "selector": {"app": "np"}, "type": "NodePort"}, "status": {"loadBalancer": {}}}
- command: create ingress
  body: 6b3873000a1f0a146e6574776f726b696e672e6b38732e696f2f76311207496e677265737312570a130a03696e6712001a0022002a00320038004200123c120c0a07666f6f2e636f6d1201781a2c0a07666f6f2e636f6d12210a1f0a1d0a042f626172120e220c0a0373766312050a0010903f1a0545786163741a020a001a002200
  object: {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "ing"}, "spec": {"tls": [{"hosts": ["foo.com"], "secretName": "x"}], "rules": [{"host": "foo.com", "http": {"paths": [{"path": "/bar", "backend": {"service": {"name": "svc", "port": {"number": 8080}}}, "pathType": "Exact"}]}}]}, "status": {"loadBalancer": {}}}
- command: create quota
  body: 6b3873000a130a027631120d5265736f7572636551756f746112400a110a017112001a0022002a0032003800420012290a0a0a0363707512030a01310a0e0a066d656d6f727912040a0231470a0b0a04706f647312030a01321a001a002200
  object: {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": {"cpu": "1", "memory": "1G", "pods": "2"}}, "status": {}}
- command: create role
  body: 6b3873000a240a1c726261632e617574686f72697a6174696f6e2e6b38732e696f2f76311204526f6c6512480a110a017212001a0022002a0032003800420012130a036765740a046c69737412001a04706f6473121e0a036765740a046c6973741204617070731a0b6465706c6f796d656e74731a002200
  object: {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "r"}, "rules": [{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]}, {"verbs": ["get", "list"], "apiGroups": ["apps"], "resources": ["deployments"]}]}
- command: create rolebinding
  body: 6b3873000a2b0a1c726261632e617574686f72697a6174696f6e2e6b38732e696f2f7631120b526f6c6542696e64696e67127e0a120a02726212001a0022002a0032003800420012260a04557365721219726261632e617574686f72697a6174696f6e2e6b38732e696f1a01752200121a0a0e536572766963654163636f756e7412001a02736122026e731a240a19726261632e617574686f72697a6174696f6e2e6b38732e696f1204526f6c651a01721a002200
  object: {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "rb"}, "subjects": [{"kind": "User", "apiGroup": "rbac.authorization.k8s.io", "name": "u"}, {"kind": "ServiceAccount", "name": "sa", "namespace": "ns"}], "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"}}
- command: create clusterrole
  body: 6b3873000a2b0a1c726261632e617574686f72697a6174696f6e2e6b38732e696f2f7631120b436c7573746572526f6c65121f0a120a02637212001a0022002a0032003800420012090a036765742a022f781a002200
  object: {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "cr"}, "rules": [{"verbs": ["get"], "nonResourceURLs": ["/x"]}]}
- command: create pdb
  body: 6b3873000a200a09706f6c6963792f76311213506f6444697372757074696f6e42756467657412360a110a017012001a0022002a0032003800420012150a09080110001a0335302512080a060a01611201621a0a080018002000280030001a002200
  object: {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "p"}, "spec": {"minAvailable": "50%", "selector": {"matchLabels": {"a": "b"}}}, "status": {}}
- command: create priorityclass
  body: 6b3873000a250a147363686564756c696e672e6b38732e696f2f7631120d5072696f72697479436c61737312220a120a02706312001a0022002a0032003800420010e807180022002a054e657665721a002200
  object: {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "pc"}, "value": 1000, "preemptionPolicy": "Never"}
- command: create serviceaccount
  body: 6b3873000a140a027631120e536572766963654163636f756e7412140a120a02736112001a0022002a003200380042001a002200
  object: {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "sa"}}
- command: create namespace
  body: 6b3873000a0f0a02763112094e616d657370616365121a0a120a026e7312001a0022002a0032003800420012001a020a001a002200
  object: {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ns"}, "spec": {}, "status": {}}
- command: certificate approve
  body: 6b3873000a330a166365727469666963617465732e6b38732e696f2f7631121943657274696669636174655369676e696e67526571756573741296010a110a016312001a0022002a00320038004200121a0a02686912001a002a0b636c69656e7420617574683a03782f791a650a630a08417070726f766564120e4b75626563746c417070726f76651a3554686973204353522077617320617070726f766564206279206b75626563746c20636572746966696361746520617070726f76652e220808d68591d80610002a003204547275651a002200
  object: {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "c"}, "spec": {"request": "aGk=", "usages": ["client auth"], "signerName": "x/y"}, "status": {"conditions": [{"type": "Approved", "reason": "KubectlApprove", "message": "This CSR was approved by kubectl certificate approve.", "lastUpdateTime": "2026-11-23T13:42:46Z", "status": "True"}]}}
