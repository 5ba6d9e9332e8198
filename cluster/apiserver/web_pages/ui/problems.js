// The cluster's problems, with links to the UI's pages.

import { action } from "./components.js";
import { copy } from "./data.js";
import { el } from "./dom.js";
import { RUNS, byKind, link } from "./kinds.js";
import { ProblemView } from "./problem_view.js";
import { stamp, t } from "./i18n.js";

export const problemView = new ProblemView({
  t,
  stamp,
  link: ({ kind, namespace, name }, text) => (byKind(kind) && name ? el("a", { href: link(byKind(kind), namespace, name) }, text) : text),
  extras: ({ about }) => (RUNS.has(byKind(about?.kind)?.name) ? el("a", { href: link(byKind(about.kind), about.namespace, about.name, "logs") }, t("tab.logs")) : null),
  copier: (command) => action(t("data.copy"), () => copy(command), { small: true }),
});

/** Render these problems, each with those that it causes. */
export function problemSection(list, problems) {
  const groups = problems.length ? list.groups : [];
  return problemView.groups([...new Set(problems)].map((problem) => groups.find((group) => group.problem === problem) ?? { problem }));
}
