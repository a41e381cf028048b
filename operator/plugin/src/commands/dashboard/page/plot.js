// Bars for the weights of a validator, and a line for the consensus.

import { h, table } from "./dom.js";

const HEIGHT = 230;
const MARGIN = { left: 58, right: 10, top: 10, bottom: 42 };
/** Room for the label of one UID. */
const LABEL_WIDTH = 32;
/** The chain rounds shares to 1/65535. Smaller differences than this are noise. */
const NOISE = 0.0001;

const percent = (share) => `${Number((share * 100).toFixed(2))}%`;
const peak = (miner) => Math.max(miner.weight, miner.consensus);
const describe = ({ uid, weight, consensus }) => `UID ${uid}: weight ${percent(weight)}, consensus ${percent(consensus)}`;

/** Many subnets give most of their weight to one UID, next to which all other bars would vanish. Returns at most three miners. */
function outliers(miners) {
  if (miners.length < 10) return [];
  const fourth = miners.map(peak).sort((a, b) => b - a)[3];
  return miners.filter((miner) => peak(miner) > 5 * fourth);
}

export function plot({ miners, mechanism, block, isEstimate }, width) {
  const hasWeights = miners.some((miner) => miner.weight > 0);
  const hasConsensus = miners.some((miner) => miner.consensus > 0);
  const apart = outliers(miners);
  const legend = (kind, text) => h(`span.key.${kind}`, text);
  const source = isEstimate
    ? "The consensus is an estimate: the stake-weighted median of the active validators' weights."
    : "The consensus is from the last epoch.";
  return h(
    "figure",
    isEstimate && h("h3", `Mechanism ${mechanism}`),
    !hasWeights && h("p", "This validator has no weights on the chain."),
    !hasConsensus && h("p", "There is no consensus: no epoch has had weights yet, or the subnet uses Null consensus."),
    miners.length > 0 && [
      h("div.legend", legend("weight", "Weight"), hasConsensus && [legend("excess", "Above the consensus"), legend("consensus", "Consensus")]),
      chart(miners.filter((miner) => !apart.includes(miner)), width, hasConsensus),
      apart.map((miner) => h("p", h("strong", "Too large for the plot. "), describe(miner))),
    ],
    hasWeights && hasConsensus && differences(miners),
    h("figcaption.note", `Weights at block ${block}, excluding weight commits that are not yet revealed. `, hasConsensus && source),
  );
}

function chart(miners, width, hasConsensus) {
  const highest = Math.max(...miners.map(peak));
  const step = [1, 2, 5, 10, 20].map((n) => n * 10 ** Math.floor(Math.log10(highest / 5))).find((n) => n * 5 >= highest);
  const ticks = Array.from({ length: Math.ceil(highest / step - NOISE) + 1 }, (_, index) => index * step);

  const base = HEIGHT - MARGIN.bottom;
  const y = (share) => base - (share / ticks.at(-1)) * (base - MARGIN.top);
  const slot = (width - MARGIN.left - MARGIN.right) / miners.length;
  const x = (index) => MARGIN.left + (index + 0.5) * slot;
  const barWidth = slot < 4 ? slot : Math.min(slot * 0.7, 56);
  const labelEvery = Math.ceil(LABEL_WIDTH / slot);

  const bar = (miner, index) => {
    const { uid, weight, consensus } = miner;
    const rect = (kind, from, to) => h(`rect.${kind}`, { x: x(index) - barWidth / 2, width: barWidth, y: y(to), height: y(from) - y(to) });
    const counted = hasConsensus && weight > consensus + NOISE ? consensus : weight;
    return h(
      "g.miner",
      h("title", describe(miner)),
      h("rect.slot", { x: x(index) - slot / 2, width: slot, y: MARGIN.top, height: base - MARGIN.top }),
      rect("weight", 0, counted),
      counted < weight && rect("excess", counted, weight),
      index % labelEvery === 0 && h("text.middle", { x: x(index), y: base + 16 }, uid),
    );
  };
  // Narrow bars share one line of steps. Wide ones have a line each.
  const reach = Math.min(slot / 2, barWidth / 2 + 6);
  const segment = ({ consensus }, index) => `${index && slot < 20 ? "L" : "M"}${x(index) - reach} ${y(consensus)}h${2 * reach}`;
  return h(
    "svg.chart",
    { viewBox: `0 0 ${width} ${HEIGHT}`, role: "img", "aria-label": `Weights and consensus of ${miners.length} miners` },
    ticks.map((tick) => [
      h("line.grid", { x1: MARGIN.left, x2: width - MARGIN.right, y1: y(tick), y2: y(tick) }),
      h("text.end", { x: MARGIN.left - 6, y: y(tick) + 4 }, percent(tick)),
    ]),
    miners.map(bar),
    hasConsensus && h("path.consensus", { d: miners.map(segment).join("") }),
    h("text.middle", { x: (MARGIN.left + width) / 2, y: HEIGHT - 5 }, `Miner UID, by ${hasConsensus ? "consensus" : "weight"} (${miners.length} shown)`),
    h("text.middle", { transform: `translate(11 ${base / 2}) rotate(-90)` }, "Share of weight"),
  );
}

function differences(miners) {
  const distance = (miner) => Math.abs(miner.weight - miner.consensus);
  const largest = miners.filter((miner) => distance(miner) > NOISE).sort((a, b) => distance(b) - distance(a));
  if (!largest.length) return h("p", "The weights match the consensus.");
  const line = (one) => {
    const difference = `${one.weight > one.consensus ? "+" : "−"}${percent(distance(one))}`;
    return h("tr", [one.uid, percent(one.weight), percent(one.consensus), difference].map((text) => h("td", text)));
  };
  return h("details", h("summary", "Largest differences"), table(["UID", "Weight", "Consensus", "Difference"], largest.slice(0, 10).map(line)));
}
