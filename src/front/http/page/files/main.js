// Asks for the status every two seconds, and shows the view that the address names.

import { clusterView } from "./cluster.js";
import { ask, count, counted, el, note } from "./parts.js";
import { topicView } from "./topic.js";

const ASK_EVERY_MS = 2000;

const byId = (id) => document.getElementById(id);
/** Has `node`, which is shown, and `update(status)`. */
let view;
let latest;
let isPressed = false;

function route() {
  const topic = new URLSearchParams(location.hash.slice(1)).get("topic");
  view = topic === null ? clusterView() : topicView(topic);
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
    counted(status.topic_count, "topic"), " · ",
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
  // A redraw would swallow a click, or take away text that the viewer is about to copy.
  if (!isPressed && getSelection().isCollapsed) view.update(latest);
}

async function keepLooking() {
  try {
    if (!document.hidden || !latest) await look();
  } finally {
    setTimeout(keepLooking, ASK_EVERY_MS);
  }
}

addEventListener("pointerdown", () => (isPressed = true));
for (const event of ["pointerup", "pointercancel", "contextmenu", "blur"]) addEventListener(event, () => (isPressed = false));
addEventListener("hashchange", route);
route();
keepLooking();
