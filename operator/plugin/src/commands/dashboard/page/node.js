// The page of one validator or miner.

import { badge, duration, h, message, notice, secondsSince, table } from "./dom.js";
import { figures, pathOf } from "./fleet.js";
import { plot } from "./plot.js";
import { timeline } from "./timeline.js";
import { week } from "./week.js";

/** Padding and border of a card, and the gap between two. */
const CARD_EDGES = 34;
const GAP = 16;
/** With less room, a chart is scaled down. */
const NARROWEST_CHART = 260;
/** Width from which the cards are in two columns. */
const WIDE = 900;
/** Age of a part at which it says so: twice the longest interval of the server. */
const OLD_SECONDS = 120;

const alpha = (stake) => stake && `${Number(stake).toLocaleString("en", { maximumFractionDigits: 0 })}\u00a0α`;

/** `node` is undefined until its first response arrives. */
export function nodeView({ fleet, now }, path, node, width, fleetAddress) {
  const back = h("a.back", { href: fleetAddress }, "← All validators and miners");
  const row = fleet.data.find((row) => pathOf(row) === path);
  if (!row) {
    const text = "It was deleted, or its namespace is not part of this dashboard.";
    return h("div", back, h("div.card.empty", h("h1", { tabindex: -1 }, `There is no ${path}`), h("p", text)));
  }
  const { hotkey, neuron } = node?.status ?? {};
  const others = (node?.status.problems ?? []).filter((problem) => problem.reason !== row.problem?.reason);
  const { Subnet, Active, ...ofKind } = figures(row);
  if (row.kind === "Miner") ofKind.Incentive = neuron?.incentive;
  // With spaces, a long name wraps between its words.
  const Phase = row.phase?.replace(/\B[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
  const facts = { Subnet, UID: row.uid, ...ofKind, Stake: alpha(neuron?.stake), Active, Phase, Uptime: row.uptimeSeconds == null ? null : duration(row.uptimeSeconds), ...load(node) };
  return h(
    "div.node",
    { "data-key": path },
    back,
    h("div.heading", h("h1", { tabindex: -1 }, row.name), badge(row.health)),
    h("p.muted", `${row.kind} in ${row.namespace}`, hotkey && [", hotkey ", h("code", hotkey)], neuron?.axon && [", address ", h("code", neuron.axon.endpoint)]),
    row.problem && notice(row.health, h("strong", row.problem.reason), h("p", message(row.problem.message)), node && h("code", node.why)),
    others.map((problem) => notice(problem.health, h("strong", problem.reason), h("p", message(problem.message)))),
    h("dl.card.facts", Object.entries(facts).map(([name, value]) => h("div", h("dt", name), h("dd", value ?? "–")))),
    node ? cards(node, row.kind === "Miner", now, width) : h("p.empty", "Loading…"),
  );
}

function load(node) {
  const { cpuCores, memoryBytes } = node?.load?.data ?? {};
  const mib = memoryBytes / 2 ** 20;
  const memory = mib < 1024 ? `${Math.floor(mib)} MiB` : `${(mib / 1024).toFixed(1)} GiB`;
  return { CPU: cpuCores?.toLocaleString("en", { style: "percent" }), Memory: memoryBytes && memory };
}

function cards(node, isMiner, now, width) {
  const isWide = width >= WIDE;
  const inner = Math.max(NARROWEST_CHART, Math.floor(isWide ? (width - GAP) / 2 : width) - CARD_EDGES);
  const card = (id, title, ...content) => h("section.card", { id, "data-key": id }, h("h2", title), content);
  const member = (hotkey) => {
    const path = node.peers[hotkey]?.path;
    return path ? h("a", { href: `#/${path}` }, path.split("/")[2]) : h("code", { title: hotkey }, `${hotkey.slice(0, 8)}…`);
  };

  const plots = node.plots?.data?.map((one) => plot(one, inner));
  const weights = node.plots && card("weights", "Weights and consensus", gap("weights", node.plots, now), plots);
  const gaps = [gap("submissions", node.submissions, now), gap("Events", node.events, now)];
  const history = card("timeline", "Timeline", gaps, timeline(node, now, inner, member));
  const past = card("week", "Last week", week(node, isMiner, now, inner));
  const requests = isMiner && card("requests", "Requests", requestTable(node));
  const more = h("p.note", "These are only the last lines. For more, run ", h("code", node.logs));
  const log = card("log", "Log", gap("logs", node.log, now), node.log.data && [h("pre", node.log.data.join("\n") || "The log is empty."), more]);
  const { replicas, updates } = node.status;
  const others = [
    node.group && card("group", "Group", group(node, member), gap("members", node.group, now)),
    replicas?.length > 0 && card("replicas", "Replicas", replicaTable(node.status, now)),
    node.status.history?.length > 0 && card("revisions", "Revisions", revisions(node.status, now)),
    updates && card("updates", "Updates", images(updates)),
    card("conditions", "Conditions", conditions(node.status)),
  ];
  if (!isWide) return h("div.column", past, requests, weights, log, history, others);
  return h("div.columns", h("div.column", past, weights, others), h("div.column", requests, log, history));
}

/** Says why a part is missing or old. */
function gap(name, { data, readAt, error }, now) {
  if (!data && !error) return h("p.muted", `Loading the ${name}…`);
  const age = secondsSince(readAt, now);
  if (!error && age < OLD_SECONDS) return null;
  const title = data ? `The ${name} are from ${duration(age)} ago.` : `The ${name} cannot be read.`;
  return notice("warning", h("strong", title), h("p", message(error ?? "Waiting for newer data.")));
}

function requestTable({ requests, status }) {
  const reach = status.requests?.reachable === false && h("p.note", "The operator cannot connect to the axon address published on the chain.");
  if (!requests) return [h("p.muted", "Enable ", h("code", "axon.gate"), " to count requests."), reach];
  const line = ({ label, hour, day, cause }) =>
    h("tr", h("td.figure", label), [hour, day].map((count) => h("td.figure", count.toLocaleString("en"))), h("td", h("small", cause)));
  return [table(["Result", "Hour", "Day", "Main cause"], requests.rows.map(line)), requests.hint && h("p.note", requests.hint), reach];
}

function group({ status, group, peers }, member) {
  const { role, leader, term } = status.group ?? {};
  const roles = { leader: "leader", follower: "voter", learner: "learner (no vote)", none: "not a member" };
  const line = (one) =>
    h(
      "tr",
      { "data-key": `${one.hotkey} ${one.replica}` },
      h("td", member(one.hotkey)),
      h("td", one.replica),
      h("td", one.tier ?? "–"),
      h("td", alpha(peers[one.hotkey]?.stake) ?? "–"),
      h("td", roles[one.role] ?? one.role),
      h("td", one.health),
      h("td", h("small", one.reason)),
    );
  const leads = leader ? ["Leader: ", member(leader), `, in term ${term}.`] : "The group has no leader.";
  return [
    role && h("p.muted", `This validator's role: ${roles[role] ?? role}. `, leads),
    group.data && [
      h("div.wide", { tabindex: 0 }, table(["Member", "Replica", "Tier", "Stake", "Role", "Health", "Reason"], group.data.members.map(line))),
      h("p.note", "Members rank by tier, and then by stake band. Each band covers a factor of two in stake."),
    ],
  ];
}

function replicaTable({ replicas, checkpoint }, now) {
  const cells = (one) => [one.replica, one.role, one.node ?? "–", one.ready ? "yes" : "no"];
  return [
    table(["Replica", "Role", "Machine", "Ready"], replicas.map((one) => h("tr", cells(one).map((text) => h("td", text))))),
    checkpoint && h("p.note", `The latest checkpoint of the validator's state is ${duration(secondsSince(checkpoint.time, now))} old.`),
  ];
}

function revisions({ history, revision }, now) {
  const item = (one) => {
    const age = one.time && `, ${duration(secondsSince(one.time, now))} ago`;
    return [
      h("dt", `${one.revision}. ${one.change}: ${one.result}`, age, one.revision === revision && " (running)"),
      (one.images ?? []).map((image) => h("dd", h("code", { title: image }, image.replace(/(?::HEAD)?@(?:sha256:)?(.{7}).*/, "@$1")))),
      one.cause && h("dd", `Failure: ${one.cause}`),
      one.retryBlock && h("dd", `Next attempt: after block ${one.retryBlock}`),
    ];
  };
  return h("dl", [...history].reverse().map(item));
}

function images({ image, available, alsoAvailable = [], failed = [] }) {
  const newer = [available, ...alsoAvailable].map((one) => ["Available", one]);
  const all = [["Current", image ?? "none yet"], ...newer, ...failed.map((one) => ["Rolled back", one])];
  return h("dl", all.map(([name, value]) => value && [h("dt", name), h("dd", h("code", value))]));
}

function conditions({ conditions = [] }) {
  if (!conditions.length) return h("p.muted", "The operator has not written a status yet.");
  const item = (one) => [h("dt", `${one.type}: ${one.status}`), h("dd", message(one.message))];
  return h("details", h("summary", `Show all ${conditions.length}`), h("dl", conditions.map(item)));
}
