// A topic's settings, with durations and sizes in words.

import { count, counted, el, known, name, section, table, withProperties } from "./parts.js";

const LONG_MAX = "9223372036854775807";
const TIME_UNITS = [["day", 86400000n], ["hour", 3600000n], ["minute", 60000n], ["second", 1000n], ["millisecond", 1n]];
const SIZE_UNITS = [["TiB", 2 ** 40], ["TB", 1e12], ["GiB", 2 ** 30], ["GB", 1e9], ["MiB", 2 ** 20], ["MB", 1e6], ["KiB", 2 ** 10], ["kB", 1e3]];
/** The negative values that have a meaning. */
const SPECIAL_VALUES = {
  "retention.ms=-1": "forever", "retention.bytes=-1": "no limit",
  "local.retention.ms=-2": "as retention.ms", "local.retention.bytes=-2": "as retention.bytes",
};
const SOURCES = { topic: "this topic", broker: "this broker", cluster: "all brokers", file: "node configuration", default: "default" };

export function changedSettings({ settings: changed }) {
  const none = changed === null ? "You need an ACL for DescribeConfigs on this topic." : "All settings have their defaults.";
  const jump = withProperties(el("a", "All settings"), {
    href: location.hash,
    onclick: (event) => { event.preventDefault(); document.getElementById("all-settings").scrollIntoView(); },
  });
  return section("settings", "Settings", "that differ from the defaults", changed?.length ? table([
    ["setting", (setting) => withProperties(el("code", setting.name), { title: setting.documentation }), "words"],
    ["value", valueCell("value"), "words"],
    ["default", valueCell("default"), "words"],
    ["set on", (setting) => setting.set_on],
  ], changed) : el("p.faint", none), changed && el("p", jump));
}

/** Those that were set come first, and those that only exist for Kafka's tools last. */
export function allSettings({ effective_settings: all }) {
  const rank = (setting) => (setting.source !== "default" ? 0 : setting.documentation.includes("Accepted") ? 2 : 1);
  const sourceCell = ({ source, inherited_from: from }) =>
    (source === "default" ? el("span.faint", SOURCES.default) : [el("b", SOURCES[source]), from && el("div.faint", el("code", from))]);
  return all && section("all-settings", "All settings", "as they apply to this topic", table([
    ["setting", (setting) => el("code", setting.name), "words"],
    ["value", valueCell("value"), "words"],
    ["source", sourceCell, "words"],
    ["meaning", (setting) => el("span.faint", setting.documentation), "words"],
  ], [...all].sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name))));
}

const valueCell = (key) => (setting) => known(setting[key], (text) => {
  const words = inWords(setting.name, text);
  if (words) return [words, " ", el("small.faint", `(${text})`)];
  return text === "" ? el("span.faint", "empty") : name(text);
});

/** The unit is the end of the setting's name. Returns null if the value needs no words. */
export function inWords(setting, text) {
  if (text === LONG_MAX) return "no limit";
  if (!/^[1-9]\d*$/.test(text)) return SPECIAL_VALUES[`${setting}=${text}`] ?? null;
  if (setting.endsWith(".ms")) return duration(BigInt(text));
  return setting.endsWith(".bytes") ? size(Number(text)) : null;
}

function duration(ms) {
  const parts = [];
  for (const [unit, length] of TIME_UNITS) {
    if (ms >= length) parts.push(counted(Number(ms / length), unit));
    ms %= length;
  }
  return (parts.length > 2 ? "about " : "") + parts.slice(0, 2).join(" ");
}

function size(total) {
  if (total < 1024) return counted(total, "byte");
  const fitting = SIZE_UNITS.filter(([, length]) => total >= length);
  const exact = fitting.find(([, length]) => (total * 10) % length === 0 && total / length < 1024);
  const [unit, length] = exact ?? fitting.find(([unit]) => unit.endsWith("iB"));
  return `${exact ? "" : "about "}${count(Math.round((total * 10) / length) / 10)} ${unit}`;
}
