// Submissions of the sidecar, Events of the operator, crashes and elections, on one time axis and in one list.

import { duration, h, icon, mark, message, secondsSince } from "./dom.js";

/** Entries that are visible without a click. */
const NEWEST = 10;
/** The sidecar keeps its submissions this long. */
const SPAN_SECONDS = 48 * 3600;
const SEVERITY = ["ok", "info", "warning", "failing"];

export function timeline(node, now, width, member) {
  const entries = [
    ...(node.submissions.data?.submissions ?? []).map(ofSubmission),
    ...(node.events.data ?? []).map(ofEvent),
    ...(node.status.crashes ?? []).map(ofCrash),
    ...(node.group?.data?.elections ?? []).map((election) => ofElection(election, member)),
  ];
  entries.sort((a, b) => b.time - a.time);
  const items = merge(entries).map((entry) => item(entry, now));
  const older = items.slice(NEWEST);
  return [
    entries.length ? strip(entries, now, width) : node.events.data && h("p", "No recent activity."),
    h("ol.entries", items.slice(0, NEWEST)),
    older.length > 0 && h("details", h("summary", `${older.length} older`), h("ol.entries", older)),
    h("p.note", "Crashes are kept for 30 days, and submissions for 48 hours. Kubernetes keeps Events, such as updates, rollbacks and failovers, for one hour by default."),
  ];
}

function ofSubmission(one) {
  const isWeights = one.call.includes("weights");
  const outcomes = {
    failed: ["failing", "failed"],
    unknown: ["warning", "with unknown result"],
    finalized: ["ok", { commit: "committed", reveal: "revealed" }[one.call.split("_")[0]] ?? "set"],
    unchanged: ["ok", "unchanged"],
  };
  const reveals = { committed: ["info", "committed"], revealed: ["ok", "revealed"], lost: ["failing", "lost"], replaced: ["info", "replaced"], unknown: ["info", "sent"] };
  const [state, outcome] = (one.state === "finalized" && reveals[one.reveal_state]) || outcomes[one.state] || ["info", one.state];
  const blocks = [one.block && `Block ${one.block}`, one.reveal_state === "committed" && `reveal from block ${one.reveal_block}`];
  if (one.reveal_state === "unknown") blocks.push("but the sidecar has no record of the reveal, usually because it has restarted since");
  return {
    key: one.idempotency_key,
    isSubmission: true,
    lane: isWeights ? "Weights" : "Other calls",
    time: new Date(one.requested_at),
    state,
    title: (isWeights ? `Weights ${outcome}` : `${one.call}: ${one.state}`) + (one.reason ? `: ${one.reason}` : ""),
    text: one.reveal_problem ?? one.detail ?? blocks.filter(Boolean).join(", "),
  };
}

function ofEvent(event) {
  return {
    key: event.metadata.name,
    lane: "Events",
    time: new Date(event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp),
    first: new Date(event.firstTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp),
    count: event.series?.count ?? event.count,
    state: event.type === "Warning" ? "warning" : "info",
    title: event.reason ?? "Event",
    text: event.message,
  };
}

function ofCrash({ time, container, count, cause, revision }) {
  const text = `Container \`${container}\`${revision ? ` of revision ${revision}` : ""}: ${cause}${count > 1 ? `, ${count} times in a row` : ""}`;
  return { key: `crash ${container} ${time}`, lane: "Crashes", time: new Date(time), state: "failing", title: "Crashed", text };
}

function ofElection({ term, time_s, leader, reason }, member) {
  const text = [member(leader), ` leads in term ${term} (${reason.replaceAll("_", " ")})`];
  return { key: `term ${term}`, lane: "Elections", time: new Date(time_s * 1000), state: "info", title: "Leader elected", text };
}

/** Joins each run of submissions with the same result, so that hundreds of them do not bury one failure. */
function merge(entries) {
  const merged = [];
  for (const entry of entries) {
    const newer = merged.at(-1);
    const repeats = newer?.title === entry.title && (entry.isSubmission || newer.text === entry.text);
    if (!repeats) merged.push({ ...entry, count: entry.count || 1 });
    // A run keeps the key of its oldest entry while it grows.
    else Object.assign(newer, { key: entry.key, first: entry.first ?? entry.time, count: newer.count + (entry.count || 1) });
  }
  return merged;
}

function item({ key, time, first, count, state, title, text }, now) {
  const ago = (time) => duration(secondsSince(time, now));
  return h(
    "li",
    { "data-key": key },
    icon(state),
    h(
      "div",
      h("time", { datetime: time.toJSON(), title: time.toLocaleString() }, `${ago(time)} ago`),
      h("strong", title),
      count > 1 && h("small", ` ${count} times, first ${ago(first)} ago`),
      h("p", typeof text === "string" ? message(text) : text),
    ),
  );
}

function strip(entries, now, width) {
  const [left, right, laneHeight, markWidth] = [68, width - 10, 24, 11];
  const shown = entries.filter((entry) => secondsSince(entry.time, now) <= SPAN_SECONDS);
  if (!shown.length) return null;
  const oldest = secondsSince(shown.at(-1).time, now);
  const span = [1 / 3, 1, 4, 12, 24, 48].map((hours) => hours * 3600).find((seconds) => seconds >= oldest);
  const x = (age) => right - (Math.max(0, age) / span) * (right - left);
  const lanes = [...Map.groupBy(shown, (entry) => entry.lane)].sort(([a], [b]) => b.localeCompare(a));
  const bottom = lanes.length * laneHeight;

  const lane = ([name, entries], index) => {
    const y = (index + 0.5) * laneHeight;
    // Of the entries that would cover each other, the worst one is drawn.
    const places = Map.groupBy(entries, (entry) => Math.round((right - x(secondsSince(entry.time, now))) / markWidth));
    const draw = ([place, all]) => {
      const worst = all.reduce((a, b) => (SEVERITY.indexOf(b.state) > SEVERITY.indexOf(a.state) ? b : a));
      const title = h("title", `${worst.title}, ${worst.time.toLocaleString()}`);
      return h("g", { transform: `translate(${right - place * markWidth} ${y}) scale(.85)` }, title, mark(worst.state));
    };
    return [h("text", { y: y + 4 }, name), [...places].map(draw)];
  };
  const tick = (part) => {
    const age = part * span;
    const label = age ? `−${duration(age).replace(/(\D)0[mh]$/, "$1")}` : "now";
    return [h("line.grid", { x1: x(age), x2: x(age), y2: bottom }), h(age ? "text.middle" : "text.end", { x: age ? x(age) : width, y: bottom + 14 }, label)];
  };
  const label = `Activity in the last ${duration(span)}`;
  return h("svg.chart", { viewBox: `0 0 ${width} ${bottom + 20}`, role: "img", "aria-label": label }, [0, 0.25, 0.5, 0.75, 1].map(tick), lanes.map(lane));
}
