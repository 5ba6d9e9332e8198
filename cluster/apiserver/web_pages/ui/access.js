// The access page: which subjects have a permission, and the user's own permissions.

import { path } from "./api.js";
import { el, fill, foreign } from "./dom.js";
import { kindOf, link } from "./kinds.js";
import { placeholder } from "./listing.js";
import { facts, section } from "./components.js";
import { t } from "./i18n.js";

const VERBS = ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection", "impersonate", "bind", "escalate"];
const READ = ["rolebindings", "clusterrolebindings", "roles", "clusterroles"];
const RULES = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";

const fits = (wanted, list = []) => list.includes("*") || list.includes(wanted);

/** Return whether a rule allows a verb on a resource such as `deployments.apps` or `pods/log`. */
export function allows(rule, verb, resource) {
  const [, plural, group = "", subresource = ""] = /^([^./]+)(?:\.([^/]+))?(?:\/(.+))?$/.exec(resource) ?? [];
  const asked = subresource ? [`${plural}/${subresource}`, `*/${subresource}`] : [plural];
  return fits(verb, rule.verbs) && fits(group, rule.apiGroups) && (fits(asked[0], rule.resources) || asked.some((candidate) => rule.resources?.includes(candidate)));
}

/**
 * Return `[{subject, binding, role, only}]` for the subjects with a permission. The first argument has a list for each RBAC
 * kind, or null if it is unreadable.
 */
export function whoCan({ rolebindings, clusterrolebindings, roles, clusterroles }, verb, resource, namespace) {
  const rules = new Map();
  for (const role of clusterroles ?? []) rules.set(`ClusterRole/${role.metadata.name}`, role.rules ?? []);
  for (const role of roles ?? []) rules.set(`Role/${role.metadata.namespace}/${role.metadata.name}`, role.rules ?? []);
  const bindings = [...(clusterrolebindings ?? []), ...(rolebindings ?? []).filter((binding) => namespace && binding.metadata.namespace === namespace)];
  return bindings.flatMap((binding) => {
    const { kind, name } = binding.roleRef;
    const granting = (rules.get(kind === "ClusterRole" ? `ClusterRole/${name}` : `Role/${binding.metadata.namespace}/${name}`) ?? []).filter((rule) => allows(rule, verb, resource));
    if (!granting.length) return [];
    const only = granting.every((rule) => rule.resourceNames?.length) ? granting.flatMap((rule) => rule.resourceNames) : [];
    return (binding.subjects ?? []).map((subject) => ({ subject, binding, role: binding.roleRef, only }));
  });
}

/** Whether a binding belongs to a system component, such as a controller. These are collapsed by default. */
const isSystemBinding = ({ role, subject }) => role.name.startsWith("system:") && subject.kind !== "Group";

export function accessPage(app, root) {
  const api = app.api.again();
  const result = el("div", { "aria-live": "polite" });
  const field = (name, label, given, options = []) => el("label", {}, el("span", { class: "hint" }, label), el("input", { name, list: options.length ? `${name}-options` : null, spellcheck: "false", autocomplete: "off", ...given }),
    options.length ? el("datalist", { id: `${name}-options` }, options.map((value) => el("option", { value }))) : null);
  const form = el("form", { class: "question", onsubmit: (event) => { event.preventDefault(); answer(); } },
    field("verb", t("access.verb"), { value: "delete", required: true }, VERBS),
    field("resource", t("access.resource"), { value: "pods", required: true }, ["pods", "pods/exec", "pods/log", "secrets", "deployments.apps", "nodes", "namespaces"]),
    field("namespace", t("scope.label"), { value: app.scope, placeholder: t("scope.all") }),
    el("button", { type: "submit", class: "primary" }, t("access.ask")));
  const own = el("div", {});
  fill(root, el("h1", {}, t("nav.access")), el("section", { class: "part" }, el("h2", {}, t("access.who")), form, result), el("section", { class: "part" }, el("h2", {}, t("access.own")), own));

  async function read(plural, namespace) {
    const kind = kindOf(plural);
    const where = kind.namespaced ? namespace : "";
    if (kind.namespaced && !namespace) return [];
    return (await app.rights.may("list", kind, { namespace: where })) ? api.items(path(kind, where)) : null;
  }

  async function answer() {
    const { verb, resource, namespace } = Object.fromEntries(new FormData(form));
    fill(result, el("p", { class: "nothing" }, t("list.loading")));
    const lists = await Promise.all(READ.map((plural) => read(plural, namespace.trim())));
    if (lists.every((list) => !list?.length)) {
      fill(result, placeholder({ state: "forbidden" }, "Roles, RoleBindings"));
      return;
    }
    const all = whoCan(Object.fromEntries(READ.map((plural, at) => [plural, lists[at]])), verb.trim(), resource.trim(), namespace.trim());
    const parts = all.filter(isSystemBinding);
    fill(result, lists.includes(null) ? el("p", { class: "hint" }, t("access.partly")) : null,
      all.length ? null : el("p", { class: "nothing" }, t("access.noSubjects")),
      el("ul", { class: "who" }, all.filter((grant) => !isSystemBinding(grant)).map(row)), parts.length ? el("details", {}, el("summary", {}, t("access.parts", { n: parts.length })), el("ul", { class: "who" }, parts.map(row))) : null);
  }

  function row({ subject, binding, role, only }) {
    const bindings = kindOf(binding.metadata.namespace ? "rolebindings" : "clusterrolebindings");
    return el("li", {}, subjectLabel(subject, binding),
      el("span", { class: "hint" }, role.name === binding.metadata.name ? null : [foreign(role.name, 253), " · "], el("a", { href: link(bindings, binding.metadata.namespace ?? "-", binding.metadata.name) }, foreign(binding.metadata.name, 253)),
        only.length ? [" · ", t("access.only", { names: only.join(", ") })] : null));
  }

  async function readOwn() {
    const namespace = app.scope || "default";
    const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectRulesReview", spec: { namespace } };
    const { status } = await api.request(RULES, { method: "POST", body });
    fill(own, el("p", { class: "hint" }, t("access.in", { namespace })), ruleList(status.resourceRules));
  }

  readOwn().catch((error) => {
    if (error.code === undefined) throw error;
    if (!api.closed) fill(own, el("p", { class: "nothing" }, foreign(error.message)));
  });
  return { title: t("nav.access"), close: () => api.close() };
}

function subjectLabel(subject, binding) {
  const name = subject.kind === "ServiceAccount" ? `${subject.namespace ?? binding.metadata.namespace}/${subject.name}` : subject.name;
  return el("span", {}, el("span", { class: "main" }, foreign(name, 253)), " ", el("span", { class: "hint" }, foreign(subject.kind, 63)));
}

/** Render rules, broadest first. */
function ruleList(rules) {
  const stars = ({ verbs, resources = [] }) => Number(verbs.includes("*")) + Number(resources.includes("*"));
  const named = (names, all) => (names.includes("*") ? t(all) : foreign(names.join(", "), 600));
  return el("ul", { class: "rules" }, [...rules].sort((a, b) => stars(b) - stars(a)).map((rule) => el("li", {},
    el("span", {}, named(rule.verbs, "access.allVerbs")),
    el("span", {}, named(rule.resources ?? rule.nonResourceURLs ?? [], rule.resources ? "access.allResources" : "access.allPaths"),
      el("span", { class: "hint" }, " ", foreign((rule.apiGroups ?? []).filter((group) => group && group !== "*").join(", "), 300)),
      rule.resourceNames?.length ? el("span", { class: "hint" }, " · ", t("access.only", { names: rule.resourceNames.join(", ") })) : null))));
}

export function roleFacts(_, role) {
  return section(t("access.allows"), role.rules?.length ? ruleList(role.rules) : el("p", { class: "nothing" }, t("access.nothing")));
}

export function bindingFacts(_, binding) {
  const { kind, name } = binding.roleRef;
  const role = el("a", { href: link(kindOf(kind === "Role" ? "roles" : "clusterroles"), binding.metadata.namespace, name) }, foreign(name, 253));
  return section(t("summary.about"), facts([[kind, role], [t("access.subjects"), (binding.subjects ?? []).map((subject) => el("div", {}, subjectLabel(subject, binding)))]]));
}
