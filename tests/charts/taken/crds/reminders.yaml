apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: reminders.taken.test}
spec:
  group: taken.test
  scope: Namespaced
  names: {kind: Reminder, plural: reminders}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
