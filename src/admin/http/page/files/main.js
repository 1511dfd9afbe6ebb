// Asks for the status every two seconds, and shows the view that the address names.

import { clusterView } from "./cluster.js";
import { groupView } from "./group.js";
import { isList, listView } from "./lists.js";
import { place } from "./live.js";
import { ask, count, counted, el, isViewerBusy, note } from "./parts.js";
import { topicView } from "./topic.js";

const ASK_EVERY_MS = 2000;

const byId = (id) => document.getElementById(id);
/** Has `node`, which is shown, and `update(status)`. */
let view;
let latest;

function chosenView() {
  const { topic, group, view: id } = place();
  if (topic !== undefined) return ["topics", topicView(topic)];
  if (group !== undefined) return ["groups", groupView(group)];
  return isList(id) ? [id, listView(id)] : ["cluster", clusterView()];
}

function route() {
  const [tab, chosen] = chosenView();
  view = chosen;
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.dataset.tab === tab ? "page" : null;
  byId("view").replaceChildren(view.node);
  if (latest) view.update(latest);
}

function showHeader(status) {
  const down = status.nodes.filter((node) => !node.is_reachable).length;
  const isHealthy = !down && !status.offline && !status.under_replicated && !status.findings.some((f) => f.is_problem);
  const isPending = status.findings.some((f) => f.kind === "findings_pending");
  const [verdict, style] = !isHealthy ? ["not healthy", "bad"] : isPending ? ["not known", "faint"] : ["healthy", "good"];
  byId("verdict").replaceChildren(el(`span.${style}`, verdict));
  const part = (number, state) => number > 0 && [", ", el("span.bad", `${count(number)} ${state}`)];
  byId("summary").replaceChildren(el("span",
    counted(status.nodes.length, "node"), part(down, "down"), " · ",
    counted(status.topic_count, "visible topic"), " · ",
    counted(status.partitions, "partition"), part(status.offline, "offline"), part(status.under_replicated, "under-replicated")));
  byId("source").textContent = ` · cluster ${status.cluster_id ?? "without an id"}, as node ${status.answered_by} sees it`;
  document.title = `corelog: ${verdict}${status.hints.length ? `, ${counted(status.hints.length, "hint")}` : ""}`;
}

async function look() {
  try {
    latest = await ask("status");
  } catch (error) {
    const age = latest && ` What you see is from ${new Date(latest.now_ms).toLocaleTimeString()}.`;
    byId("silence").replaceChildren(note(true, "No status:", `${error.message}.`, age));
    byId("verdict").replaceChildren(el("span.faint", "not known"));
    byId("view").classList.add("stale");
    document.title = "corelog: not known";
    return;
  }
  byId("silence").replaceChildren();
  byId("view").classList.remove("stale");
  showHeader(latest);
  if (!isViewerBusy()) view.update(latest);
}

async function keepLooking() {
  try {
    if (!document.hidden || !latest) await look();
  } finally {
    setTimeout(keepLooking, ASK_EVERY_MS);
  }
}

addEventListener("hashchange", route);
route();
keepLooking();
