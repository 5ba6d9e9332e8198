// The state that the UI shows for an object. What an object says about itself is only good or quiet: each warning comes from the
// cluster's list of problems.

import { kindOf } from "./kinds.js";
import { spelled } from "./problem_view.js";

const OWNED = new Map([["Job", "jobs"], ["ReplicaSet", "replicasets"]]); // a problem is about their owner, if they have one

/** Return the problems of a record, and those of its workload and its node that explain its state. */
export function problemsOf(live, record) {
  const { namespace, name, node, state } = record;
  const about = (kind, object, within = namespace) => live.problems.about({ kind, namespace: within, name: object });
  const own = (record.kind === "nodes" ? ["Node", "Host", "Disk"] : [kindOf(record.kind).kind]).flatMap((kind) => about(kind, name));
  if (["finished", "scaledToZero"].includes(state.word)) return own;
  const between = OWNED.get(record.owner?.kind);
  const top = between && live.store(between).all.get(`${between}/${namespace}/${record.owner.name}`)?.owner;
  const ofOwners = [record.owner, top].filter(Boolean).flatMap((owner) => about(owner.kind, owner.name));
  // A ready Pod of a workload that lacks some is healthy. One that is on the failed node, or between two crashes, only seems so.
  const concerns = ({ severity, reason, causedBy }) => state.tone !== "good" || severity === "critical"
    || (reason === "ApplicationRestarting" && record.restarts) || (causedBy?.kind === "Node" && causedBy.name === node);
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
