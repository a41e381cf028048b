// The last week of a node: earnings, vtrust or rank, and its restarts, updates and rollbacks, on one time axis.

import { h, mark } from "./dom.js";

const DAY_MS = 86400e3;
const MARGIN = { left: 58, right: 10, top: 22, bottom: 14 };
const PANEL = 116;
const LANE = 22;
/** Room for the label of one day, and for one mark. */
const LABEL_WIDTH = 44;
const MARK_WIDTH = 11;

const number = (value) => value.toLocaleString("en", { maximumSignificantDigits: 3, notation: value >= 1e5 ? "compact" : "standard" });

export function week({ epochs, status }, isMiner, now, width) {
  if (epochs.length < 2) return h("p.muted", "The chart appears after two epochs have been recorded.");
  const end = new Date(now).getTime();
  const rows = epochs.map((epoch) => ({ ...epoch, time: new Date(epoch.time).getTime() }));
  const start = Math.min(rows[0].time, end - 60e3);
  const x = (time) => MARGIN.left + ((Math.min(time, end) - start) / (end - start)) * (width - MARGIN.left - MARGIN.right);
  const changes = revisions(status.history ?? []).filter((one) => one.time >= start);
  const restarts = rows.filter((row) => row.restarts).map((row) => ({ time: row.time, state: "warning", title: `Restarts: ${row.restarts}` }));

  const panels = [
    { title: "Alpha a day", series: ["alphaPerDay"] },
    isMiner ? { title: "Rank", series: ["rank"], isInverted: true } : { title: "Vtrust", series: ["othersVtrust", "vtrust"], top: 1 },
  ];
  const bottom = panels.length * PANEL + LANE;
  const key = (state, text) => h("span", h("svg.icon", { viewBox: "-7 -7 14 14" }, mark(state)), ` ${text}`);
  return h(
    "figure",
    h(
      "svg.chart",
      { viewBox: `0 0 ${width} ${bottom + 20}`, role: "img", "aria-label": `${panels[0].title} and ${panels[1].title} of ${rows.length} epochs` },
      ticks(start, end, width).map(([time, label]) => [
        h("line.grid", { x1: x(time), x2: x(time), y1: bottom - 4, y2: bottom }),
        h("text.middle", { x: x(time), y: bottom + 14 }, label),
      ]),
      changes.map((one) => h(`line.change.${one.state}`, { x1: x(one.time), x2: x(one.time), y1: MARGIN.top, y2: bottom - LANE })),
      rows.map((row, index) => {
        // Each epoch's slot reaches halfway to its neighbours.
        const edge = (other) => x(other ? (row.time + other.time) / 2 : row.time);
        const [left, right] = [edge(rows[index - 1]), edge(rows[index + 1])];
        return h("rect.slot.epoch", { x: left, width: right - left, y: MARGIN.top, height: bottom - LANE - MARGIN.top }, h("title", describe(row, isMiner)));
      }),
      panels.map((one, index) => h("g", { transform: `translate(0 ${index * PANEL})` }, panel(one, rows, x, width))),
      // Of the marks that would cover each other, the last one is drawn, with the titles of all.
      [...Map.groupBy([...restarts, ...changes], (one) => Math.round(x(one.time) / MARK_WIDTH)).values()].map((all) =>
        h(
          "g.event",
          { transform: `translate(${x(all.at(-1).time)} ${bottom - LANE / 2}) scale(.85)` },
          h("title", all.map((one) => `${one.title}, ${new Date(one.time).toLocaleString()}`).join("\n")),
          mark(all.at(-1).state),
        ),
      ),
    ),
    h("figcaption.legend", !isMiner && h("span.key.others", "Other validators"), key("info", "Update"), key("failing", "Rollback"), key("warning", "Restart")),
  );
}

function describe({ time, alphaPerDay, rank, vtrust }, isMiner) {
  const second = isMiner ? rank != null && `rank ${Math.round(rank)}` : vtrust != null && `vtrust ${vtrust.toFixed(4)}`;
  return [`${new Date(time).toLocaleString()}: ${alphaPerDay.toFixed(2)} alpha a day`, second].filter(Boolean).join(", ");
}

function revisions(history) {
  const states = { Proven: "info", Kept: "info", RollingBack: "failing", RolledBack: "failing", Final: "failing", Failed: "failing" };
  return history
    .filter((one) => one.time && one.change !== "First" && states[one.result])
    .map((one) => ({ time: new Date(one.time).getTime(), state: states[one.result], title: `Revision ${one.revision}: ${one.result}` }));
}

function panel({ title, series, top, isInverted }, rows, x, width) {
  const highest = Math.max(0, ...rows.map((row) => row[series[0]] ?? 0));
  const unit = 10 ** Math.floor(Math.log10(highest || 1));
  const [low, high] = isInverted ? [Math.max(2, Math.ceil(highest)), 1] : [0, top ?? (Math.ceil(highest / unit) * unit || 1)];
  const base = PANEL - MARGIN.bottom;
  const y = (value) => base - ((value - low) / (high - low)) * (base - MARGIN.top);
  // A line ends at an epoch without a value, and where the operator has missed several.
  const steps = rows.slice(1).map((row, index) => row.time - rows[index].time);
  const usualStep = (index) => Math.min(steps[index - 2] ?? Infinity, steps[index] ?? Infinity);
  const path = (name) => {
    const point = (row, index) => {
      const isJoined = rows[index - 1]?.[name] != null && steps[index - 1] <= Math.max(3600e3, 3 * usualStep(index));
      return row[name] == null ? "" : `${isJoined ? "L" : "M"}${x(row.time).toFixed(1)} ${y(row[name]).toFixed(1)}h0`;
    };
    return h(`path.series.${name}`, { d: rows.map(point).join("") });
  };
  return [
    h("text.title", { x: MARGIN.left, y: 13 }, title),
    [low, high].map((value) => [
      h("line.grid", { x1: MARGIN.left, x2: width - MARGIN.right, y1: y(value), y2: y(value) }),
      h("text.end", { x: MARGIN.left - 6, y: y(value) + 4 }, number(value)),
    ]),
    series.map(path),
  ];
}

/** The starts of the days, or some times of the day for a short history. */
function ticks(start, end, width) {
  if (end - start < 2 * DAY_MS) {
    const times = [0.1, 0.5, 0.9].map((part) => start + part * (end - start));
    return times.map((time) => [time, new Date(time).toLocaleTimeString("en", { hour: "2-digit", minute: "2-digit", hourCycle: "h23" })]);
  }
  const days = [];
  for (const day = new Date(new Date(start).setHours(24, 0, 0, 0)); day < end; day.setDate(day.getDate() + 1)) {
    days.push([day.getTime(), day.toLocaleDateString("en", { weekday: "short" })]);
  }
  const every = Math.ceil((days.length * LABEL_WIDTH) / (width - MARGIN.left));
  return days.filter((_, index) => index % every === 0);
}
