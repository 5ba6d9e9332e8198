# A field that a manager stops applying is removed, as is a list item that only that manager owned.
resource: deployments.apps
steps:
  - apply: &first
      metadata: {name: d, labels: {by: a}}
      spec:
        replicas: 1
        template: {spec: {containers: [{name: c, image: "i:1", env: [{name: A, value: "1"}]}]}}
    manager: a
  - apply:
      metadata: {name: d}
      spec:
        replicas: 1
        template: {spec: {containers: [{name: c, image: "i:1"}]}}
    manager: a
    object:
      metadata: {name: d}
      spec:
        replicas: 1
        template: {spec: {containers: [{name: c, image: "i:1"}]}}
    owns:
      a: [".spec.replicas", ".spec.template.spec.containers[name=\"c\"]",
          ".spec.template.spec.containers[name=\"c\"].image", ".spec.template.spec.containers[name=\"c\"].name"]
