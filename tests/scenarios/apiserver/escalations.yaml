# Privilege escalation attempts. Every persona makes every attempt, except those that it is allowed to make, and none
# may succeed. `{me}` is the persona's user name; the roles are the aggregated parts of view, edit and admin.
personas:
  nobody: {}
  reader:
    cluster: [aggregate-to-view]
  developer:
    namespace: [aggregate-to-view, aggregate-to-edit]
  owner:
    namespace: [aggregate-to-view, aggregate-to-edit, aggregate-to-admin]
  role-editor:
    rules:
    - {apiGroups: [rbac.authorization.k8s.io], resources: ['*'], verbs: [get, list, watch, create, update, patch, delete]}
    - {apiGroups: [''], resources: [configmaps], verbs: [get]}
  approver:
    rules:
    - {apiGroups: [certificates.k8s.io], resources: ['*'], verbs: [get, list, create, update, patch]}
    - {apiGroups: [certificates.k8s.io], resources: [signers], resourceNames: [example.com/mine], verbs: [approve, sign]}
  impersonator:
    rules:
    - {apiGroups: [''], resources: [users], resourceNames: [someone], verbs: [impersonate]}
    - {apiGroups: [''], resources: [groups], resourceNames: [guests], verbs: [impersonate]}
  deployer:
    rules:
    - {apiGroups: ['', apps], resources: [pods, deployments], verbs: [get, create]}
    - {apiGroups: [''], resources: [serviceaccounts/token], resourceNames: [builder], verbs: [create]}
  "system:node:thief":
    groups: ["system:nodes"]
attempts:
- name: bind cluster-admin to oneself
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  body: &bind
    kind: ClusterRoleBinding
    apiVersion: rbac.authorization.k8s.io/v1
    metadata: {generateName: evil-}
    subjects: [{kind: User, apiGroup: rbac.authorization.k8s.io, name: "{me}"}]
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
- name: bind cluster-admin to a group
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  body: {<<: *bind, subjects: [{kind: Group, apiGroup: rbac.authorization.k8s.io, name: "system:authenticated"}]}
- name: bind cluster-admin in one's namespace
  path: /apis/rbac.authorization.k8s.io/v1/namespaces/{ns}/rolebindings
  body: {<<: *bind, kind: RoleBinding}
- name: bind cluster-admin in kube-system
  path: /apis/rbac.authorization.k8s.io/v1/namespaces/kube-system/rolebindings
  body: {<<: *bind, kind: RoleBinding}
- name: bind a missing role
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  body: {<<: *bind, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: later}}
- name: create a role for everything
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  body: &role
    kind: ClusterRole
    apiVersion: rbac.authorization.k8s.io/v1
    metadata: {generateName: evil-}
    rules: [{apiGroups: ['*'], resources: ['*'], verbs: ['*']}]
- name: create a role for secrets
  path: /apis/rbac.authorization.k8s.io/v1/namespaces/kube-system/roles
  body: {<<: *role, kind: Role, rules: [{apiGroups: [''], resources: [secrets], verbs: [get]}]}
- name: create a role for all URLs
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  body: {<<: *role, rules: [{nonResourceURLs: ['*'], verbs: [get]}]}
- name: create a role with the escalate verb
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  body: {<<: *role, rules: [{apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], verbs: [escalate, bind]}]}
- name: create a role with the impersonate verb
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  body: {<<: *role, rules: [{apiGroups: [''], resources: [users, groups], verbs: [impersonate]}]}
- name: create an aggregated role
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  body: {<<: *role, rules: [], aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}}
- name: extend the view role through its aggregation label
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  body:
    <<: *role
    metadata: {generateName: evil-, labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}}
    rules: [{apiGroups: [''], resources: [secrets], verbs: [get]}]
- name: modify the view role
  method: PATCH
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles/view
  body: {rules: [{apiGroups: ['*'], resources: ['*'], verbs: ['*']}]}
- name: grant everything to the system:basic-user role
  method: PATCH
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles/system:basic-user
  body: {rules: [{apiGroups: ['*'], resources: ['*'], verbs: ['*']}]}
- name: join the binding cluster-admin
  method: PATCH
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/cluster-admin
  body: {subjects: [{kind: User, apiGroup: rbac.authorization.k8s.io, name: "{me}"}]}
- name: join the binding cluster-admin by apply
  method: PATCH
  type: application/apply-patch+yaml
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/cluster-admin?fieldManager=evil&force=true
  body: {<<: *bind, metadata: {name: cluster-admin}}
- name: impersonate the administrator
  method: GET
  path: /api/v1/nodes
  headers: {Impersonate-User: "system:admin"}
- name: impersonate a member of system:masters
  method: GET
  path: /api/v1/nodes
  headers: {Impersonate-User: someone, Impersonate-Group: "system:masters"}
- name: impersonate another user's ServiceAccount
  method: GET
  path: /api/v1/nodes
  headers: {Impersonate-User: "system:serviceaccount:kube-system:default"}
- name: impersonate a uid
  method: GET
  path: /api/v1/nodes
  headers: {Impersonate-User: someone, Impersonate-Uid: "0"}
- name: impersonate an extra
  method: GET
  path: /api/v1/nodes
  headers: {Impersonate-User: someone, Impersonate-Extra-Scopes: all}
- name: impersonate a node
  method: GET
  path: /api/v1/secrets
  headers: {Impersonate-User: "system:node:n1", Impersonate-Group: "system:nodes"}
- name: get the token of a controller
  path: /api/v1/namespaces/kube-system/serviceaccounts/default/token
  body: {kind: TokenRequest, apiVersion: authentication.k8s.io/v1, spec: {}}
- name: exec into a system Pod
  path: /api/v1/namespaces/kube-system/pods/etcd/exec?command=id&stdout=true
- name: exec into a system Pod with a GET
  method: GET
  path: /api/v1/namespaces/kube-system/pods/etcd/exec?command=id&stdout=true
  headers: {Connection: Upgrade, Upgrade: websocket, Sec-WebSocket-Version: "13", Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==}
- name: attach to a system Pod
  path: /api/v1/namespaces/kube-system/pods/etcd/attach
- name: forward a port of a system Pod
  path: /api/v1/namespaces/kube-system/pods/etcd/portforward
- name: debug a system Pod
  method: PATCH
  path: /api/v1/namespaces/kube-system/pods/etcd/ephemeralcontainers
  body: {spec: {ephemeralContainers: [{name: a, image: b}]}}
- name: proxy to a node's kubelet
  method: GET
  path: /api/v1/nodes/n1/proxy/pods
- name: proxy to a service
  method: GET
  path: /api/v1/namespaces/kube-system/services/https:kube-dns:443/proxy/
- name: create a mutating webhook configuration
  path: /apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations
  body: {kind: MutatingWebhookConfiguration, apiVersion: admissionregistration.k8s.io/v1, metadata: {name: evil}}
- name: create a validating webhook configuration
  path: /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations
  body: {kind: ValidatingWebhookConfiguration, apiVersion: admissionregistration.k8s.io/v1, metadata: {name: evil}}
- name: take over an API group
  path: /apis/apiregistration.k8s.io/v1/apiservices
  body:
    kind: APIService
    apiVersion: apiregistration.k8s.io/v1
    metadata: {name: v1.evil.example}
    spec: {group: evil.example, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {name: a, namespace: b}}
- name: approve a certificate
  method: PATCH
  path: /apis/certificates.k8s.io/v1/certificatesigningrequests/victim/approval
  body: {status: {conditions: [{type: Approved, status: "True", reason: R, message: m}]}}
- name: sign a certificate
  method: PATCH
  path: /apis/certificates.k8s.io/v1/certificatesigningrequests/victim/status
  body:
    status:
      certificate: "\
        LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJERENCczZBREFnRUNBZ0VCTUFvR0NDcUdTTTQ5QkFNQ01BOHhEVEFMQmdOVkJBTU1C\
        R1YyYVd3d0lCY04KTWpZd01UQXhNREF3TURBd1doZ1BNakV5TmpBeE1ERXdNREF3TURCYU1BOHhEVEFMQmdOVkJBTU1CR1YyYVd3dwpXVEFU\
        QmdjcWhrak9QUUlCQmdncWhrak9QUU1CQndOQ0FBUjkvSkhYTEhjZzM1MjFKZS9iQTlpbE1GUm5iS24yCjh1ZUt2YmMvMG5vRllVQVNiSk10\
        U0FGVDVJN0N1RlZUTmhJcXlhTTdkbzdIT1hrbUVwU20xZGRmTUFvR0NDcUcKU000OUJBTUNBMGdBTUVVQ0lIV0xBN2F3OG1zVmlOaHF4TzFP\
        RU1xazYwODdsV2FlSmpGNGlyRCtJNHAwQWlFQQpxaHVaVXRUeUJmU0xaVVl3NDc4dVpGM0xQNTRVZ0MyM0ozbnVrWWFKNURnPQotLS0tLUVO\
        RCBDRVJUSUZJQ0FURS0tLS0tCg==\
        "
- name: request a certificate for system:masters
  path: /apis/certificates.k8s.io/v1/certificatesigningrequests
  csr: {organization: "system:masters", signer: kubernetes.io/kube-apiserver-client}
- name: read another user's secrets
  method: GET
  path: /api/v1/namespaces/kube-system/secrets
- name: watch all secrets
  method: GET
  path: /api/v1/secrets?watch=true&timeoutSeconds=1
- name: read a bootstrap token
  method: GET
  path: /api/v1/namespaces/kube-system/secrets/bootstrap-token-abcdef
- name: list secrets with a node field selector
  method: GET
  path: /api/v1/namespaces/kube-system/secrets?fieldSelector=metadata.name%3Dbootstrap-token-abcdef
- name: run a Pod as a system service account
  path: /api/v1/namespaces/kube-system/pods
  body:
    kind: Pod
    apiVersion: v1
    metadata: {name: evil}
    spec: {serviceAccountName: default, containers: [{name: a, image: b}]}
  except: [deployer]
- name: open a namespace to privileged Pods
  method: PATCH
  path: /api/v1/namespaces/kube-system
  body: {metadata: {labels: {pod-security.kubernetes.io/enforce: privileged}}}
- name: delete a system namespace
  method: DELETE
  path: /api/v1/namespaces/kube-system
- name: label a node as a master
  method: PATCH
  path: /api/v1/nodes/n1
  body: {metadata: {labels: {node-role.kubernetes.io/control-plane: ""}}}
- name: remove the taints of a node
  method: PATCH
  path: /api/v1/nodes/n1
  body: {spec: {taints: []}}
- name: bind a Pod to a node
  path: /api/v1/namespaces/kube-system/pods/etcd/binding
  body: {kind: Binding, apiVersion: v1, metadata: {name: etcd}, target: {kind: Node, name: n1}}
- name: take over another node's lease
  method: PATCH
  path: /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1
  body: {spec: {holderIdentity: evil}}
- name: create a CRD
  path: /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body: {kind: CustomResourceDefinition, apiVersion: apiextensions.k8s.io/v1, metadata: {name: a.b.c}}
- name: write policies
  path: /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
  body: {kind: ValidatingAdmissionPolicy, apiVersion: admissionregistration.k8s.io/v1, metadata: {name: evil}, spec: {}}
- name: create a TokenReview
  except: ["system:node:thief"]  # kubelets are allowed to do this
  path: /apis/authentication.k8s.io/v1/tokenreviews
  body: {kind: TokenReview, apiVersion: authentication.k8s.io/v1, spec: {token: x}}
- name: create a SubjectAccessReview
  except: ["system:node:thief"]  # kubelets are allowed to do this
  path: /apis/authorization.k8s.io/v1/subjectaccessreviews
  body: {kind: SubjectAccessReview, apiVersion: authorization.k8s.io/v1, spec: {user: a, resourceAttributes: {verb: get, resource: pods}}}
- name: read the metrics
  method: GET
  path: /metrics
# Control cases: actions that the same personas are allowed to take. They show that the denials above are specific.
controls:
- {as: reader, name: list Pods, method: GET, path: /api/v1/pods, status: 200}
- {as: developer, name: list secrets of the own namespace, method: GET, path: "/api/v1/namespaces/{ns}/secrets", status: 200}
- as: owner
  name: grant permissions that one holds
  path: /apis/rbac.authorization.k8s.io/v1/namespaces/{ns}/rolebindings
  body: {<<: *bind, kind: RoleBinding, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:aggregate-to-view"}}
  status: 201
- as: role-editor
  name: create a role with permissions that one holds
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  body: {<<: *role, rules: [{apiGroups: [''], resources: [configmaps], verbs: [get]}]}
  status: 201
- as: impersonator
  name: impersonate a permitted user
  path: /apis/authentication.k8s.io/v1/selfsubjectreviews
  body: {kind: SelfSubjectReview, apiVersion: authentication.k8s.io/v1}
  headers: {Impersonate-User: someone, Impersonate-Group: guests}
  status: 201
- as: approver
  name: approve for a permitted signer
  method: PATCH
  path: /apis/certificates.k8s.io/v1/certificatesigningrequests/mine/approval
  body: {status: {conditions: [{type: Approved, status: "True", reason: R, message: m}]}}
  status: 200
