// Parts that ask for their own data, and lists that the node searches, sorts and cuts into pages.

import { FRESH_MAX_MS, ask, button, count, el, isViewerBusy, note, redraw, table, withProperties } from "./parts.js";

const TYPING_PAUSE_MS = 150;

export const place = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));

/** Says when the figures on the page were received. */
export const origin = (at) => `What you see is from ${new Date(at).toLocaleTimeString()}.`;

/** Gives the answers of a route to `show`. `load` asks now; `refresh` never disturbs the viewer. `failure` says what went wrong. */
export function source(path, parameters, show) {
  const failure = el("div.failure");
  let awaited = null;
  let askedAt, shownAt;
  const waiting = () => redraw(failure, note(false, "Waiting:", `the node has yet to report the ${path}. `, shownAt && origin(shownAt)));
  const run = async (maySkip) => {
    askedAt = Date.now();
    const own = (awaited = ask(path, parameters()).then((answer) => ({ answer }), (error) => ({ error })));
    const { answer, error } = await own;
    // The viewer has asked for something else meanwhile.
    if (awaited !== own) return;
    awaited = null;
    redraw(failure, error && note(true, `No ${path}:`, `${error.message}. `, shownAt && origin(shownAt)));
    if (!answer || (maySkip && isViewerBusy())) return;
    shownAt = Date.now();
    show(answer);
  };
  const refresh = () => {
    // The figures are old after the page was hidden or paused.
    const isLate = awaited === null ? failure.textContent === "" && Date.now() - shownAt > FRESH_MAX_MS : Date.now() - askedAt > FRESH_MAX_MS / 2;
    if (isLate) waiting();
    if (awaited === null) run(true);
  };
  return { failure, load: () => run(false), refresh };
}

/** Keeps the changes in the address, so that a link and the Back button lead to the same rows. */
export function remember(changes) {
  const kept = Object.entries({ ...place(), first: null, ...changes }).filter(([, value]) => value);
  history.replaceState(history.state, "", "#" + new URLSearchParams(kept));
}

export function pager({ first, per_page: step, matching }, load) {
  const turn = (text, to, disabled) => withProperties(button(text, () => { remember({ first: to }); load(); }), { disabled });
  return (matching > step || first > 0) && el("p.pager",
    el("span.faint", `${count(Math.min(first + 1, matching))} to ${count(Math.min(first + step, matching))} of ${count(matching)}`),
    turn("Previous", Math.max(first - step, 0), first === 0), turn("Next", first + step, first + step >= matching));
}

/** The search field is never drawn again, so it keeps its text and focus. A column's fourth item is the key that sorts by it. */
export function list(label, load) {
  let typing;
  const search = withProperties(el("input"), {
    type: "search", placeholder: label, ariaLabel: label, value: place().search ?? "", spellcheck: false,
    oninput: () => {
      remember({ search: search.value });
      clearTimeout(typing);
      typing = setTimeout(load, TYPING_PAUSE_MS);
    },
  });
  const [found, content] = [el("span.faint"), el("div.sortable")];
  const show = (columns, page) => {
    const node = table(columns, page.rows);
    columns.forEach(([title, , , sort], index) => {
      if (!sort) return;
      const order = sort === page.sort ? { ascending: "descending", descending: "ascending" }[page.order] : null;
      const head = node.rows[0].cells[index];
      head.replaceChildren(button(title, () => { remember({ sort, order }); load(); }));
      if (order) head.ariaSort = page.order;
    });
    found.textContent = page.matching === page.total ? `${count(page.total)} in all` : `${count(page.matching)} of ${count(page.total)} match`;
    redraw(content, page.rows.length > 0 ? node : el("p.faint", "Nothing to show."), pager(page, load));
  };
  return { node: el("div", el("p.search", search, found), content), show };
}

/** What the node could not find out. */
export const gapNotes = ({ gaps }) => gaps.map((why) => note(false, "May be incomplete:", `${why}.`));
