// The view of one group: its members, and its lag in each partition.

import { figure, lagInTime } from "./lists.js";
import { gapNotes, list, place, source } from "./live.js";
import { hintNotes } from "./notes.js";
import { card, count, counted, el, known, link, name, offset, portion, redraw, seconds, section, table, topicLink } from "./parts.js";

export function groupView(group) {
  const [hints, summary, rows] = [el("div"), el("div"), list("Search topics", () => data.load())];
  const { member } = place();
  const partitions = section("lags", "Partitions", member && ["of member ", name(member), " · ", link({ group }, "show all")], rows.node);
  partitions.hidden = true;
  const data = source("group", () => ({ ...place(), group }), (answer) => {
    redraw(summary, gapNotes(answer), cards(answer), members(group, answer));
    rows.show(columns(group, answer), answer.partitions);
    partitions.hidden = false;
  });
  const update = (status) => {
    redraw(hints, hintNotes(status, (hint) => hint.group === group));
    data.refresh();
  };
  return { node: el("div", el("h2.title", el("span.faint", "Group "), name(group)), hints, data.failure, summary, partitions), update };
}

function cards(answer) {
  return el("div.cards",
    card("state", answer.state.replace(/\B(?=[A-Z])/g, " "), name([`${answer.type} group`, answer.assignor].filter(Boolean).join(", "))),
    card("members", count(answer.member_count), `coordinated by node ${answer.coordinator}`),
    card("lag", known(answer.lag_records, count), "records"),
    card("lag in time", [answer.is_age_partial && "at least ", known(answer.lag_seconds, seconds)], "age of the oldest uncommitted record"));
}

function members(group, { members: all, member_count: total, type, is_age_partial: isAgePartial }) {
  const remark = type === "share" ? "those that share a partition each show its whole lag" : "the largest lag first";
  return section("members", "Members", remark, total === 0 ? el("p.faint", "The group has no members.") : table([
    ["client id", (member) => link({ group, member: member.id }, name(member.client_id)), "words"],
    ["host", (member) => name(member.host), "words"],
    ["member id", (member) => el("span.faint", name(member.id), member.instance_id !== null && [", instance ", name(member.instance_id)]), "words"],
    ["partitions", (member) => known(member.partitions, count)],
    ["lag", portion(all, "lag_records", count)],
    figure("lag in time", "lag_seconds", seconds, { isPartial: (member) => isAgePartial && member.lag_records > 0 }),
  ], all), total > all.length && el("p.faint", `and ${count(total - all.length)} more`));
}

function columns(group, { type, partitions, members }) {
  const nobody = () => (members.some((member) => member.partitions === null) ? known(null) : el("span.faint", "nobody"));
  const reader = ({ member, member_count: total }) =>
    (total === 0 ? nobody() : total > 1 ? counted(total, "member") : link({ group, member: member.id }, name(member.client_id)));
  const committed = (row) => (row.committed === null && row.end !== null ? el("span.faint", "none") : offset(row.committed));
  return [
    ["topic", (row) => topicLink(row.topic), "words", "name"],
    figure("partition", "partition", String),
    ["read by", reader, "words"],
    [type === "share" ? "start offset" : "committed offset", committed],
    ["next offset", (row) => offset(row.end)],
    ["lag", portion(partitions.rows, "lag_records", count), "", "lag_records"],
    lagInTime(),
  ];
}
