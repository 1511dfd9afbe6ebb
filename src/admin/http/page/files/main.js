// Asks for the status every two seconds, and shows the view that the address names.

import { clusterView, healthView } from "./cluster.js";
import { groupView } from "./group.js";
import { healthLink } from "./health.js";
import { isList, listView } from "./lists.js";
import { origin, place } from "./live.js";
import { FRESH_MAX_MS, ask, button, count, counted, el, focusOn, isViewerBusy, note, redraw } from "./parts.js";
import { topicView } from "./topic.js";

const ASK_EVERY_MS = 2000;
const CHECK_AGE_EVERY_MS = 500;

const byId = (id) => document.getElementById(id);
/** Has `node`, which is shown, `update(status)`, and maybe `follow(place)`. */
let view;
/** The last status that was received, and the one in the view, each with its time of arrival. */
let latest, shown;
let hasFailed = false;

function chosenView() {
  const { topic, group, view: id } = place();
  if (topic !== undefined) return ["topics", topicView(topic)];
  if (group !== undefined) return ["groups", groupView(group)];
  if (id === "health") return ["cluster", healthView()];
  return isList(id) ? [id, listView(id)] : ["cluster", clusterView()];
}

function route() {
  if (view?.follow?.(place())) return;
  const [tab, chosen] = chosenView();
  view = chosen;
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.dataset.tab === tab ? "page" : null;
  const hadFocus = byId("view").contains(document.activeElement);
  byId("view").replaceChildren(view.node);
  if (hadFocus) focusOn(byId("view"));
  if (latest) showLatest();
}

function showLatest() {
  shown = latest;
  view.update(latest.status);
}

function showHeader(status) {
  const down = status.nodes.filter((node) => !node.is_reachable).length;
  const isHealthy = !down && !status.offline && !status.under_replicated && !status.findings.some((f) => f.is_problem);
  const isPending = status.findings.some((f) => f.kind === "findings_pending");
  const [verdict, style] = !isHealthy ? ["not healthy", "bad"] : isPending ? ["not known", "faint"] : ["healthy", "good"];
  byId("verdict").replaceChildren(el(`span.${style}`, verdict));
  const part = (number, state) => number > 0 && [", ", healthLink(el("span.bad", `${count(number)} ${state}`))];
  redraw(byId("summary"), el("span",
    counted(status.nodes.length, "node"), part(down, "down"), " · ",
    counted(status.topic_count, "visible topic"), " · ",
    counted(status.partitions, "partition"), part(status.offline, "offline"), part(status.under_replicated, "under-replicated")));
  byId("source").textContent = ` · cluster ${status.cluster_id ?? "without an id"}, as node ${status.answered_by} sees it`;
  document.title = `corelog: ${verdict}${status.hints.length ? `, ${counted(status.hints.length, "hint")}` : ""}`;
}

function showUnknown() {
  byId("verdict").replaceChildren(el("span.faint", "not known"));
  document.title = "corelog: not known";
}

/** Updates a view that had to wait for the viewer, and marks figures that are no longer fresh. */
function checkAge() {
  if (shown !== latest && !isViewerBusy()) showLatest();
  const isOld = (received) => received !== undefined && Date.now() - received.at > FRESH_MAX_MS;
  byId("view").classList.toggle("stale", hasFailed || isOld(shown));
  byId("summary").classList.toggle("stale", hasFailed || isOld(latest));
  if (isOld(latest)) showUnknown();

  const warning = el("div", !hasFailed && isOld(shown) && (isOld(latest)
    ? note(false, "Waiting", "for this node. ", origin(shown.at))
    : note(false, "Paused", "while text is selected. ", origin(shown.at), " ", button("Resume", () => getSelection().empty()))));
  // A screen reader repeats a note that is drawn again.
  if (warning.textContent !== byId("age").textContent) byId("age").replaceChildren(warning);
}

async function look() {
  try {
    latest = { status: await ask("status"), at: Date.now() };
    hasFailed = false;
    byId("silence").replaceChildren();
  } catch (error) {
    hasFailed = true;
    byId("silence").replaceChildren(note(true, "No status:", `${error.message}. `, shown && origin(shown.at)));
  }
  if (hasFailed) showUnknown();
  else showHeader(latest.status);
  checkAge();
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
setInterval(checkAge, CHECK_AGE_EVERY_MS);
document.addEventListener("visibilitychange", checkAge);
