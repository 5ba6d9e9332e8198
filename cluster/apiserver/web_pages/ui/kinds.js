// Which kinds the page knows, and where the API has them.

const KINDS = [
  ["pods", "", "v1", "Pod"],
  ["deployments", "apps", "v1", "Deployment"],
  ["statefulsets", "apps", "v1", "StatefulSet"],
  ["daemonsets", "apps", "v1", "DaemonSet"],
  ["replicasets", "apps", "v1", "ReplicaSet"],
  ["controllerrevisions", "apps", "v1", "ControllerRevision"],
  ["jobs", "batch", "v1", "Job"],
  ["cronjobs", "batch", "v1", "CronJob"],
  ["nodes", "", "v1", "Node", "cluster"],
  ["namespaces", "", "v1", "Namespace", "cluster"],
  ["events", "", "v1", "Event"],
  ["configmaps", "", "v1", "ConfigMap"],
  ["secrets", "", "v1", "Secret"],
  ["services", "", "v1", "Service"],
  ["endpointslices", "discovery.k8s.io", "v1", "EndpointSlice"],
  ["ingresses", "networking.k8s.io", "v1", "Ingress"],
  ["persistentvolumeclaims", "", "v1", "PersistentVolumeClaim"],
  ["persistentvolumes", "", "v1", "PersistentVolume", "cluster"],
  ["storageclasses", "storage.k8s.io", "v1", "StorageClass", "cluster"],
  ["horizontalpodautoscalers", "autoscaling", "v2", "HorizontalPodAutoscaler"],
  ["resourcequotas", "", "v1", "ResourceQuota"],
  ["limitranges", "", "v1", "LimitRange"],
  ["replicationcontrollers", "", "v1", "ReplicationController"],
  ["podtemplates", "", "v1", "PodTemplate"],
  ["serviceaccounts", "", "v1", "ServiceAccount"],
  ["roles", "rbac.authorization.k8s.io", "v1", "Role"],
  ["rolebindings", "rbac.authorization.k8s.io", "v1", "RoleBinding"],
  ["clusterroles", "rbac.authorization.k8s.io", "v1", "ClusterRole", "cluster"],
  ["clusterrolebindings", "rbac.authorization.k8s.io", "v1", "ClusterRoleBinding", "cluster"],
  ["customresourcedefinitions", "apiextensions.k8s.io", "v1", "CustomResourceDefinition", "cluster"],
].map(([plural, group, version, kind, scope]) => ({ name: plural, plural, group, version, kind, namespaced: scope !== "cluster" }));

export const WORKLOADS = ["deployments", "statefulsets", "daemonsets", "jobs", "cronjobs"];

const BY_PLURAL = new Map(KINDS.map((one) => [one.plural, one]));
const BY_KIND = new Map(KINDS.map((one) => [one.kind, one]));

/**
 * By its `name`: the plural, or `widgets.v1.example.com` of a custom resource, `widgets.v1.example.com~` of one without
 * namespaces. What the page does goes by that name: a custom resource's plural may be `nodes` too.
 */
export function kindOf(name) {
  const known = BY_PLURAL.get(name);
  if (known) return known;
  const [, plural, version, group, cluster] = /^([^.~]+)\.([^.~]+)\.([^~]+)(~?)$/.exec(name) ?? [];
  return plural ? { name, plural, group, version, kind: plural, namespaced: !cluster, custom: true } : null;
}

/** Of an owner or of what an Event is about: undefined for a kind that the page has no place for. */
export function byKind(kind) {
  return BY_KIND.get(kind);
}

/** In the API. Without a name the list; without a namespace that of all. */
export function path(kind, namespace = "", name = "", subresource = "") {
  const root = kind.group ? `/apis/${kind.group}/${kind.version}` : `/api/${kind.version}`;
  const within = kind.namespaced && namespace ? ["namespaces", namespace] : [];
  return [root, ...[...within, kind.plural, name, subresource].filter(Boolean).map(encodeURIComponent)].join("/");
}

/** The part of a query that selects by a field's value, which may be anything: names of roles are free text. */
export function where(field, value) {
  return `fieldSelector=${encodeURIComponent(`${field}=${value.replace(/[\\,=]/g, "\\$&")}`)}`;
}

/** In this page. */
export function link(kind, namespace, name, tab = "") {
  return ["#", kind.name, kind.namespaced ? namespace : "-", name, tab].filter(Boolean).map((part, at) => (at ? encodeURIComponent(part) : part)).join("/");
}
