// The state that the UI shows for an object. What an object says about itself is only good or quiet: each warning comes from the
// cluster's list of problems.

import { kindOf } from "./kinds.js";
import { spelled } from "./problem_view.js";

/** Return the problems of a record, and those of its workload and its node that explain its state. */
export function problemsOf(live, record) {
  const { namespace, name, node, state } = record;
  const about = (kind, object, within = namespace) => live.problems.about({ kind, namespace: within, name: object });
  const own = (record.kind === "nodes" ? ["Node", "Host", "Disk"] : [kindOf(record.kind).kind]).flatMap((kind) => about(kind, name));
  if (state.word === "finished") return own;
  const top = record.owner?.kind === "Job" && live.store("jobs").all.get(`jobs/${namespace}/${record.owner.name}`)?.owner;
  const ofOwners = [record.owner, top].filter(Boolean).flatMap((owner) => about(owner.kind, owner.name));
  // The other Pods of a workload that lacks some are healthy.
  const concerns = ({ causedBy }) => (state.tone !== "good" && state.word !== "scaledToZero") || (causedBy?.kind === "Node" && causedBy.name === node);
  return [...own, ...ofOwners.filter(concerns), ...(record.isCutOff ? about("Node", node, "") : [])];
}

/** Return a record's state as `{word, tone}`, or as `{text, tone, problem}` if it has a problem. */
export function stateOf(live, record) {
  return judged(live, record, problemsOf(live, record));
}

/** The cause of a host's problem, such as `Stopped`, would read as the state of the whole node. */
const labelOf = ({ about, cause, reason }) => spelled(about.kind === "Host" ? reason : cause || reason);

/** Return a record's state in the light of these problems. Nothing is green unless it was checked. */
export function judged({ problems: list }, { state, namespace }, problems) {
  const problem = problems.find(({ tone }) => tone === "bad") ?? problems.find(({ tone }) => tone === "warn");
  if (problem) return { ...state, problem, tone: problem.tone, text: state.word === "deleting" ? "" : labelOf(problem) };
  const isChecked = list.isKnown && (namespace || list.outside.whole);
  return state.tone === "good" && !isChecked ? { ...state, tone: "quiet" } : state;
}
