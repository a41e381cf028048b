// The tables of validators and miners, in the order of the server: the worst first.

import { STATES, badge, duration, h, message, table } from "./dom.js";

const KINDS = ["Validator", "Miner"];

export const pathOf = (row) => `${row.namespace}/${row.kind.toLowerCase()}/${row.name}`;

const amount = (value, digits) => value?.toLocaleString("en", { minimumFractionDigits: digits, maximumFractionDigits: digits });
const ago = (seconds) => (seconds == null ? null : `${duration(seconds)} ago`);
const change = (ratio) => ratio?.toLocaleString("en", { style: "percent", signDisplay: "exceptZero" });

/** The figures of a row, by their headings. Change and restarts are since yesterday. */
export function figures(row) {
  return {
    Subnet: row.netuid,
    ...(row.kind === "Miner" ? ofMiner(row) : ofValidator(row)),
    "Alpha a day": amount(row.alphaPerDay, 2),
    "TAO a day": amount(row.taoPerDay, 4),
    Change: change(row.change),
    Restarts: row.restarts,
    Active: row.machine && (row.activeReplica == null ? row.machine : `${row.activeReplica}@${row.machine}`),
  };
}

/** The page of a node also has its machine. */
function columns(row) {
  const { Active, ...others } = figures(row);
  return others;
}

function ofValidator(row) {
  const cutoff = row.cutoffSeconds < 0 ? "passed" : `in ${duration(row.cutoffSeconds)}`;
  return { Weights: ago(row.weightsAgeSeconds), Cutoff: row.cutoffSeconds == null ? null : cutoff, Vtrust: amount(row.vtrust, 4) };
}

function ofMiner(row) {
  const answered = ago(row.answerAgeSeconds) ?? (row.countsRequests ? "not yet" : "not counted");
  return { Answered: answered, Rank: row.rank && `${row.rank} of ${row.paidMiners}`, "UID safe": row.uidSafety };
}

export function fleetView({ fleet: { data: rows }, namespace }, query) {
  if (!rows.length) {
    return h(
      "div.card.empty",
      h("h1", { tabindex: -1 }, `No validators or miners in ${namespace ? `the namespace ${namespace}` : "this cluster"}`),
      namespace && h("p", h("code", "kubectl mycelium dashboard -A"), " shows all namespaces."),
      h("p", h("code", "kubectl mycelium import FILE"), " generates manifests from a Compose or pm2 file."),
    );
  }
  const filter = query.get("filter") ?? "";
  const health = query.get("health");
  const shown = rows.filter((row) => (!health || row.health === health) && matches(row, filter));
  const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;
  const counts = KINDS.flatMap((kind) => {
    const number = rows.filter((row) => row.kind === kind).length;
    return number > 0 ? [count(number, kind.toLowerCase())] : [];
  });
  const subnets = new Set(rows.map((row) => row.netuid).filter((netuid) => netuid != null)).size;

  const chip = (state) => {
    const number = rows.filter((row) => !state || row.health === state).length;
    const href = `#/?${new URLSearchParams({ ...(filter && { filter }), ...(state && { health: state }) })}`;
    const attributes = { href, "data-key": state, "aria-current": state === health && "true" };
    return (number > 0 || state === health) && h("a", attributes, state ? badge(state) : "All", h("b", number));
  };
  const card = (kind) => {
    const own = shown.filter((row) => row.kind === kind);
    const heads = ["Status", kind, ...Object.keys(columns(own[0])), "Problem"];
    return h("div.card", { "data-key": kind }, table(heads, own.map((row) => line(row, !namespace))));
  };
  const kinds = KINDS.filter((kind) => shown.some((row) => row.kind === kind));
  const total = (kind, text) => {
    const paid = shown.filter((row) => row.kind === kind && row.taoPerDay != null);
    return paid.length > 0 ? `${amount(paid.reduce((sum, row) => sum + row.taoPerDay, 0), 4)} TAO a day ${text}. ` : "";
  };
  const totals = total("Validator", "in validator dividends, before they are shared with delegators and parents") + total("Miner", "in miner earnings");
  return h(
    "div.fleet",
    { "data-key": "fleet" },
    h("h1", { tabindex: -1 }, counts.join(" and "), subnets > 0 && ` on ${count(subnets, "subnet")}`),
    totals !== "" && h("p.muted", shown.length < rows.length && "Matching the filter: ", totals),
    h(
      "div.toolbar",
      h("nav", { "aria-label": "Status" }, [null, ...Object.keys(STATES)].map(chip)),
      h("input", { id: "filter", type: "search", value: filter, "aria-label": "Filter", placeholder: "Filter by name, subnet or problem" }),
    ),
    shown.length
      ? kinds.map(card)
      : h("p.card.empty", "No validator or miner matches the filter. ", h("a", { href: "#/" }, "Show all")),
  );
}

/** All words must match. A number, `sn1` and `subnet 1` are netuids, because 1 would otherwise match half of the fleet. */
function matches(row, filter) {
  const text = [pathOf(row), row.machine, row.problem?.reason, row.problem?.message].join(" ").toLowerCase();
  const has = (word) => (/^\d+$/.test(word) ? row.netuid === Number(word) : text.includes(word));
  const words = filter.toLowerCase().replace(/(?<!\S)(?:sn|subnet|netuid)\s*(\d+)(?!\S)/g, "$1");
  return words.split(/\s+/).every(has);
}

function line(row, withNamespace) {
  const cell = ([label, value]) => (value == null ? h("td.none", "–") : h("td.figure", { "data-label": label }, value));
  const kind = row.kind.toLowerCase();
  return h(
    "tr",
    { "data-key": pathOf(row) },
    h("td.status", badge(row.health)),
    h("td.name", h("a", { href: `#/${pathOf(row)}`, title: row.name }, row.name), " ", h("small", withNamespace && `${kind} in ${row.namespace}`)),
    Object.entries(columns(row)).map(cell),
    row.problem ? h("td.problem", h("strong", row.problem.reason), " ", h("small", message(row.problem.message))) : h("td.none", "–"),
  );
}
